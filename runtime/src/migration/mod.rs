//! Converts the runs that earlier versions of kup have stored, so that other code reads only today's names and formats. A file
//! is converted in memory, after its checksum is verified. Step keys and digests stay, because the journal's chain contains them.
//!
//! | Stored | Written by | Converted by |
//! | --- | --- | --- |
//! | a `plan.json` of version 1 | 0.1.0 to 0.10.0 | `plan.rs`, `arguments.rs` and `verb_headers.rs` |
//! | a journal record without `v` | 0.1.0 to 0.10.0 | `events.rs` |
//! | a sentence without its parts, in either | 0.1.0 to 0.5.0 | `sentences.rs` |
//! | former names in `command.json` and `key.json` | 0.2.0 to 0.10.0 | `options.rs` |
//! | former names in the stored playbook | 0.5.0 to 0.10.0 | `playbook.rs` |
//! | a pending change without its step; a former title | 0.1.0 to 0.10.0 | `records.rs` |
//! | copies of files without a note on the node | 0.6.0 | `stdlib/src/commands/migration.rs` |
//! | rows of a user's table that have moved | 0.3.0 to 0.9.0 | `stdlib/src/tables/migration.rs` |
//!
//! A user's parameter can have a former name of a setting. It keeps its name in the converted plan, and the other conversions
//! look it up there.
//!
//! Each journal record has its own version, since kup appends to old journals. An old plan gets the arguments that its verbs have
//! gained, with the values that do what it did.
//!
//! Known limit: a conversion cannot add what a run never recorded, so those fields are optional.

mod arguments;
mod events;
mod options;
mod plan;
mod playbook;
mod records;
mod sentences;
mod verb_headers;

#[cfg(test)]
mod tests;

use dsl::former_names;
use engine::plan::Plan;
use serde_json::Value as Json;

pub(crate) use self::events::convert_event;
pub(crate) use self::options::convert_options;
pub(crate) use self::plan::convert_plan;
pub use self::plan::with_current_keys;
pub use self::playbook::check_playbook;
pub use self::records::current_title;
pub(crate) use self::records::pending_change;
pub use self::sentences::remedies_in;

/// Returns the current name of a setting, unless the name belongs to a parameter of the converted plan.
fn current_setting(plan: &Plan, name: &str) -> Option<&'static str> {
    former_names::current(name).filter(|_| !plan.params.contains_key(name))
}

/// Returns the current name of an argument of a built-in verb. Of `windows`, only the setting was renamed.
fn current_argument(name: &str) -> Option<&'static str> {
    former_names::current(name).filter(|_| name != "windows")
}

/// Renames the fields of an object, and keeps their order. A field that already has the new name wins.
fn rename_fields(object: Option<&mut Json>, current: impl Fn(&str) -> Option<&'static str>) {
    let Some(Json::Object(fields)) = object else { return };
    for (name, value) in std::mem::take(fields) {
        match current(&name) {
            Some(current) => _ = fields.entry(current).or_insert(value),
            None => _ = fields.insert(name, value),
        }
    }
}

/// Renames the name that a string holds.
fn rename_text(text: Option<&mut Json>, current: impl Fn(&str) -> Option<&'static str>) {
    if let Some(Json::String(name)) = text
        && let Some(current) = current(name)
    {
        *name = current.to_string();
    }
}

/// Returns the items of a list, or nothing if there is none.
fn items(list: Option<&mut Json>) -> impl Iterator<Item = &mut Json> {
    list.and_then(Json::as_array_mut).into_iter().flatten()
}
