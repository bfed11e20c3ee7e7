//! Connects the pure core in `engine` with the outside world. Verbs implement [`action::Action`] and use the
//! [`port::Ports`]. [`driver`] performs the operations of the scheduler, and the journal records them.

pub mod action;
pub mod address;
pub mod api_time;
mod audit_trail;
pub mod certificate;
pub mod cluster_clock;
mod command_line;
pub mod credentials;
pub mod download;
pub mod driver;
pub mod failed_read;
pub mod file;
pub mod git_ignore;
pub mod hinted_error;
pub mod journal;
pub mod local_files;
pub mod lock;
pub mod login_state;
pub mod logs;
pub mod merge_patch;
pub mod migration;
pub mod node_tests;
pub mod pod;
pub mod port;
pub mod preview;
pub mod readonly;
pub mod real;
pub mod recent_passes;
pub mod script;
pub mod secret;
pub mod session;
pub mod shell_script;
pub mod soak;
mod ssh_errors;
pub mod step_warnings;
pub mod syntax;
pub mod throttling;
pub mod tls;
pub mod waits;
pub mod workloads;
pub mod yaml;

/// Makes an `async fn` return a boxed future. Use it for large functions that other crates await, and for those with many
/// callers: otherwise the compiler builds the future, and all futures inside it, again for each of them.
pub use async_recursion::async_recursion as boxed;
