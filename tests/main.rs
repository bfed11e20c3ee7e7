//! The integration tests of the binary: the command line, the documentation, the editor support and the
//! architecture rules.

mod absent_nodes;
mod applications;
mod architecture;
mod attachments;
mod cli;
mod container_runtime;
mod contract;
mod control_plane;
mod crash;
mod critical_path;
mod docs;
mod etcd_patch;
mod injection;
mod joined_nodes;
mod language;
mod laws;
mod leftovers;
mod linear_time;
mod node_rollback;
mod operator;
mod rebuild;
mod rehearsal;
mod released;
mod rights;
mod run_secrets;
mod runtime_socket;
mod selection;
mod skips;
mod spelled_out;
mod support;
mod tools;
mod unusual_hops;
mod user_settings;

// Many tests simulate a cluster in this process, which is faster with the allocator of kup.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
