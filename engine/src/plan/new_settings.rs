//! New values of settings for a run that has begun. kup makes the plan with the old and with the new values. If both have the
//! same steps in the same order, their differences become edits of the stored plan.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use dsl::program::VerbKind;
use dsl::value::Value;
use indexmap::IndexMap;
use serde::{Deserialize, Serialize};

use super::{Plan, ScopeKind, Step, StepId, Undo, digest};
use crate::default_fields::omits;
use crate::params::ValueOrigin;
use crate::workloads::WorkloadSettings;

/// The decision of a user to change settings, as the journal has it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct NewSettings {
    /// The user who decided.
    pub by: String,
    /// The reason, or an empty string.
    #[serde(default, skip_serializing_if = "omits")]
    pub why: String,
    /// The new values by their names, as the user wrote them.
    pub settings: BTreeMap<String, String>,
    /// The old values of these settings, as text.
    pub was: BTreeMap<String, String>,
    /// The effect on the plan. With it, a later process needs no playbook.
    #[serde(default)]
    pub edits: PlanEdits,
}

/// The differences between two plans with the same steps.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct PlanEdits {
    params: IndexMap<String, Value>,
    steps: Vec<StepEdit>,
    #[serde(rename = "applications", skip_serializing_if = "Option::is_none")]
    workloads: Option<WorkloadSettings>,
}

/// A change that several steps share, so that a large cluster needs no large event.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct StepEdit {
    steps: Vec<StepId>,
    /// The index in their `undo` blocks, if the change is there.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    undo: Option<usize>,
    set: StepField,
}

/// A part of a step, with its value.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StepField {
    Argument { name: String, value: Value },
    Timeout(u64),
    Text(String),
}

/// The plans with the old and with the new values. The same kup has made both, for the same nodes.
pub struct PlanPair<'p> {
    /// The plan with the values that the run has.
    pub old: &'p Plan,
    /// The plan with the new values.
    pub new: &'p Plan,
    /// Whether only settings of kup's own modules differ. They say how a step works, but other parameters can say what it does.
    pub only_own_settings: bool,
}

impl NewSettings {
    /// Returns a text such as `emptydir=delete (was refuse)`.
    pub fn text(&self) -> String {
        let mut parts = Vec::new();
        for (name, value) in &self.settings {
            let was = self.was.get(name).map_or("none", String::as_str);
            parts.push(format!("{name}={value} (was {was})"));
        }
        parts.join(", ")
    }
}

impl PlanEdits {
    /// Returns the edits that give the new values to the stored plan of a run, or why these values need another plan.
    pub fn find(plans: &PlanPair<'_>, stored: &Plan) -> Result<PlanEdits, String> {
        let PlanPair { old, new, .. } = *plans;
        must_have_same_steps(old, new)?;
        must_have_same_pace(old, new)?;

        let own = PlanEdits::between(plans, old)?;
        let mut edited = old.clone();
        own.apply(&mut edited);
        if digest(&edited) != digest(new) {
            return Err("it changes a condition, a hook or the order of the steps".to_string());
        }

        // An older kup can have made the stored plan, so its steps can have other places.
        let mut edits = PlanEdits::between(plans, stored)?;
        if let Some(settings) = &mut edits.workloads {
            let known = &stored.workloads;
            // An earlier change can have removed the values of some nodes.
            if old.workloads.of_nodes == settings.of_nodes {
                settings.of_nodes.clone_from(&known.of_nodes);
            }
            settings.relax_nodes(known);
        }
        Ok(edits)
    }

    /// Returns the differences between the plans, for the steps of `target` that have the same keys.
    fn between(plans: &PlanPair<'_>, target: &Plan) -> Result<PlanEdits, String> {
        let PlanPair { old, new, .. } = *plans;
        let ids: HashMap<&str, StepId> = target.ids().map(|id| (target.step(id).key.as_str(), id)).collect();
        let mut shared: IndexMap<String, StepEdit> = IndexMap::new();

        // Steps with the same new value share one edit. `undo` is the index in their `undo` block, if the value is
        // there.
        for (before, after) in old.steps.iter().zip(&new.steps).filter(|(before, after)| before != after) {
            let id = ids.get(before.key.as_str()).copied();
            for (undo, set) in changed_fields(before, after, plans.only_own_settings)? {
                let Some(id) = id.filter(|id| has_field(target.step(*id), before, undo, &set)) else {
                    return Err(format!("another kup version planned `{}` differently", before.key));
                };
                let edit = shared.entry(format!("{undo:?} {set:?}"));
                edit.or_insert(StepEdit { steps: Vec::new(), undo, set }).steps.push(id);
            }
        }

        // Add the parameters and the settings for workloads that differ.
        let mut params = new.params.clone();
        params.retain(|name, value| old.params.get(name) != Some(value));
        let workloads = (new.workloads != old.workloads)
            .then(|| WorkloadSettings { gates: target.workloads.gates.clone(), ..new.workloads.clone() });
        Ok(PlanEdits { params, steps: shared.into_values().collect(), workloads })
    }

    /// Returns whether the edits change the watch of the workloads, or a step that is still open.
    pub fn have_effect(&self, is_open: impl Fn(StepId) -> bool) -> bool {
        self.workloads.is_some() || self.steps.iter().flat_map(|edit| &edit.steps).any(|id| is_open(*id))
    }

    /// Changes a plan.
    pub(crate) fn apply(&self, plan: &mut Plan) {
        for (name, value) in &self.params {
            plan.params.insert(name.clone(), value.clone());
            plan.origins.insert(name.clone(), ValueOrigin::Set.to_string());
        }
        if let Some(settings) = &self.workloads {
            plan.workloads = settings.clone();
        }
        for edit in &self.steps {
            for id in &edit.steps {
                if let Some(step) = plan.steps.get_mut(id.0 as usize) {
                    edit.apply(step);
                }
            }
        }
    }
}

impl StepEdit {
    fn apply(&self, step: &mut Step) {
        let (args, timeout, text) = match (self.undo, &mut step.undo) {
            (None, _) => (&mut step.args, &mut step.timeout, &mut step.text),
            (Some(index), Undo::Steps(block)) if index < block.len() => {
                let undo = &mut block[index];
                (&mut undo.args, &mut undo.timeout, &mut undo.text)
            }
            (Some(_), _) => return,
        };
        match &self.set {
            StepField::Argument { name, value } => {
                drop(Arc::make_mut(args).insert(name.clone(), value.clone()))
            }
            StepField::Timeout(new) => *timeout = *new,
            StepField::Text(new) => text.clone_from(new),
        }
    }
}

/// Fails unless both plans have the same steps in the same order.
fn must_have_same_steps(old: &Plan, new: &Plan) -> Result<(), String> {
    if old.steps.iter().map(|step| &step.key).eq(new.steps.iter().map(|step| &step.key)) {
        return Ok(());
    }
    let only_in = |plan: &Plan, other: &Plan| {
        let known: HashMap<&String, ()> = other.steps.iter().map(|step| (&step.key, ())).collect();
        plan.steps.iter().find(|step| !known.contains_key(&step.key)).map(|step| step.key.clone())
    };
    Err(match (only_in(new, old), only_in(old, new)) {
        (Some(added), _) => format!("it adds the step `{added}`"),
        (None, Some(removed)) => format!("it removes the step `{removed}`"),
        (None, None) => "it changes the order of the steps".to_string(),
    })
}

/// Fails if the plans differ in when their steps may start. The laws and the forecast have judged the run with these rules.
fn must_have_same_pace(old: &Plan, new: &Plan) -> Result<(), String> {
    for (before, after) in old.scopes.iter().zip(&new.scopes) {
        if matches!(before.kind, ScopeKind::Each(_)) && before != after {
            return Err(format!("it changes the batches, the canaries or the soak of `{}`", before.key));
        }
    }
    if old.on_failure != new.on_failure {
        return Err("it changes how many nodes may fail".to_string());
    }
    if old.windows != new.windows {
        return Err("it changes the maintenance window".to_string());
    }
    if old.approvals != new.approvals {
        return Err("it changes the approvals".to_string());
    }
    Ok(())
}

/// Returns the new parts of a step and of the steps in its `undo` block, each with its index there.
fn changed_fields(
    before: &Step,
    after: &Step,
    only_own_settings: bool,
) -> Result<Vec<(Option<usize>, StepField)>, String> {
    // Pair the old and the new form of the step, and of each step in its `undo` block.
    let mut calls = vec![(None, before.clone(), after.clone())];
    for (index, (old, new)) in before.undo_block().into_iter().zip(after.undo_block()).enumerate() {
        let with_timeout = |undo: Step, of: &Step| Step { timeout: of.undo.steps()[index].timeout, ..undo };
        calls.push((Some(index), with_timeout(old, before), with_timeout(new, after)));
    }

    let mut fields = Vec::new();
    for (undo, old, new) in calls {
        for (name, value) in new.args.iter().filter(|(name, value)| old.args.get(*name) != Some(*value)) {
            if let Some(what) = fixed_part(&old, name, value, only_own_settings) {
                return Err(format!("it changes {what} of `{}`", old.key));
            }
            fields.push((undo, StepField::Argument { name: name.clone(), value: value.clone() }));
        }
        if old.timeout != new.timeout {
            fields.push((undo, StepField::Timeout(new.timeout)));
        }
        if old.text != new.text {
            fields.push((undo, StepField::Text(new.text.clone())));
        }
    }
    Ok(fields)
}

/// Names an argument of a step if it must keep its value, because kup has judged the plan with it.
fn fixed_part(step: &Step, name: &str, new: &Value, only_own_settings: bool) -> Option<&'static str> {
    // A check only predicts with the batch, and both plans have the same pace.
    if matches!(new, Value::Batch(_)) && !step.can_change() {
        return None;
    }
    if let Some(what) = fixed_value(new).or_else(|| fixed_value(step.args.get(name)?)) {
        return Some(what);
    }
    if step.kind == VerbKind::Soak {
        return Some("the duration");
    }
    let is_free = !step.is_custom() && (only_own_settings || step.prepares);
    (step.can_change() && !is_free).then_some("the effect")
}

fn fixed_value(value: &Value) -> Option<&'static str> {
    match value {
        Value::Version(_) | Value::Minor(_) => Some("the version"),
        Value::Node(_) | Value::Nodes(_) | Value::Batch(_) => Some("the nodes"),
        Value::Path(_) => Some("a file"),
        Value::Secret(_) => Some("a secret"),
        Value::List(items) => items.iter().find_map(fixed_value),
        Value::Record(fields) => fields.values().find_map(fixed_value),
        Value::None
        | Value::Bool(_)
        | Value::Number(_)
        | Value::Text(_)
        | Value::Duration(_)
        | Value::Share(_)
        | Value::Size(_)
        | Value::Word(_) => None,
    }
}

/// Returns whether a stored step calls the same verb as a planned one, and has the argument that an edit changes.
fn has_field(stored: &Step, planned: &Step, undo: Option<usize>, field: &StepField) -> bool {
    let call = |step: &Step| match undo {
        None => Some((step.action.clone(), step.args.clone())),
        Some(index) => step.undo.steps().get(index).map(|undo| (undo.action.clone(), undo.args.clone())),
    };
    let (Some((action, args)), Some((planned_action, _))) = (call(stored), call(planned)) else {
        return false;
    };
    match field {
        StepField::Argument { name, .. } => action == planned_action && args.contains_key(name),
        StepField::Timeout(_) | StepField::Text(_) => action == planned_action,
    }
}
