//! What the tests of all crates share. It depends on no other crate of kup, so even the lowest one can use it.

pub mod hostile;
pub mod login;
pub mod tier;
pub mod tool;
