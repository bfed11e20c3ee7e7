//! Chooses the version and the shipped playbook for a cluster.

pub mod cluster_kind;
pub mod parameter;
pub mod target;
