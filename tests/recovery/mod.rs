//! Runs that lose their process, a node or their storage, and must still end well.

mod absent_nodes;
mod crash;
mod node_rollback;
mod rebuild;
mod run_secrets;
