//! Reads and writes the files of the user, with errors that say what to do.

pub mod atomic_write;
pub mod loader;
pub mod paths;
