//! The answer of a check before a step starts.

use dsl::value::Value;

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

/// Returns the undo state of a step whose change an earlier run has made, without finishing the steps that depend on it. The step
/// counts as changed, but has nothing to do or to undo.
pub fn pending() -> Value {
    Value::Word(PENDING.into())
}

/// Returns whether an undo state is that of [`pending`].
pub fn is_pending(undo_state: &Value) -> bool {
    matches!(undo_state, Value::Word(word) if word == PENDING)
}

/// The end of the work of a step.
#[derive(Clone, Debug, PartialEq)]
pub struct Returned {
    /// The result, or a message for people.
    pub value: Value,
    /// The warnings at the end of the message.
    pub warnings: Vec<String>,
}

impl From<Value> for Returned {
    fn from(value: Value) -> Returned {
        Returned { value, warnings: Vec::new() }
    }
}

impl From<Note> for Returned {
    fn from(note: Note) -> Returned {
        Returned { value: Value::Text(note.to_string()), warnings: note.warnings().to_vec() }
    }
}
