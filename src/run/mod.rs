//! Executes a plan: its output, approvals and signals, and everything that follows its events.

pub(crate) mod access;
pub(crate) mod approval;
pub(crate) mod control_socket;
pub(crate) mod execute;
pub(crate) mod followers;
pub(crate) mod live_view;
pub(crate) mod notify;
pub(crate) mod output;
pub(crate) mod random_code;
pub(crate) mod reachability;
pub(crate) mod request;
pub(crate) mod signal;
pub(crate) mod simulation;
pub(crate) mod stay;
pub(crate) mod telemetry;
pub(crate) mod watch;
