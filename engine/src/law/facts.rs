//! The facts that the steps of a plan need, ensure and end. One pass over the steps reads them for all laws, because the
//! texts of a large plan do not fit into the caches.

use dsl::program::Effect;

use super::{interrupted, is_command};
use crate::claim::{Claim, ClaimName};
use crate::plan::{ExpectedWork, Plan, StepId};

/// A fact of a step.
pub(super) struct StepFact<'p> {
    pub(super) step: StepId,
    pub(super) name: ClaimName,
    /// The subject of the fact, for example the name of a node.
    pub(super) of: &'p str,
    /// The fact as the plan contains it, for example `drained(w1)`. Empty for [`ClaimName::Interrupted`].
    pub(super) claim: &'p str,
    /// Whether the work of the step was done before the run.
    pub(super) is_done: bool,
    /// Whether the step disrupts its node.
    pub(super) disrupts: bool,
    /// Whether the step runs a command or a script of the user.
    pub(super) is_command: bool,
}

/// The facts of all steps, in the order of the plan.
pub(super) struct PlanFacts<'p> {
    /// The facts that must hold before the steps with work.
    pub(super) needed: Vec<StepFact<'p>>,
    /// The facts that hold after the steps with work, and after those whose work was done before the run.
    pub(super) ensured: Vec<StepFact<'p>>,
    /// The facts that the steps with work end.
    pub(super) ended: Vec<StepFact<'p>>,
}

impl<'p> PlanFacts<'p> {
    pub(super) fn new(plan: &'p Plan) -> PlanFacts<'p> {
        // Most steps ensure one or two facts. The capacity avoids copies while the vector grows.
        let ensured = Vec::with_capacity(3 * plan.steps.len());
        let mut facts = PlanFacts { needed: Vec::new(), ensured, ended: Vec::new() };
        for (id, step) in plan.ids().zip(&plan.steps) {
            let is_done = matches!(step.work, ExpectedWork::Done(_));
            if !is_done && !step.work.is_wanted() {
                continue;
            }
            let disrupts = step.effect == Effect::DisruptsNode;
            let is_command = is_command(step);
            let new = |name, of, claim| StepFact { step: id, name, of, claim, is_done, disrupts, is_command };
            let read = |claim: &'p Claim| new(claim.name, claim.subject(), &**claim);
            facts.ensured.extend(step.ensures.iter().map(read));
            facts.ensured.extend(interrupted(step).map(|node| new(ClaimName::Interrupted, node, "")));
            if !is_done {
                facts.needed.extend(step.needs.iter().map(read));
                facts.ended.extend(step.ends.iter().map(read));
            }
        }
        facts
    }
}
