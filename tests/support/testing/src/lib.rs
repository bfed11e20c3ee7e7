//! What the tests of all crates share. It depends on no other crate of kup, so even the lowest one can use it.

#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    clippy::print_stderr,
    clippy::disallowed_methods,
    reason = "test code"
)]

pub mod hostile;
pub mod login;
pub mod tier;
pub mod tool;
