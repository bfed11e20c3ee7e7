//! The calls of the actions of a step. The results of earlier steps fill in their arguments, and also decide
//! `when` conditions. All results are in the journal, so a resumed run computes the same values.

use std::cell::Cell;
use std::sync::Arc;

use dsl::program::{ArgumentRole, Expr, VerbKind, VerbTraits};
use dsl::value::Value;
use indexmap::IndexMap;

use super::{AdoptedUndos, Operation, Scheduler, StepState};
use crate::check;
use crate::plan::{Branch, StepId, Undo, eval_with_results, roles};
use crate::problem::Failure;
use crate::shell_template::{command_line, line_parts};

/// The arguments of an action by parameter.
type Arguments = Arc<IndexMap<String, Value>>;

/// The input of an action for one call.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ActionCall {
    /// The name for everything that the action leaves on its node. A resumed run finds it again. If the work was undone
    /// and is done again, the name is a new one.
    pub key: String,
    /// The arguments by parameter.
    pub args: Arguments,
    /// Whether a user wants the work to start again although its outcome is unknown.
    pub again: bool,
    /// Whether the run may have changed the settings of the service that the step restarts. The service then restarts even if
    /// the installed version runs already.
    pub has_new_settings: bool,
    /// Whether the call belongs to the rollback of one node, whose kubelet may be broken until a later undo.
    pub repairs_node: bool,
    /// The node that must have no pods before the work starts. Only a claim of the user says that it is drained.
    pub claimed_drained: Option<String>,
    /// For a step on the local host: the node of its lane, if the step must not start after this node has left the cluster.
    pub lane_node: Option<String>,
    /// For a check that is repeated: the workers that it leaves out, because they do not answer and come last.
    pub postponed: Vec<String>,
    /// The names of the findings that a person has accepted.
    pub accepted: Vec<String>,
    /// For an undo: the changes of unfinished runs that it also reverts.
    pub adopted: AdoptedUndos,
}

impl Scheduler {
    /// Returns the calls for an operation: that of its step or, if other steps undo it, that of each of those.
    /// A clean-up needs both. If a drain is repeated, its call comes first.
    ///
    /// `is_line` returns whether a parameter of a verb is a shell command line.
    pub fn calls(
        &self,
        operation: &Operation,
        is_line: &dyn Fn(&str, &str) -> bool,
    ) -> Result<Vec<ActionCall>, Failure> {
        let follows = match operation {
            Operation::CompareCluster(change) => Some(*change),
            Operation::Soak(task) => Some(task.step),
            _ => None,
        };
        if let Some(step) = follows {
            let accepted = self.plan.accepted_for(self.plan.step(step), &self.state.accepted);
            return Ok(vec![ActionCall { accepted, ..ActionCall::default() }]);
        }
        // For example, a hook receives the data of its event and no arguments of a step.
        let Some(id) = operation.step() else { return Ok(Vec::new()) };
        let step = self.plan.step(id);
        let record = self.state.step(id);

        // Select the actions, each with its key.
        let key = with_round(step.key.clone(), record.round);
        let mut actions = vec![(key, &step.action, &step.traits, &step.args, &step.later)];
        if let Undo::Steps(steps) = &step.undo {
            let count = if self.lacks_own_result(id) { step.restoring_steps() } else { steps.len() };
            let undo = steps.iter().take(count).enumerate().map(|(i, undo)| {
                let key = with_round(format!("{}/undo/{}", step.key, i + 1), record.undo_round);
                (key, &undo.action, &undo.traits, &undo.args, &undo.later)
            });
            match operation {
                Operation::Undo { .. } => actions = undo.collect(),
                // The undo has had an attempt, so it can have left files too.
                Operation::Clean { undo: 1.., .. } => actions.extend(undo),
                _ => {}
            }
        }
        if let Operation::DrainAgain { drain, .. } | Operation::Undo { drain: Some(drain), .. } = operation {
            let drain = self.plan.step(*drain);
            actions.insert(
                0,
                (format!("{}/drain", step.key), &drain.action, &drain.traits, &drain.args, &drain.later),
            );
        }

        // Collect the facts about the run that all these calls get.
        let is_undo = matches!(operation, Operation::Undo { .. });
        // The steps of an undo come after the change that they undo.
        let has_new_settings = is_undo || (step.kind == VerbKind::Restart && self.has_changed_node_of(id));
        let is_probe = matches!(operation, Operation::Probe(..));
        let claimed_drained = if is_probe { self.claimed_drained(id) } else { None };
        let is_repeated = self.state.repeated_checks.contains(&id) && step.node.is_none();
        let postponed =
            if is_repeated { Vec::from_iter(self.state.postponed.iter().cloned()) } else { Vec::new() };
        let accepted = self.plan.accepted_for(step, &self.state.accepted);

        let mut calls = Vec::with_capacity(actions.len());
        for (key, action, traits, args, later) in actions {
            let mut args = self.fill_in(args, later, |name| is_line(action, name))?;
            if is_undo && step.is_health_wait() {
                narrow_scope(&mut args, traits, step.node.is_some());
            }
            calls.push(ActionCall {
                key,
                args,
                again: record.again,
                has_new_settings,
                repairs_node: is_undo && self.state.node_rollback.is_some(),
                claimed_drained: claimed_drained.map(str::to_string),
                lane_node: self.node_of_local_step(id).map(str::to_string),
                postponed: postponed.clone(),
                accepted: accepted.clone(),
                adopted: if is_undo { self.adopted_undos(id, is_line)? } else { AdoptedUndos::default() },
            });
        }
        Ok(calls)
    }

    /// Returns the arguments of a check that has run before, with the results that they contain.
    pub(super) fn arguments_of_check(&self, id: StepId) -> Arguments {
        let step = self.plan.step(id);
        let is_line = |name: &str| step.traits.is_command_line(name);
        self.fill_in(&step.args, &step.later, is_line).unwrap_or_else(|_| step.args.clone())
    }

    fn fill_in(
        &self,
        args: &Arguments,
        later: &IndexMap<String, Expr>,
        is_line: impl Fn(&str) -> bool,
    ) -> Result<Arguments, Failure> {
        let mut args = args.clone();
        for (name, expr) in later {
            let value = if is_line(name) { self.line(name, expr)? } else { self.value(expr)? };
            Arc::make_mut(&mut args).insert(name.clone(), value);
        }
        Ok(args)
    }

    /// Evaluates a shell command line. Results of earlier steps are quoted as their place in the line requires.
    fn line(&self, name: &str, expr: &Expr) -> Result<Value, Failure> {
        if self.value(expr)? == Value::None {
            return Ok(Value::None);
        }

        let parts = line_parts(expr, &|part| self.value(part))?;
        let line = command_line(&parts, self.has_real_results).map_err(|why| {
            Failure::last(format!("cannot build `{name}`: {}", why.text)).with_hint(why.hint)
        })?;
        Ok(Value::Text(line))
    }

    /// Returns whether the steps of a `when` branch run.
    pub(super) fn evaluate(&self, branch: &Branch) -> Result<bool, Failure> {
        Ok((self.value(&branch.cond)? == Value::Bool(true)) == branch.is)
    }

    fn value(&self, expr: &Expr) -> Result<Value, Failure> {
        // Only a result that the expression really reads is missing.
        let missing = Cell::new(None);
        let result_of = |step: u32| {
            let result = self.result(step);
            if result.is_none() {
                missing.set(self.plan.steps.get(step as usize));
            }
            result
        };
        let value = eval_with_results(expr, result_of, |step| self.changed_result(StepId(step)));

        value.map_err(|failure| match missing.get() {
            Some(source) => Failure::last(format!("`{}` has no result, because it did not run", source.key))
                .with_hint("skip the steps that use it; in the playbook, get the value with `read command`"),
            None => failure,
        })
    }

    /// Returns whether a step has started its work, but has not given the result that its `undo` block needs.
    pub(super) fn lacks_own_result(&self, id: StepId) -> bool {
        self.plan.step(id).gives.is_some()
            && self.has_found_work(id)
            && self.plan.undo_needs_own_result(id)
            && self.result(id.0).is_none()
    }

    /// Returns whether a step has read a secret, and returned its source.
    pub fn has_secret_result(&self, id: StepId) -> bool {
        matches!(self.state.step(id).value, Some(Value::Secret(_))) && !self.plan.step(id).can_change()
    }

    /// Returns `.changed` of a step, or `None` if it has not ended.
    fn changed_result(&self, id: StepId) -> Option<bool> {
        let record = self.state.steps.get(id.0 as usize)?;
        match record.state {
            StepState::Done | StepState::Skipped => Some(record.changed),
            StepState::Undoing | StepState::Undone | StepState::UndoFailed => Some(true),
            _ => None,
        }
    }

    fn result(&self, step: u32) -> Option<Value> {
        let source = self.plan.steps.get(step as usize)?;
        let gives = source.gives.as_ref()?;
        let record = self.state.step(StepId(step));
        // Nothing is implied about what a command prints.
        if self.plan.parsed_results.contains(&StepId(step)) && record.value.is_none() {
            return None;
        }
        if record.undo_state.as_ref().is_some_and(check::is_pending) {
            return gives.implied_result(true);
        }
        match record.state {
            StepState::Done | StepState::Skipped if record.value.is_none() && source.can_change() => {
                gives.implied_result(record.changed)
            }
            StepState::Done | StepState::Skipped => record.value.clone(),
            // The step may have been undone since. Its undo still needs the result.
            StepState::Undoing | StepState::Undone | StepState::UndoFailed => record.value.clone(),
            _ => None,
        }
    }
}

/// Narrows a wait for the whole cluster, which can stay unhealthy until a rollback has reached its last node.
fn narrow_scope(args: &mut Arguments, traits: &VerbTraits, has_node: bool) {
    if roles::text(args, traits, ArgumentRole::HealthScope) == Some("cluster") {
        let scope = if has_node { "node" } else { "control_plane" };
        roles::set(args, traits, ArgumentRole::HealthScope, Value::Word(scope.to_string()));
    }
}

/// Returns the key of a call in its round.
pub(super) fn with_round(key: String, round: u32) -> String {
    if round == 0 { key } else { format!("{key}/again/{round}") }
}
