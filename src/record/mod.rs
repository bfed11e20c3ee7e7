//! The place where a run is kept, and the process that works on it.

pub(crate) mod cluster_name;
pub(crate) mod in_secrets;
pub(crate) mod key;
pub(crate) mod place;
pub(crate) mod run_record;
