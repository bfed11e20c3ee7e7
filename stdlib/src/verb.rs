//! Small helpers for verbs: their answers, the values in their handles, and parts of messages.

use std::time::Duration;

use dsl::value::Value;
use dsl::wording::and_more;
use engine::problem::{Failure, Note, Reason};
use indexmap::IndexMap;
use jiff::Timestamp;
use runtime::action::{Check, Context, Progress};

pub use dsl::wording::first_of;

/// The result of a verb or of a part of it.
pub type Result<T, E = Failure> = std::result::Result<T, E>;

/// The content of every secret in a rehearsal.
pub const PLACEHOLDER: &str = "the-secret-of-a-rehearsal";

/// A problem that a check found, with its causes; `None` if everything is healthy.
pub type HealthProblem = Option<Reason>;

/// Returns the answer of a check that found no work, with the evidence.
pub fn done(note: impl Into<Note>) -> Check {
    Check::Done(note.into())
}

/// Returns the answer of a check that found work: the current state, and the state after the step. Both may be empty.
pub fn needs(current: impl Into<String>, desired: impl Into<String>) -> Check {
    needs_with(current, desired, Value::None)
}

/// Returns the same answer with the data that an undo needs.
pub fn needs_with(current: impl Into<String>, desired: impl Into<String>, undo_state: Value) -> Check {
    Check::Needs { current: current.into(), desired: desired.into(), undo_state }
}

/// Returns the progress of work that is still running.
pub fn pending(handle: &Value, reason: impl Into<Reason>, again: Duration) -> Progress {
    Progress::Pending { handle: handle.clone(), reason: reason.into(), again }
}

/// Returns the time until the next poll. `usual` is that of a small cluster. In a large cluster, hundreds of nodes work at the same
/// time, so kup polls less often: with 5,000 nodes, every five seconds. Otherwise it would send more than a thousand requests and
/// commands a second.
pub(crate) fn next_poll(cx: &Context, usual: Duration) -> Duration {
    usual.max(Duration::from_millis(cx.inventory.nodes.len() as u64))
}

/// Returns a record, for example the result of a step or a handle.
pub fn record<const N: usize>(fields: [(&str, Value); N]) -> Value {
    Value::Record(fields.into_iter().map(|(name, value)| (name.to_string(), value)).collect())
}

/// Returns a record with more fields. Fields with the same name are replaced.
pub fn with_fields<const N: usize>(value: &Value, fields: [(&str, Value); N]) -> Value {
    let old = if let Value::Record(old) = value { old.clone() } else { IndexMap::new() };
    let new = fields.into_iter().map(|(name, value)| (name.to_string(), value));
    Value::Record(old.into_iter().chain(new).collect())
}

/// Returns a list of texts.
pub(crate) fn texts(texts: &[String]) -> Value {
    Value::List(texts.iter().cloned().map(Value::Text).collect())
}

/// Reads a list of texts; empty if the value is something else.
pub(crate) fn read_texts(value: Option<&Value>) -> Vec<String> {
    let Some(Value::List(items)) = value else { return Vec::new() };
    items.iter().filter_map(Value::as_text).map(str::to_string).collect()
}

/// Returns a record whose fields are texts.
pub(crate) fn text_fields(fields: impl IntoIterator<Item = (impl Into<String>, impl Into<String>)>) -> Value {
    Value::Record(fields.into_iter().map(|(name, text)| (name.into(), Value::Text(text.into()))).collect())
}

/// Reads a text; empty if the value is something else.
pub fn read_text(value: Option<&Value>) -> &str {
    value.and_then(Value::as_text).unwrap_or_default()
}

/// Reads a number; 0 if the value is something else.
pub fn read_number(value: Option<&Value>) -> i64 {
    if let Some(Value::Number(number)) = value { *number } else { 0 }
}

/// Returns a number. Numbers that are too large become the largest one.
pub(crate) fn number(number: impl TryInto<i64>) -> Value {
    Value::Number(number.try_into().unwrap_or(i64::MAX))
}

/// Returns a duration, for example to show it in a message.
pub(crate) fn duration_value(time: Duration) -> Value {
    Value::Duration(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
}

/// Adds a text to the end of the last cause of a reason.
pub(crate) fn ending_with(reason: &Reason, end: &str) -> Reason {
    let last = reason.parts().len().saturating_sub(1);
    reason.map(|index, part| if index == last { format!("{part}{end}") } else { part.to_string() })
}

/// Returns a failure whose message is a reason with its causes. `new` is for example [`Failure::last`].
pub(crate) fn failure_of(reason: &Reason, new: fn(String) -> Failure) -> Failure {
    let mut parts = reason.parts().into_iter();
    let first = new(parts.next().unwrap_or_default().to_string());
    let hint = reason.advice.as_deref().cloned().unwrap_or_default();
    Failure { cause: reason.cause.clone(), hint, ..parts.fold(first, Failure::because) }
}

/// Returns how many more there are besides the first one, in parentheses; empty if there are none.
pub(crate) fn rest_in_parens(count: usize) -> String {
    and_more(count, 1).map(|more| format!(" ({more})")).unwrap_or_default()
}

/// Converts a time since the Unix epoch, which is what kup's clock returns.
pub(crate) fn timestamp(since_epoch: Duration) -> Timestamp {
    let seconds = i64::try_from(since_epoch.as_secs()).unwrap_or(i64::MAX);
    Timestamp::from_second(seconds).unwrap_or(Timestamp::MAX)
}

/// Returns a number of things for a message: `1 node`, `3 nodes`.
pub fn count(number: impl TryInto<u64>, thing: &str) -> String {
    let number = number.try_into().unwrap_or(0);
    format!("{number} {thing}{}", if number == 1 { "" } else { "s" })
}

/// Returns the progress of a step that waits for a state. The state must hold in two checks in a row. `missing` is
/// what this check still waits for, `holds` describes the state, and `result` is the result of the step.
pub(crate) fn steady(
    passes: &Value,
    missing: HealthProblem,
    holds: &str,
    result: &str,
    again: Duration,
) -> Progress {
    match missing {
        None if is_last_check(passes) => Progress::Done(Value::Text(result.to_string())),
        None => pending(&Value::Number(1), format!("{holds}; checking that it is stable"), again),
        Some(missing) => pending(&Value::Number(0), missing, again),
    }
}

/// Returns whether [`steady`] ends the step if nothing is missing now.
pub(crate) fn is_last_check(passes: &Value) -> bool {
    *passes == Value::Number(1)
}
