//! The work of kup's commands: planning, records, execution, rehearsals, packages and fleets. A function takes a request and
//! returns a result. It neither prints nor asks: what happens on the way goes to the caller as a [`Notice`], through the
//! [`Context`].
//!
//! Each folder uses only those above it:
//!
//! ```text
//! library/      the verbs, modules and playbooks that kup ships
//! files/        reads and writes the files of the user
//! options/      the options of a request
//! package/      packages and kup.lock
//! playbook/     reads and checks a playbook
//! record/       stored runs
//! environment/  connects to real or simulated machines
//! plan/         makes a plan, with its estimate and its verdict
//! advice/       the commands that kup proposes
//! rehearsal/    runs a plan on simulated clusters
//! run/          executes a plan
//! upgrade/      chooses the version and the playbook for a cluster
//! fleet/        many clusters in waves
//! ```

pub mod advice;
mod context;
pub mod diff;
pub mod digest;
pub mod environment;
pub mod error;
pub mod escape;
mod exit;
pub mod files;
pub mod fleet;
pub mod identity;
pub mod library;
mod notice;
pub mod options;
pub mod package;
pub mod plan;
pub mod playbook;
pub mod prepare;
pub mod random_code;
pub mod record;
pub mod rehearsal;
pub mod review;
pub mod run;
pub mod signals;
#[cfg(test)]
mod testing;
pub mod upgrade;
pub mod wording;

pub use crate::context::{Context, NoticeListener, PasswordSource};
pub use crate::error::{Error, Result};
pub use crate::escape::{one_line, printable, shell_word};
pub use crate::exit::Exit;
pub use crate::notice::Notice;
