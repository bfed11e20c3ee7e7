//! The symptoms of faults that need more than one call of `fault_occurs`. Tools, kubelets and the API ask for them.

pub(super) mod connection;
pub(crate) mod dpkg_lock;
pub(super) mod hidden_pod;
pub(crate) mod image_pull;
pub(crate) mod mirror;
pub(crate) mod new_apiserver;
pub(crate) mod node_regressions;
pub(crate) mod operator_budget;
pub(super) mod pod_start;
pub(crate) mod removed_api;
pub(crate) mod stale_reports;
pub(crate) mod swap;
pub(crate) mod wrong_interface;
