//! The integration tests of the binary: the command line, the documentation, the editor support and the
//! architecture rules.

#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "test code")]

mod architecture;
mod cli;
mod docs;
mod language;
mod plan;
mod playbooks;
mod recovery;
mod released;
mod security;
mod simulator;
mod support;
mod tools;
mod workloads;

// Many tests simulate a cluster in this process, which is faster with the allocator of kup.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
