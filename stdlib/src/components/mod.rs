//! The components of a cluster: where they run, which settings they have, and how kup asks them.

pub(crate) mod component;
pub(crate) mod configuration;
pub(crate) mod containerd;
pub(crate) mod etcd;
pub(crate) mod installers;
pub(crate) mod settings;
pub(crate) mod shutdown;
pub(crate) mod yaml;
