//! One run of a plan on its model: which laws it breaks, why it stops, and which steps it has not reached.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use dsl::program::{ExprKind, Program};
use dsl::value::Value;
use engine::event::{Event, HookEnd};
use engine::inventory::Inventory;
use engine::law::{Law, Violation};
use engine::plan::effects::{Certainty, HostChange};
use engine::plan::{Gate, Plan, ScopeKind, StepId, Undo};
use engine::problem::Failure;
use engine::sent_commands::SentCommand;
use runtime::local_files;
use sim::Cluster;
use sim::node::{GapCause, SimulationGap, needs_repair};
use sim::world::lock;

use super::assumptions::{Assumptions, BrokenHosts};
use super::branches::BranchChoice;
use super::model::RehearsalModel;
use super::witness::RunObservers;
use super::{RehearsalEnd, RehearsedBuild, StopReason};

/// Which run a pass rehearses.
#[derive(Clone, Copy)]
pub(super) struct PassKind<'c> {
    /// The sides of the `when` blocks. Without a choice, the model answers their conditions.
    pub(super) choice: Option<&'c BranchChoice>,
    /// Whether a person rolls the run back at the last possible moment.
    pub(super) rolls_back: bool,
}

/// The first thing that kept a run from its end.
pub(super) enum FirstStop {
    /// A step has failed.
    Step(StepId, Failure, BrokenHosts),
    /// The undo of a step has failed.
    Undo(StepId),
    /// A hook of this event has stopped the run.
    Hook(String),
    /// A law has held a step, for this reason, until the run paused.
    Law(Law, StepId, String),
}

/// The result of a run on the model. Its steps are those of `plan`.
pub(super) struct RehearsalPass {
    pub(super) plan: Arc<Plan>,
    pub(super) violations: Vec<Violation>,
    pub(super) stop: Option<FirstStop>,
    /// Why the run did not reach its end.
    pub(super) reason: StopReason,
    pub(super) is_finished: bool,
    /// The sides of the `when` blocks that the run has taken.
    pub(super) decided: BranchChoice,
    /// The changes that the run has not completed. After a rollback, those whose `undo` block it has not completed.
    pub(super) unreached: Vec<StepId>,
    /// The commands of which a part has not run.
    pub(super) cut_short: Vec<StepId>,
    /// The commands that can stop an undrained node in a part that the simulator does not follow.
    pub(super) hidden_shutdowns: Vec<StepId>,
    pub(super) unknown_programs: BTreeSet<String>,
    /// What a finished run has not cleaned up.
    pub(super) leftovers: Vec<String>,
    /// The commands that the run has sent.
    pub(super) commands: Vec<SentCommand>,
    /// The steps that have made their whole change. Those whose failure was ignored do not count.
    pub(super) completed_changes: Vec<StepId>,
}

/// What the events of a run show.
#[derive(Default)]
struct EventTrace {
    ended: HashSet<StepId>,
    /// The steps whose change is not undone.
    changed: BTreeSet<StepId>,
    /// The steps that have not started their work, each with its last reason for waiting.
    held: BTreeMap<StepId, Option<String>>,
    decided: BranchChoice,
    stop: Option<FirstStop>,
    commands: Vec<SentCommand>,
    completed_changes: Vec<StepId>,
}

impl RehearsalPass {
    /// Runs the plan on a new cluster.
    pub(super) fn run(
        model: &RehearsalModel<'_>,
        program: &Program,
        assumptions: &Assumptions,
        pass_kind: PassKind<'_>,
    ) -> Result<RehearsalPass, String> {
        sim::runtime_without_io().block_on(async {
            let (cluster, session, mut plan) = model.start(program).await?;
            let mut approvals: Vec<Gate> = plan.approvals.keys().copied().collect();
            let assumed = assumptions.ignored_steps(&plan);
            let actions = assumptions.apply(&mut plan, &cluster).recording_commands();
            if let Some(choice) = pass_kind.choice {
                choose(&mut plan, choice);
            }
            if pass_kind.rolls_back {
                pause_at_point_of_no_return(&mut plan, &mut approvals);
            }
            let plan = Arc::new(plan);

            // Run it. The witness judges the laws, and the trace notes how far the run gets.
            let mut observers = RunObservers::start(&cluster, &plan, &[]);
            observers.unknown_laws.extend(model.unknown_laws());
            observers.claims.assumed = assumed;
            let inventory = session.inventory.clone();
            let playbook_dir = session.playbook_dir.clone();
            let mut trace = EventTrace::default();
            let mut watch = |event: &Event| trace.read(event, &plan, &inventory, &cluster);
            let build =
                RehearsedBuild { actions, rolls_back: pass_kind.rolls_back, ..RehearsedBuild::default() };
            let (end, reason, _) = build.run(&mut observers, session, 0, approvals, &mut watch).await;

            // A pause because of a law also counts as a violation.
            let mut violations = observers.violations();
            if let Some(FirstStop::Law(law, step, why)) = &trace.stop
                && violations.is_empty()
                && observers.can_judge(*law)
                && !awaits_new_workers(*law, &cluster)
            {
                violations.push(observers.held(*law, *step, why));
            }

            // The simulator has not followed these commands, so their text must show whether they stop an undrained node.
            let mut hidden_shutdowns = std::mem::take(&mut observers.claims.unknown_on_full_nodes);
            hidden_shutdowns.retain(|id| {
                let step = plan.step(*id);
                !step.allows(Law::DrainFirst)
                    && local_files::effects(step, &playbook_dir).does(HostChange::Reboot) == Certainty::Yes
            });

            trace.completed_changes.retain(|id| !observers.claims.assumed.contains(id));
            let is_finished = end == RehearsalEnd::Finished;
            let leftovers = if is_finished {
                [stopped_nodes(&cluster), observers.leftovers()].concat()
            } else {
                Vec::new()
            };
            Ok(RehearsalPass {
                unreached: trace.unreached(&plan, pass_kind),
                unknown_programs: unknown_programs(&cluster),
                leftovers,
                cut_short: observers.claims.cut_short,
                stop: trace.stop,
                decided: trace.decided,
                commands: trace.commands,
                completed_changes: trace.completed_changes,
                hidden_shutdowns,
                plan,
                violations,
                reason,
                is_finished,
            })
        })
    }
}

impl EventTrace {
    /// Notes what an event shows about the progress of the run, and about the cause of its stop.
    fn read(&mut self, event: &Event, plan: &Plan, inventory: &Inventory, cluster: &Cluster) {
        let mut stop = None;
        match event {
            Event::AttemptStarted { step, .. } => drop(self.held.insert(*step, None)),
            Event::StepWaiting { step, reason, .. } => {
                self.held.entry(*step).and_modify(|why| *why = Some(reason.to_string()));
            }
            Event::WorkFound { step, .. } => {
                self.held.remove(step);
                self.changed.insert(*step);
            }
            Event::StepDone { step, .. } | Event::StepSkipped { step, .. } => {
                self.held.remove(step);
                self.ended.insert(*step);
                if matches!(event, Event::StepDone { changed: true, .. }) {
                    self.completed_changes.push(*step);
                }
            }
            Event::CommandSent(sent) => self.commands.push(SentCommand::clone(sent)),
            Event::UndoDone { step } => _ = self.changed.remove(step),
            Event::WhenDecided { scope, done, .. } => _ = self.decided.insert(*scope, *done),
            Event::UndoFailed { step, .. } if !plan.step(*step).is_wait() => {
                stop = Some(FirstStop::Undo(*step))
            }
            Event::StepFailed { step, failure, .. } | Event::UndoFailed { step, failure } => {
                let node = plan.step(*step).node.as_ref().and_then(|node| inventory.nodes.get(node));
                let damage = BrokenHosts::of(&lock(&cluster.world), node.map(|node| node.ssh.as_str()));
                stop = Some(FirstStop::Step(*step, failure.clone(), damage));
            }
            Event::HookEnded { fired, end: HookEnd::Stopped(_) } => {
                stop = Some(FirstStop::Hook(plan.hooks[fired.hook as usize].text.clone()));
            }
            Event::Stopping { by, .. } => {
                // If a law stops the run, it holds the first step that waits with a reason.
                let law = Law::ALL.into_iter().find(|law| *by == law.as_stopper());
                let held = self.held.iter().find_map(|(step, why)| Some((*step, why.clone()?)));
                stop = law.zip(held).map(|(law, (step, why))| FirstStop::Law(law, step, why));
            }
            _ => {}
        }

        // Only the first stop counts.
        self.stop = self.stop.take().or(stop);
    }

    fn unreached(&self, plan: &Plan, pass_kind: PassKind<'_>) -> Vec<StepId> {
        if pass_kind.rolls_back {
            let has_failed = matches!(self.stop, Some(FirstStop::Undo(_)));
            let has_block = |id: &StepId| !plan.step(*id).undo.steps().is_empty();
            return self.changed.iter().copied().filter(|id| has_failed && has_block(id)).collect();
        }
        let is_unreached = |id: &StepId| {
            let step = plan.step(*id);
            let mut whens = plan.whens(step.scope);
            let is_skipped = whens
                .any(|(scope, branch)| self.decided.get(&scope).copied().or(branch.known()) == Some(false));
            step.changes() && step.touches_cluster() && !is_skipped && !self.ended.contains(id)
        };
        plan.ids().filter(is_unreached).collect()
    }
}

/// Replaces the conditions of the `when` blocks by their chosen values.
fn choose(plan: &mut Plan, choice: &BranchChoice) {
    for (id, runs) in choice {
        if let ScopeKind::When(branch) = &mut plan.scopes[id.0 as usize].kind {
            branch.cond.kind = ExprKind::Literal(Value::Bool(*runs == branch.is));
        }
    }
}

/// Lets the run wait before each step without an undo, because no rollback is possible after it.
fn pause_at_point_of_no_return(plan: &mut Plan, given: &mut Vec<Gate>) {
    for (id, step) in plan.ids().zip(&plan.steps) {
        if step.changes() && matches!(step.undo, Undo::OneWay(_)) && !step.allows(Law::UndoOrSaySo) {
            plan.approvals.insert(Gate::Step(id), String::new());
            given.retain(|gate| *gate != Gate::Step(id));
        }
    }
}

/// Returns whether a law holds the last worker only because the model does not get the new ones. The laws of the plan have checked
/// that a command or a person can add them.
fn awaits_new_workers(law: Law, cluster: &Cluster) -> bool {
    let world = lock(&cluster.world);
    law == Law::Budget && !world.nodes.values().any(|node| needs_repair(&world, &node.name))
}

/// Returns the programs that the simulator has left out.
fn unknown_programs(cluster: &Cluster) -> BTreeSet<String> {
    let program = |gap: &SimulationGap| match &gap.cause {
        GapCause::UnknownProgram(program) => Some(program.clone()),
        GapCause::EarlierFailure => None,
    };
    lock(&cluster.world).gaps.iter().filter_map(program).collect()
}

/// Returns a sentence for each node of a cluster whose kubelet does not run.
fn stopped_nodes(cluster: &Cluster) -> Vec<String> {
    let world = lock(&cluster.world);
    let nodes = world.nodes.values().filter(|node| world.store.get("nodes", "", &node.name).is_some());
    let stopped = nodes.filter(|node| !node.kubelet_active);
    stopped.map(|node| format!("the kubelet on {} is not running", node.name)).collect()
}
