//! The facts that the steps of a plan need, ensure and end. One pass over the steps reads them for all laws, because the
//! texts of a large plan do not fit into the caches.

use dsl::program::Effect;

use super::{interrupted, is_command};
use crate::claim::{Claim, Name};
use crate::plan::{Plan, StepId, Work};

/// A fact of a step.
pub(super) struct Fact<'p> {
    pub(super) step: StepId,
    pub(super) name: Name,
    /// The subject of the fact, for example the name of a node.
    pub(super) of: &'p str,
    /// The fact as the plan contains it, for example `drained(w1)`. Empty for [`Name::Interrupted`].
    pub(super) claim: &'p str,
    /// Whether the work of the step was done before the run.
    pub(super) is_done: bool,
    /// Whether the step disrupts its node.
    pub(super) disrupts: bool,
    /// Whether the step runs a command or a script of the user.
    pub(super) is_command: bool,
}

/// The facts of all steps, in the order of the plan.
pub(super) struct Facts<'p> {
    /// The facts that must hold before the steps with work.
    pub(super) needed: Vec<Fact<'p>>,
    /// The facts that hold after the steps with work, and after those whose work was done before the run.
    pub(super) ensured: Vec<Fact<'p>>,
    /// The facts that the steps with work end.
    pub(super) ended: Vec<Fact<'p>>,
}

impl<'p> Facts<'p> {
    pub(super) fn new(plan: &'p Plan) -> Facts<'p> {
        // Most steps ensure one or two facts. The capacity avoids copies while the vector grows.
        let ensured = Vec::with_capacity(3 * plan.steps.len());
        let mut facts = Facts { needed: Vec::new(), ensured, ended: Vec::new() };
        for (id, step) in plan.ids().zip(&plan.steps) {
            let is_done = matches!(step.work, Work::Done(_));
            if !is_done && !step.work.is_wanted() {
                continue;
            }
            let disrupts = step.effect == Effect::DisruptsNode;
            let is_command = is_command(step);
            let new = |name, of, claim| Fact { step: id, name, of, claim, is_done, disrupts, is_command };
            let read = |claim: &'p Claim| new(claim.name, claim.subject(), &**claim);
            facts.ensured.extend(step.ensures.iter().map(read));
            facts.ensured.extend(interrupted(step).map(|node| new(Name::Interrupted, node, "")));
            if !is_done {
                facts.needed.extend(step.needs.iter().map(read));
                facts.ended.extend(step.ends.iter().map(read));
            }
        }
        facts
    }
}
