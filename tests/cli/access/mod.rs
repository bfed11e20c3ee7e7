//! How kup reaches a cluster and its nodes, and how it keeps their secrets.

pub(crate) mod cluster_name;
mod hidden_runs;
mod hints;
mod hosts;
pub(super) mod kubeconfig;
mod logins;
mod run_access;
mod run_selection;
mod ssh_destination;
mod sudo;
mod values_file;
