//! Reads, checks and fixes playbooks.

pub mod compile;
pub mod first_test;
pub mod fix;
pub mod position;
pub(crate) mod shell;
