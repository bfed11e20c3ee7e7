//! Refuses a copy of std/kubeadm-minor if a setting selects a built-in variant instead of the loop that the user has edited.

use std::path::Path;

use dsl::program::{Block, Each, Policy, Program, Step, Stmt};
use engine::params::ParamError;
use engine::plan::Plan;

use crate::digest::digest;
use crate::library::shipped;
use crate::playbook::compile;

const ORIGINAL: &str = "std/kubeadm-minor.kup";

/// The fingerprints of the loop of 0.10.0, and of the current one if it differs.
const LOOPS: [&str; 1] = ["d852cd303778a4ec"];

/// Fails if the plan has the variant, and the loop in the other branch is not one of kup's.
pub(crate) fn check(program: &Program, plan: &Plan) -> Result<(), ParamError> {
    let Some((variant, edited)) = branches(program) else { return Ok(()) };
    let edited = outline(edited);
    if !plan.steps.iter().any(|step| step.span == variant.span)
        || LOOPS.contains(&fingerprint(&edited).as_str())
    {
        return Ok(());
    }

    let original = compile::check(Path::new(ORIGINAL), shipped::text(ORIGINAL).unwrap_or_default(), &[]);
    let original =
        original.program.as_ref().and_then(branches).map(|(_, block)| outline(block)).unwrap_or_default();
    let is_same = |at: &usize| fingerprint(&edited[..=*at]) == fingerprint(&original[..=*at]);
    let same = (0..edited.len().min(original.len())).take_while(is_same).count();
    let place = edited.get(same).or(original.get(same)).map_or("", |(text, _)| text);
    Err(ParamError {
        message: format!(
            "your edit at `{place}` would have no effect: `rollback_window`, `in_place` and v1.31 replace the control plane loop"
        ),
        hint: "extend std/kubeadm-minor instead of copying it, because extensions apply to every variant: see `kup doc customize`"
            .to_string(),
        missing: None,
    })
}

/// Returns the call of the variants, and the other branch.
fn branches(program: &Program) -> Option<(&Step, &Block)> {
    for stmt in program.stages.iter().flat_map(|stage| &stage.body.0) {
        let Stmt::If(choice) = stmt else { continue };
        for stmt in &choice.then.0 {
            if let Stmt::Step(step) = stmt
                && program.tasks[step.task.0 as usize].is_variant()
            {
                return Some((step, &choice.other));
            }
        }
    }
    None
}

/// Returns a hash of an outline that ignores its spacing.
fn fingerprint(outline: &[(String, String)]) -> String {
    digest(&format!("{outline:?}").replace(' ', ""))[..16].to_string()
}

/// Lists the statements of a block, each with its text and its options, and without comments.
fn outline(block: &Block) -> Vec<(String, String)> {
    let mut lines = Vec::new();
    for stmt in &block.0 {
        match stmt {
            Stmt::Step(step) => lines.push((step.text.clone(), options(&step.policy))),
            Stmt::Each(each) => {
                let Each { name, over, order, asks, batch, canary, soak, policy, .. } = &**each;
                let pace = format!("{:?} {order:?} {asks:?} {batch:?} {canary:?} {soak:?}", over.kind);
                lines.push((format!("each {name}"), pace + &options(policy)));
            }
            Stmt::If(choice) | Stmt::When(choice) => {
                lines.push((choice.text.clone(), choice.then.0.len().to_string()))
            }
            Stmt::Parallel(_) | Stmt::Sequence(_) => {}
        }
        lines.extend(stmt.blocks().flat_map(outline));
    }
    lines
}

fn options(Policy { timeout, retry, undo, long, approve, window, .. }: &Policy) -> String {
    format!("{timeout:?} {retry:?} {:?} {long} {approve:?} {window:?}", undo.as_ref().map(outline))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_current_loop_has_its_fingerprint() {
        let checked = compile::check(Path::new(ORIGINAL), shipped::text(ORIGINAL).unwrap(), &[]);
        let program = checked.program.unwrap();
        let now = fingerprint(&outline(branches(&program).unwrap().1));
        assert!(LOOPS.contains(&now.as_str()), "add {now} to LOOPS");
    }
}
