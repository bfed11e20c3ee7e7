//! The simulated cluster of `--sim`, from one command to the next.

mod default_cluster;
pub(super) mod drill;
pub(super) mod simulation;
