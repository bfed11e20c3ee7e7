//! Shows what a person has downgraded during a pause. This may be deliberate, so it comes before the question of a resume.

use std::collections::{BTreeMap, BTreeSet};

use engine::plan::StepId;
use engine::problem::Remedy;
use engine::scheduler::StepState;
use operations::record::proposal::Proposal;
use operations::record::run_record::RunRecord;
use operations::run::decision::{must_be_excludable, must_keep_work};
use operations::run::downgrades::{Downgrade, preview};
use operations::{Error, Exit, Result, one_line};

use crate::cli::Cli;

/// Prints the downgrades, except on the nodes in `without`, and returns the undone steps. Fails if the run would only repeat
/// its failed `check versions`.
pub(crate) fn print(cli: &Cli, saved: &RunRecord, without: &[String]) -> Result<Vec<StepId>> {
    let found = preview(&cli.context, saved).unwrap_or_else(|error| {
        cli.console.note(&one_line(&format!("cannot check for downgrades yet: {}", error.message)));
        Vec::new()
    });
    let undone = found.iter().map(|downgrade| downgrade.step).collect();

    // A run cannot repeat a step that had no work, because its plan has no drain for it.
    let mut places: BTreeMap<(Option<&str>, bool), BTreeSet<String>> = BTreeMap::new();
    let mut running = BTreeSet::new();
    for Downgrade { step, components, is_running } in found {
        let node = saved.plan().step(step).node.as_deref();
        if !components.is_empty() && !without.iter().any(|other| Some(other.as_str()) == node) {
            let can_repeat = saved.state().step(step).state == StepState::Done;
            places.entry((node, can_repeat)).or_default().extend(components);
            running.extend((is_running && !can_repeat).then_some(node));
        }
    }

    for ((node, can_repeat), components) in places {
        let components = Vec::from_iter(components).join(", ");
        let text = one_line(&format!("{} was downgraded to {components}", node.unwrap_or("the cluster")));
        let keep = node.and_then(|node| keep(saved, node, without));
        if can_repeat {
            cli.console.warn_always(&format!("{text}, so kup will upgrade it again"));
        } else {
            let abort = Proposal::new(Remedy::Abort { why: "a new plan".to_string() }, "").line(saved);
            let text = format!("{text}, and this run's plan does not upgrade it");
            let hint = format!("to upgrade it, run `{abort}` and start again");
            if running.contains(&node) && is_stuck(saved) {
                let error = Error::new(Exit::Blocked, text).hint(hint);
                return Err(keep.into_iter().fold(error, Error::hint));
            }
            cli.console.warn_always(&format!("{text}; {hint}"));
        }
        if let Some(keep) = keep {
            cli.console.say(&keep);
        }
    }
    Ok(undone)
}

/// Says how to leave a node as it is, if the run can do without it.
fn keep(saved: &RunRecord, node: &str, without: &[String]) -> Option<String> {
    let without = [without, &[node.to_string()]].concat();
    if must_be_excludable(saved, node).is_err() || must_keep_work(saved, &without).is_err() {
        return None;
    }
    let resume = Remedy::Resume { set: Default::default(), without, accept: Vec::new() };
    Some(one_line(&format!("to leave {node} as it is: `{}`", Proposal::new(resume, "").line(saved))))
}

/// Returns whether `check versions` has failed, and runs again.
fn is_stuck(saved: &RunRecord) -> bool {
    saved.plan().ids().any(|id| {
        saved.plan().step(id).action == "check versions"
            && saved.state().step(id).state == StepState::Failed
            && !saved.scheduler().is_to_be_skipped(id)
    })
}
