//! The pure core of kup: it has no async runtime, no clock, no files and no network. A [`plan::Plan`] is built from a
//! program and an [`inventory::Inventory`]. The [`scheduler`] turns the plan into [`event::Event`]s and
//! operations, which the crate `runtime` performs.

pub mod check;
pub mod checkpoint;
pub mod checkpoint_schedule;
pub mod claim;
mod default_fields;
pub mod downtime_totals;
pub mod event;
pub mod excluded_nodes;
pub mod hash;
pub mod inventory;
pub mod keys;
pub mod law;
mod local_path;
pub mod node_test;
pub mod params;
pub mod plan;
pub mod pool_labels;
pub mod problem;
pub mod retry;
pub mod scheduler;
pub mod selection;
pub mod sent_commands;
pub mod shell;
mod shell_template;
pub mod soak;
pub mod stop;
pub mod text;
pub mod upgrade_path;
pub mod version_skew;
pub mod workload_history;
pub mod workloads;

pub use local_path::local_path;
