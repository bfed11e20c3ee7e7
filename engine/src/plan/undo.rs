//! The undo of a step: its claims, and what a rollback repeats around it.

use dsl::program::{ArgumentRole, Effect, Retry, VariableRead, VerbKind};
use dsl::value::Value;
use serde::{Deserialize, Serialize};

use super::triggers::results;
use super::{ExpectedWork, Plan, Step, StepId, StepPairs, Undo, UndoStep};
use crate::claim::{Claim, ClaimName};

/// The claims of a step in an `undo` block or a hook, and the policies that the playbook writes for it. [`Step`] describes the fields.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UndoClaims {
    #[serde(default, skip_serializing_if = "super::serialize::is_ordinary")]
    pub(crate) kind: VerbKind,
    pub(crate) effect: Effect,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) needs: Vec<Claim>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) ensures: Vec<Claim>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) follows: Vec<Claim>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) ends: Vec<Claim>,
    /// The laws that the `undo` block itself lifts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) allow: Vec<(String, String)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) limits: Option<WrittenLimits>,
}

/// The `timeout` and `retry` that are written inside an `undo` block or a hook. They leave out the verb's defaults, because a
/// `read command` there often sends a message. It is not part of the plan's hash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WrittenLimits {
    /// The timeout of one attempt, in milliseconds.
    pub timeout: Option<u64>,
    /// The retry policy.
    pub retry: Option<Retry>,
}

impl Step {
    /// Returns the claims of the steps in the `undo` block.
    pub(crate) fn undo_claims(&self) -> impl DoubleEndedIterator<Item = &UndoClaims> {
        self.undo.steps().iter().filter_map(|undo| undo.claims.as_ref())
    }

    /// Returns the steps of the `undo` block as steps in the place of this one, so that the laws can judge them.
    pub fn undo_block(&self) -> Vec<Step> {
        self.undo.steps().iter().filter_map(|undo| self.step_of_undo(undo)).collect()
    }

    /// Returns a step of the `undo` block as a step in the place of this one, if its claims are known.
    fn step_of_undo(&self, undo: &UndoStep) -> Option<Step> {
        let UndoClaims { kind, effect, needs, ensures, follows, ends, mut allow, .. } =
            undo.claims.clone()?;
        allow.extend(self.allow.iter().cloned());
        Some(Step {
            key: self.key.clone(),
            action: undo.action.clone(),
            traits: undo.traits.clone(),
            text: undo.text.clone(),
            node: undo.node.clone(),
            args: undo.args.clone(),
            later: undo.later.clone(),
            gives: None,
            retry: undo.retry,
            undo: Undo::Nothing,
            undo_after: Vec::new(),
            work: ExpectedWork::Runs,
            kind,
            effect,
            needs,
            ensures,
            follows,
            ends,
            allow,
            ..*self
        })
    }

    /// Returns the laws that the playbook lifts for the step or in its `undo` block, each with its reason.
    pub fn lifted_laws(&self) -> impl Iterator<Item = &(String, String)> {
        self.allow.iter().chain(self.undo_claims().flat_map(|claims| &claims.allow))
    }
}

impl Plan {
    /// Returns whether the undo of a step repeats it, so that the undos of earlier changes take effect.
    pub fn repeats_in_rollback(&self, id: StepId) -> bool {
        !self.step(id).undo_after.is_empty() && !self.handlers.contains(&id)
    }

    /// Returns whether the `undo` block of a step uses the step's own result.
    pub(crate) fn undo_needs_own_result(&self, id: StepId) -> bool {
        let inputs = self.step(id).undo.steps().iter().flat_map(|undo| undo.later.values());
        inputs.flat_map(results).any(|used| used == (id, VariableRead::Value))
    }

    /// Returns whether the undo of a step needs the drain and the waits of its lane. kup's other verbs verify their own undos.
    pub fn needs_replay(&self, id: StepId) -> bool {
        let step = self.step(id);
        let is_own = is_users(self, step) || !step.undo_after.is_empty();
        is_own && has_undo(step) && !self.takes_out(id) && !self.brings_back(id)
    }
}

impl Step {
    /// Returns the number of steps at the start of the undo that only restore the files that a command keeps.
    pub(crate) fn restoring_steps(&self) -> usize {
        usize::from(self.kind == VerbKind::Command && !saved_paths(self).is_empty())
    }

    /// Returns whether the step waits for a node or the cluster to be healthy. Old plans have no kind for it.
    pub(crate) fn is_health_wait(&self) -> bool {
        self.effect == Effect::Reads && self.text_arg(ArgumentRole::HealthScope).is_some()
    }

    /// Returns whether the step waits for a state, with a verb, with a script or by repeating a command.
    pub fn is_wait(&self) -> bool {
        let polls =
            self.kind == VerbKind::Query && (self.arg(ArgumentRole::Interval).is_some() || self.own_retry);
        let waits = self.kind == VerbKind::Wait || self.is_health_wait() || self.script_gate.is_some();
        self.undo == Undo::Nothing && (waits || polls)
    }
}

/// Returns whether only the user knows what a step affects.
pub(super) fn is_users(plan: &Plan, step: &Step) -> bool {
    let restarts_service =
        step.kind == VerbKind::Restart && step.follows.iter().all(|claim| claim.name == ClaimName::Changed);
    let is_script = step.can_change() && plan.scripts.contains_key(&step.action);
    step.is_custom() || step.kind == VerbKind::Object || restarts_service || is_script
}

/// Returns the paths that a step backs up, each up to its first wildcard.
pub(super) fn saved_paths(step: &Step) -> Vec<&str> {
    let mut paths = Vec::from_iter(step.written_file());
    if let Some(Value::List(kept)) = step.arg(ArgumentRole::KeptFiles) {
        paths.extend(kept.iter().filter_map(|path| path.as_text()?.split(['*', '?', '[']).next()));
    }
    paths
}

/// Returns whether a step is a user's change that neither applies nor surrounds others.
pub(super) fn is_plain_change(plan: &Plan, pairs: &StepPairs, id: StepId) -> bool {
    plan.needs_replay(id) && plan.step(id).undo_after.is_empty() && !pairs.contains(plan, id)
}

pub(super) fn has_undo(step: &Step) -> bool {
    matches!(step.undo, Undo::Itself | Undo::Steps(_))
}

pub(super) fn does_the_same(undo: &UndoStep, step: &Step) -> bool {
    let incidental =
        [ArgumentRole::Force, ArgumentRole::IfStopped, ArgumentRole::Guard, ArgumentRole::Sensitive];
    let is_incidental = |name: &str| incidental.iter().any(|role| step.traits.param(*role) == Some(name));
    let is_same =
        |(name, value): (&String, &Value)| is_incidental(name) || undo.args.get(name) == Some(value);
    undo.action == step.action
        && undo.node == step.node
        && undo.later == step.later
        && step.args.iter().all(is_same)
}

impl UndoStep {
    /// Returns the limits that the playbook writes for the step.
    pub fn limits(&self) -> WrittenLimits {
        self.claims.as_ref().and_then(|claims| claims.limits).unwrap_or_default()
    }

    /// Returns the node that the step drains.
    pub fn drained_node(&self) -> Option<&str> {
        ClaimName::Drained.subject_in(&self.claims.as_ref()?.ensures)
    }
}
