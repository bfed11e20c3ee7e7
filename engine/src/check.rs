//! The answer of a check before a step starts.

use dsl::value::Value;
use serde::{Deserialize, Serialize};

use crate::problem::Note;

/// The answer to the question whether the work of a step is already done.
#[derive(Clone, Debug, PartialEq)]
pub enum Check {
    /// The work is done. The text is the evidence, for example `kubelet is v1.34.2`.
    Done(Note),
    /// There is work.
    Needs {
        /// The current state, for example `v1.33.4`; may be empty.
        current: String,
        /// The state after the step, for example `v1.34.2`; may be empty.
        desired: String,
        /// The data that an undo needs.
        undo_state: Value,
    },
}

const OUTSIDE_OF_NODE: &str = "outside_of_node";

/// Returns the undo state of a step without an undo whose work changes only objects of the cluster this time. No restart on its
/// node has to follow.
pub fn outside_of_node() -> Value {
    Value::Word(OUTSIDE_OF_NODE.into())
}

/// Returns whether an undo state is that of [`outside_of_node`].
pub fn is_outside_of_node(undo_state: &Value) -> bool {
    matches!(undo_state, Value::Word(word) if word == OUTSIDE_OF_NODE)
}

const PENDING: &str = "pending_change";

/// Returns the undo state of a step whose change an unfinished run has made. The step counts as changed, but has nothing to do.
pub fn pending() -> Value {
    Value::Word(PENDING.into())
}

/// Returns whether an undo state is that of [`pending`].
pub fn is_pending(undo_state: &Value) -> bool {
    matches!(undo_state, Value::Word(word) if word == PENDING)
}

/// A change that a run has made in a lane that has not succeeded.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UnfinishedChange {
    /// The ID of that run.
    pub run: String,
    /// The step's position in that run's plan.
    pub position: u32,
    /// The key of the step's call, which names its backup.
    pub key: String,
    /// The data that the undo needs; `None` if it was not recorded.
    pub undo_state: Option<Value>,
    /// The restarts and handlers in its lane that have started since, by [`crate::plan::Plan::restart_name`].
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub restarts: Vec<String>,
    /// The files, directories and patterns in its backup on a node.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// The steps of its `undo` block, for display. kup never runs a command that a node has stored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undo: Vec<String>,
}

impl UnfinishedChange {
    /// Returns a key that sorts changes from oldest to newest. The ID of a run begins with its start time.
    pub fn order(&self) -> (&str, u32) {
        (&self.run, self.position)
    }
}

const ADOPTED: &str = "adopted_changes";

/// The `undo` block of each adopted change.
const UNDOS: &str = "adopted_undos";

/// Adds the changes that a step adopts to its undo state, so that the journal keeps them.
pub fn with_adopted(own: Value, adopted: Vec<UnfinishedChange>) -> Value {
    let mut changes = Vec::new();
    let mut undos = Vec::new();
    for UnfinishedChange { run, position, key, undo_state, restarts, paths, undo } in adopted {
        undos.push(Value::List(undo.into_iter().map(Value::Word).collect()));
        let mut fields = vec![Value::Word(run), Value::Number(position.into()), Value::Word(key)];
        fields.push(Value::List(restarts.into_iter().map(Value::Word).collect()));
        fields.push(Value::List(paths.into_iter().map(Value::Word).collect()));
        fields.extend(undo_state);
        changes.push(Value::List(fields));
    }
    let fields = [("own", own), (ADOPTED, Value::List(changes)), (UNDOS, Value::List(undos))];
    Value::Record(fields.map(|(name, value)| (name.to_string(), value)).into())
}

/// Reverses [`with_adopted`]. Any other undo state is returned as it is.
pub fn split_adopted(state: &Value) -> (Value, Vec<UnfinishedChange>) {
    let (Some(own), Some(Value::List(changes))) = (state.get("own"), state.get(ADOPTED)) else {
        return (state.clone(), Vec::new());
    };

    let mut adopted = Vec::new();
    for (index, change) in changes.iter().enumerate() {
        let undo = items(items(state.get(UNDOS)).get(index));
        if let Value::List(fields) = change
            && let [Value::Word(run), Value::Number(position), Value::Word(key), rest @ ..] = &fields[..]
            && let [Value::List(restarts), Value::List(paths), rest @ ..] = rest
        {
            adopted.push(UnfinishedChange {
                run: run.clone(),
                position: *position as u32,
                key: key.clone(),
                undo_state: rest.first().cloned(),
                restarts: restarts.iter().map(ToString::to_string).collect(),
                paths: paths.iter().map(ToString::to_string).collect(),
                undo: undo.iter().map(ToString::to_string).collect(),
            });
        }
    }
    (own.clone(), adopted)
}

fn items(list: Option<&Value>) -> &[Value] {
    if let Some(Value::List(items)) = list { items } else { &[] }
}

/// The end of the work of a step.
#[derive(Clone, Debug, PartialEq)]
pub struct WorkResult {
    /// The result, or a message for people.
    pub value: Value,
    /// The warnings at the end of the message.
    pub warnings: Vec<String>,
}

impl From<Value> for WorkResult {
    fn from(value: Value) -> WorkResult {
        WorkResult { value, warnings: Vec::new() }
    }
}

impl From<Note> for WorkResult {
    fn from(note: Note) -> WorkResult {
        WorkResult { value: Value::Text(note.to_string()), warnings: note.warnings().to_vec() }
    }
}
