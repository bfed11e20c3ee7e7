//! Executes a plan, carries out the decisions of people, and passes the events to those who follow the run.

mod access;
pub mod approval;
pub mod caller;
pub mod changed_values;
pub mod checkout;
pub mod cluster_notes;
pub mod decision;
pub mod downgrades;
mod event_subscribers;
mod execution;
pub mod key;
pub mod launch;
pub mod leftovers;
mod lost_snapshot;
pub mod new_settings;
mod notify;
pub mod open_run;
mod owner;
pub mod pack_and_prune;
pub mod released_pods;
pub mod rollback_goal;
pub mod rollback_refusals;
pub mod stay_paused;
mod telemetry;
