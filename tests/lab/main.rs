//! Tests that need a real cluster: the upgrade with failures, and the contract that the simulator must
//! fulfil. `tests/lab/run.sh` builds the lab and runs this test binary, one test at a time.

#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "test code")]

mod contract;
mod layouts;
mod lock;
mod playbooks;
mod prediction;
#[path = "../simulator/contract/mod.rs"]
mod questions;
mod rollback_window;
mod sudo;
mod support;
mod upgrade;
