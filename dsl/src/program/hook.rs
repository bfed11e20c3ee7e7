//! Hooks, and the events that trigger them.

use serde::{Deserialize, Serialize};

use super::{Block, StageId};
use crate::span::Span;

/// A handler such as `on stage workers done { }`. Its steps can only report, ask, measure and decide.
#[derive(Clone, Debug)]
pub struct Hook {
    /// The kind of object that the event is about.
    pub on: HookSubject,
    /// The stage that the event is about. `None` matches every stage.
    pub stage: Option<StageId>,
    /// The event.
    pub when: HookEvent,
    /// The steps. The first slots of the frame are the variables in [`Hook::NAMES`].
    pub body: Block,
    /// The number of slots that the steps need.
    pub slots: u32,
    /// The event as written: `stage workers done`.
    pub text: String,
    /// The position of the event in the source.
    pub span: Span,
}

impl Hook {
    /// The variables that the steps of a hook can use, in the order of their slots.
    pub const NAMES: [&'static str; 4] = ["node", "reason", "stage", "step"];
}

/// The kind of object that an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HookSubject {
    /// The run.
    Run,
    /// A stage.
    Stage,
    /// A node, which means its lane of an `each`.
    Node,
    /// A step with all its attempts.
    Step,
    /// One attempt of a step.
    Attempt,
}

impl HookSubject {
    /// All kinds with their keywords.
    pub const ALL: [(&'static str, HookSubject); 5] = [
        ("run", HookSubject::Run),
        ("stage", HookSubject::Stage),
        ("node", HookSubject::Node),
        ("step", HookSubject::Step),
        ("attempt", HookSubject::Attempt),
    ];
}

/// An event of a run, a stage, a node, a step or an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HookEvent {
    /// It is about to start. A run, a stage or a node waits until its hooks allow it to continue.
    Started,
    /// It succeeded.
    Done,
    /// It failed after all retries, or something in it did. For an attempt: the attempt failed.
    Failed,
    /// Something in it is waiting. For a run: the run is paused.
    Waiting,
}

impl HookEvent {
    /// All events with their keywords.
    pub const ALL: [(&'static str, HookEvent); 4] = [
        ("started", HookEvent::Started),
        ("done", HookEvent::Done),
        ("failed", HookEvent::Failed),
        ("waiting", HookEvent::Waiting),
    ];
}
