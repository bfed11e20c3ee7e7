//! The simulated cluster of `--sim`, from one command to the next, and against recordings of a real cluster.

mod contract;
mod default_cluster;
pub(super) mod drill;
pub(super) mod simulation;
