//! Chooses the version and the shipped playbook for a cluster.

pub mod cluster_kind;
pub mod parameter;
mod repositories;
pub mod target;
