//! The options of a request. A run stores them, and the commands that kup proposes repeat them.

pub mod connection;
mod global;
mod job;
pub mod run;
pub mod sim;
pub mod stored;
mod upgrade_form;
pub mod waivers;

pub use self::global::GlobalOptions;
pub use self::job::{Job, UpgradeRequest};
pub use self::run::{RunOptions, read_setting, sets, split_setting};
pub(crate) use self::run::{shown_setting, variable};
pub use self::upgrade_form::UpgradeForm;
