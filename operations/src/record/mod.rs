//! The place where a run is kept, and the process that works on it.

pub(crate) mod cluster_identity;
pub mod cluster_name;
pub mod cluster_summary;
pub mod control_socket;
pub(crate) mod in_secrets;
pub mod key;
pub mod listing;
pub(crate) mod new_settings;
pub mod node_progress;
pub mod open_runs;
pub mod proposal;
pub mod remote_runs;
pub mod root_causes;
pub mod run_location;
pub mod run_record;
pub mod selection;
pub(crate) mod simulation_turns;
pub mod state;
pub(crate) mod stored_playbook;
pub mod summary;
pub mod superseded;
pub mod time_spent;
