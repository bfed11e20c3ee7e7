//! Updates of the operating system. The verbs are declared in `os.kup`.

use runtime::action::{Verb, verb};

use crate::checks::check;

mod available_updates;
pub(crate) mod holds;
mod os_updates;
mod os_upgrade;

pub use available_updates::UpdateRisk;

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    vec![
        check("check os script", |cx| Box::pin(os_upgrade::check_script(cx))),
        verb("os updates", os_updates::OsUpdates),
        verb("os upgrade", os_upgrade::OsUpgrade),
    ]
}
