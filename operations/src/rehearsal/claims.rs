//! Compares the claims of tasks with a simulated run. If the simulator does not know a command of a task, the cluster gets the
//! effects that this task claims. The claims of all other tasks are checked.

use std::collections::{HashMap, HashSet};

use dsl::program::ArgumentRole;
use dsl::program::{Effect, VerbKind};
use dsl::value::Value;
use engine::claim::{Claim, ClaimName};
use engine::law::Law;
use engine::plan::{Plan, ScopeId, Step, StepId};
use sim::LawBreach;
use sim::node::{GapCause, SimulationGap};
use sim::observer::is_drained;
use sim::world::World;

/// What a run has shown about the claims of its steps.
#[derive(Default)]
pub(super) struct ObservedClaims {
    /// For each running command, how many gaps the simulation had at its start.
    first_gaps: HashMap<StepId, usize>,
    /// The scopes around the steps whose effects the simulator does not know.
    unknown_scopes: HashSet<ScopeId>,
    /// The steps that count as done although they fail in the simulation, so that their effects are missing.
    pub(super) assumed: HashSet<StepId>,
    /// The commands of which a part has not run, because an earlier part has failed.
    pub(super) cut_short: Vec<StepId>,
    /// The commands with an unknown part that have run on a node which was not drained.
    pub(super) unknown_on_full_nodes: Vec<StepId>,
    /// The claims that the simulated cluster does not confirm.
    pub(super) wrong: Vec<LawBreach>,
    /// Whether a component has a new version that the simulated cluster does not show.
    pub(super) hides_versions: bool,
}

impl ObservedClaims {
    pub(super) fn new(plan: &Plan) -> ObservedClaims {
        // The simulator cannot follow a script in Rhai, or know what a program of the user waits for. Such a step can come after
        // the one with the claims of its task.
        let is_opaque =
            |step: &&Step| step.kind == VerbKind::Query || plan.scripts.contains_key(&step.action);
        let scopes = plan.steps.iter().filter(is_opaque).flat_map(|step| plan.around(step.scope));
        ObservedClaims { unknown_scopes: scopes.collect(), ..ObservedClaims::default() }
    }

    /// Notes that a step starts its work.
    pub(super) fn step_started(&mut self, plan: &Plan, id: StepId, world: &World) {
        if plan.step(id).kind == VerbKind::Command {
            self.first_gaps.insert(id, world.gaps.len());
        }
    }

    /// Believes or checks the claims of a step that is done.
    pub(super) fn step_done(&mut self, plan: &Plan, id: StepId, world: &mut World) {
        let step = plan.step(id);

        // The simulation lacks the effects of a step that has only been assumed to succeed, or that has run an unknown program.
        let is_assumed = self.assumed.contains(&id) && step.effect != Effect::Reads;
        let has_unknown_program = step.kind == VerbKind::Command && self.read_gaps(id, step, world);
        if is_assumed || has_unknown_program {
            self.unknown_scopes.extend(plan.around(step.scope));
        }
        if has_unknown_program && step.node.as_ref().is_some_and(|node| !is_drained(world, node)) {
            self.unknown_on_full_nodes.push(id);
        }

        // If the simulation has not seen the work, it believes the claims, and changes the cluster to fit them.
        // `holds` is true for a fact that the step ensures, and false for one that it ends.
        let ensures = step.ensures.iter().map(|claim| (claim, true));
        for (claim, holds) in ensures.chain(step.ends.iter().map(|claim| (claim, false))) {
            let node = claim.subject();
            let is_of_unknown_task =
                claiming_task(plan, step, claim).is_some_and(|task| self.unknown_scopes.contains(&task));
            let is_believed = is_assumed || is_of_unknown_task;
            match (claim.name, holds, is_believed) {
                (ClaimName::Drained, true, true) => world.drain(node),
                (ClaimName::Drained | ClaimName::Cordoned, _, true) => world.cordon(node, holds),
                (ClaimName::Snapshot, true, true) => world.has_own_snapshot = true,
                (
                    ClaimName::ApiServer | ClaimName::Controllers | ClaimName::Kubelet | ClaimName::Proxy,
                    true,
                    true,
                ) => {
                    self.hides_versions = true;
                }
                // A drain verb waits for its pods itself, so its claim needs no check.
                (ClaimName::Drained, true, false)
                    if step.kind != VerbKind::Drain && !world.pods_to_evict(node).is_empty() =>
                {
                    let reason = format!("{node} still had pods after a task with `ensures drained`");
                    let node = node.to_string();
                    self.wrong.push(LawBreach { law: Law::DrainFirst, node, reason, at: world.now() });
                }
                _ => {}
            }
        }
    }

    /// Returns whether the simulator has left out a part of a command that is done.
    fn read_gaps(&mut self, id: StepId, step: &Step, world: &World) -> bool {
        // An earlier process of the run may have started the command.
        let first = self.first_gaps.remove(&id).unwrap_or(0);
        let gaps = || world.gaps[first..].iter().filter(|gap| is_of(gap, step));
        if self.assumed.contains(&id) && gaps().any(|gap| gap.cause == GapCause::EarlierFailure) {
            self.cut_short.push(id);
        }
        gaps().any(|gap| matches!(gap.cause, GapCause::UnknownProgram(_)))
    }
}

/// Returns whether a gap belongs to the command of a step, and not to another one that ran at the same time.
fn is_of(gap: &SimulationGap, step: &Step) -> bool {
    // A local command can continue on a node, with `ssh`.
    let is_here = step.node.as_ref().is_none_or(|node| gap.machine == *node);
    let is_line = gap.argv.get(1).is_some_and(|flag| flag == "-c" || flag == "-ec");
    match step.arg(ArgumentRole::Command) {
        Some(Value::Text(line)) => gap.argv.contains(line),
        // Only the run knows a line with results of other steps.
        Some(_) => is_here && is_line,
        None => is_here && !is_line,
    }
}

/// Returns the innermost task around a step that makes a claim, or `None` if the verb of the step makes it.
fn claiming_task(plan: &Plan, step: &Step, claim: &Claim) -> Option<ScopeId> {
    // A command claims nothing itself. This also finds its task in an older plan, which does not list the claims of tasks.
    let of_command = matches!(step.kind, VerbKind::Command | VerbKind::Query).then_some(step.scope);
    let makes_claim = |scope: &ScopeId| {
        plan.task_claims.get(&plan.scope(*scope).key).is_some_and(|all| all.contains(claim))
    };
    plan.around(step.scope).find(makes_claim).or(of_command)
}
