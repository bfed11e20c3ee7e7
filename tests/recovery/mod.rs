//! Runs that fail, or lose their process, a node or their storage: the cause, the resume, the rollback and the cleanup.

mod absent_nodes;
mod careful_rollback;
mod causes;
mod downgrade_playbooks;
mod downgrades;
mod excluded_nodes;
mod faults;
mod kills;
pub(crate) mod leftovers;
mod lost_nodes;
mod no_return;
mod node_rollback;
mod node_rollback_kills;
mod open_upgrade;
mod printed_commands;
mod random_rollbacks;
mod rebuild;
mod repeated_command;
pub(super) mod resume_settings;
mod rollback;
mod rollback_laws;
mod rollback_plan;
mod root_causes;
mod run_secrets;
mod superseded;
mod team;
mod undo_again;
