//! A run at work: what it shows and sends, and how people control it.

mod approval_codes;
mod download_ahead;
mod live_view;
mod maintenance_window;
mod notify;
pub(crate) mod operator_commands;
mod resumed_waits;
pub(super) mod run_key;
mod run_screen;
mod selected_nodes;
mod signals;
mod stops;
mod telemetry;
