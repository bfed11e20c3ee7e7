//! What a plan finds, refuses, skips, shows and proposes before a run.

mod accept;
mod advice;
pub(super) mod change_request;
mod consent;
mod diff;
mod downloads;
mod durations;
mod every_warning;
mod hidden_settings;
pub(crate) mod laws;
mod local_node;
mod needs;
mod offers;
mod one_review;
mod other_tools;
mod plan_output;
mod plan_review;
mod plan_summary;
mod predictions;
mod preflight;
mod procedure;
mod rehearsal;
mod sent_commands;
mod skipped_steps;
mod snapshot_folder;
mod warnings;
