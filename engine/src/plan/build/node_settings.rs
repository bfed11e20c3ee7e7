//! Brings a `set` for some nodes to their checks and downloads, which are outside of its point. It compares the plan with the one
//! in which the whole run has this value.

use std::collections::HashMap;
use std::sync::Arc;

use dsl::code;
use dsl::program::VerbKind;
use dsl::value::Value;
use indexmap::{IndexMap, IndexSet};

use super::attachment_effects::PartialSet;
use super::plan_error;
use crate::plan::{IdleLine, Plan, Step};

type Arguments = Arc<IndexMap<String, Value>>;

/// Gives the checks and downloads of the nodes their arguments in `whole`. Refuses the line if the plan lacks one of these steps.
/// `old_args` keeps the arguments from before the first call, by the index of their step.
pub(super) fn spread(
    plan: &mut Plan,
    set: &PartialSet,
    name: &str,
    whole: &Plan,
    old_args: &mut HashMap<usize, Arguments>,
) {
    let places: HashMap<String, usize> =
        plan.steps.iter().enumerate().map(|(i, step)| (step.key.clone(), i)).collect();
    let mut missing: IndexSet<String> = IndexSet::new();

    for id in whole.ids().filter(|id| comes_before_changes(whole.step(*id))) {
        let wanted = whole.step(id);
        let node = whole.subject(id);
        if node.is_some_and(|node| !set.nodes.contains(node)) {
            continue;
        }

        match places.get(&wanted.key) {
            None => drop(missing.insert(format!("`{}`", wanted.action))),
            // A check of the whole cluster is about the other nodes too, so it keeps its arguments.
            Some(_) if node.is_none() => {}
            Some(index) => {
                let step = &mut plan.steps[*index];
                // An earlier `set` of another setting may have changed other arguments.
                let old = old_args.entry(*index).or_insert_with(|| step.args.clone()).clone();
                for (name, value) in wanted.args.iter().filter(|(name, value)| old.get(*name) != Some(*value))
                {
                    Arc::make_mut(&mut step.args).insert(name.clone(), value.clone());
                    step.text.clone_from(&wanted.text);
                }
            }
        }
    }

    if !missing.is_empty() {
        let steps: Vec<String> = missing.into_iter().collect();
        let value = set.value.brief();
        let text = format!(
            "`set {name}={value}` for some nodes would run without these steps: {}",
            steps.join(", ")
        );
        let hint = format!("set `{name}` for the whole run, and select the nodes with `--only`");
        let error =
            plan_error(code::K0905, Some(set.span), text, "this would only partly take effect", &[&hint]);
        plan.idle_lines.push(IdleLine { error, is_about_a_node: true });
    }
}

/// Returns whether a step is a check before the run, or a download. The forecast takes the settings of each drain from the drain.
fn comes_before_changes(step: &Step) -> bool {
    (step.preflight && step.kind != VerbKind::DrainCheck) || step.only_downloads()
}
