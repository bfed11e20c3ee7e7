//! Rehearses a plan without faults, before kup calls it ready. This finds what the laws cannot see in the plan: the effects of the
//! user's own commands and files, and wrong claims of tasks. A broken law refuses the plan. If the model lacks something, the
//! rehearsal starts again with an assumption. It also takes the other sides of the `when` blocks, and lists the steps that it
//! could not judge.

use std::collections::BTreeSet;
use std::thread;
use std::time::Instant;

use dsl::program::Program;
use dsl::span::Span;
use engine::law::{Law, Violation};
use engine::plan::{Plan, ScopeId, Step, StepId};
use engine::problem::Failure;
use indexmap::{IndexMap, IndexSet};
use runtime::action::Actions;
use sim::Shape;
use stdlib::finding::blocks_drains;

use super::assumptions::Assumptions;
use super::branches::{self, BranchChoice};
use super::model::RehearsalModel;
use super::pass::{FirstStop, PassKind, RehearsalPass};
use super::witness::is_own;
use super::{StopReason, shortened};
use crate::library;
use crate::plan::laws;
use crate::plan::planning::ProbedPlan;
use crate::plan::review::{CommandsByStep, Rehearsed};

/// kup does not rehearse more steps in one run, and starts no more runs, so that a plan stays fast.
const MAX_STEPS: usize = 2000;
const MAX_PASSES: usize = 100;

/// How many unknown commands and assumptions a plan names.
const SHOWN: usize = 6;

/// Rehearses a plan that nothing else refuses. `given` is the shape of a simulated cluster, and `holder` the program that holds
/// the control plane's virtual IP.
pub(crate) fn judge(
    planned: &ProbedPlan,
    program: &Program,
    given: Option<&Shape>,
    holder: Option<&str>,
) -> Rehearsed {
    // The laws are about clusters.
    let has_cluster = !planned.session.inventory.cluster.is_empty();
    // The model has none of the user's PDBs, so their blockers must not hide a failure that comes later.
    let is_about_pdbs = |(_, failure): &(StepId, Failure)| failure.findings.iter().any(blocks_drains);
    let is_refused = !planned.failed.blockers.iter().all(is_about_pdbs)
        || planned.violations.iter().any(|violation| laws::forbids_run(violation.law));
    if !has_cluster || !planned.plan.steps.iter().any(changes_cluster) || is_refused {
        return Rehearsed::default();
    }

    // The simulation needs its own runtime, and a bug in it must not end the plan.
    let start = Instant::now();
    let judged = thread::scope(|scope| scope.spawn(|| rehearse(planned, program, given, holder)).join());
    tracing::debug!("the rehearsal of the plan took {:?}", start.elapsed());

    let judged = judged.unwrap_or_else(|_| Err("the simulator crashed; see the message above".to_string()));
    judged.unwrap_or_else(|why| {
        let lines = own_lines(&planned.plan, &library::actions()).into_values();
        let unjudged = lines.map(|id| (id, "the plan was not rehearsed".to_string())).collect();
        Rehearsed {
            notes: vec![format!("this plan was not rehearsed: {why}")],
            unjudged,
            ..Rehearsed::default()
        }
    })
}

fn changes_cluster(step: &Step) -> bool {
    step.changes() && step.touches_cluster()
}

fn has_own_undo(step: &Step, actions: &Actions) -> bool {
    step.undo.steps().iter().any(|undo| is_own(actions, &undo.action))
}

/// Returns the first step of each line that the laws of a plan cannot judge alone: it has a command or a file of the user, or
/// belongs to a task with claims.
fn own_lines(plan: &Plan, actions: &Actions) -> IndexMap<Span, StepId> {
    let has_claims = |step: &Step| {
        let is_claiming = |scope| plan.task_claims.contains_key(&plan.scope(scope).key);
        !plan.task_claims.is_empty() && plan.around(step.scope).any(is_claiming)
    };

    let mut lines = IndexMap::new();
    for (id, step) in plan.ids().zip(&plan.steps).filter(|(_, step)| step.changes()) {
        if step.is_custom() || has_own_undo(step, actions) || has_claims(step) {
            lines.entry(step.span).or_insert(id);
        }
    }
    lines
}

/// The runs of a plan on its model, and what they have found.
struct PlanRehearser<'p> {
    real: &'p Plan,
    program: &'p Program,
    model: RehearsalModel<'p>,
    assumptions: Assumptions,
    /// Whether the laws of the plan have left something to the rehearsal.
    has_own_lines: bool,
    is_for_real_cluster: bool,
    passes: usize,
    notes: Vec<String>,
    violations: Vec<Violation>,
    /// The first failure of each line that the rehearsal has got past.
    failures: IndexMap<Span, String>,
    /// The failures on the way that the model takes by itself, with the steps of the real plan.
    stops: Vec<(StepId, Failure)>,
    unknown_programs: BTreeSet<String>,
    leftovers: IndexSet<String>,
    unjudged: IndexMap<Span, (StepId, String)>,
    commands: CommandsByStep,
}

/// Rehearses a plan on a small model of its cluster. The error says why there is no rehearsal.
fn rehearse(
    planned: &ProbedPlan,
    program: &Program,
    given: Option<&Shape>,
    holder: Option<&str>,
) -> Result<Rehearsed, String> {
    let real = &*planned.plan;
    let model = RehearsalModel::of(real, &planned.session, given)?.with_holder(holder);
    let steps = || real.steps.iter().filter(|step| model.has(step));
    if steps().count() > MAX_STEPS {
        return Err(format!("it has more than {MAX_STEPS} distinct steps; `kup rehearse` has no such limit"));
    }

    let actions = library::actions();
    let own_lines = own_lines(real, &actions);
    let mut judge = PlanRehearser {
        has_own_lines: !own_lines.is_empty(),
        real,
        program,
        notes: model.notes(),
        model,
        assumptions: Assumptions::default(),
        passes: 0,
        violations: Vec::new(),
        failures: IndexMap::new(),
        stops: Vec::new(),
        unknown_programs: BTreeSet::new(),
        leftovers: IndexSet::new(),
        unjudged: IndexMap::new(),
        commands: CommandsByStep::default(),
        is_for_real_cluster: given.is_none(),
    };

    let RehearsalPass { plan, commands, .. } = judge.rehearse_all_ways()?;

    // The model has only some of the nodes, so it can lack a line of the user.
    for (line, id) in own_lines {
        if !plan.steps.iter().any(|step| step.span == line && judge.model.has(step)) {
            judge.unjudged.insert(line, (id, "its node did not fit in the rehearsal cluster".to_string()));
        }
    }
    Ok(Rehearsed { commands, has_run: true, ..judge.into_results() })
}

impl PlanRehearser<'_> {
    /// Rehearses the way that the model takes by itself, and then the other ones. Returns the first run.
    fn rehearse_all_ways(&mut self) -> Result<RehearsalPass, String> {
        let first = self.rehearse_way(None)?;
        // Without commands or scripts of the user, the first way is enough.
        if !self.has_own_lines {
            if !first.unreached.is_empty() && self.violations.is_empty() {
                let note = format!(
                    "later steps were checked only against the safety rules, because the rehearsal stopped{}",
                    described(&first.reason)
                );
                self.notes.push(note);
            }
            return Ok(first);
        }

        // Try the other sides of the `when` blocks, until a law is broken. After too many passes, only note them as not judged.
        let choices = branches::choices(&first.plan);
        if choices.omits_pairs {
            self.notes.push(
                "the rehearsal tries each `when` branch, but there are too many to combine them".to_string(),
            );
        }
        if choices.all.is_empty() {
            self.note_unreached(&first);
        }
        for choice in choices.all.iter().filter(|choice| !has_taken(&first, choice)) {
            if !self.violations.is_empty() {
                break;
            }
            if self.passes >= MAX_PASSES {
                let taken = choice.iter().filter(|(_, runs)| **runs).map(|(scope, _)| *scope);
                self.note_branches(&first.plan, &taken.collect::<Vec<_>>());
                continue;
            }

            let pass = self.rehearse_way(Some(choice))?;
            self.note_unreached(&pass);
        }

        self.note_branches(&first.plan, &choices.missed);
        Ok(first)
    }

    /// Rehearses a run, and then its rollback. Returns the run.
    fn rehearse_way(&mut self, choice: Option<&BranchChoice>) -> Result<RehearsalPass, String> {
        let mut pass = self.run_to_end(PassKind { choice, rolls_back: false })?;
        if self.is_for_real_cluster {
            pass.hide_simulated_addresses();
        }

        self.commands.add(self.real, &pass);
        self.unknown_programs.extend(pass.unknown_programs.iter().cloned());
        self.leftovers.extend(pass.leftovers.iter().cloned());
        let why = "a command failed in the rehearsal, so the commands after it did not run";
        self.note_unjudged(&pass.plan, &pass.cut_short, why);
        let why = "it may shut down its node without a drain, in a loop, function or condition that the rehearsal cannot evaluate";
        self.note_unjudged(&pass.plan, &pass.hidden_shutdowns, why);

        // The laws judge the undos of kup's own verbs in the plan already.
        let is_custom = |id: StepId| self.real.step(id).changes() && self.real.needs_replay(id);
        if (self.has_own_lines || self.real.ids().any(is_custom))
            && pass.unreached.is_empty()
            && self.violations.is_empty()
        {
            let mut rollback = self.run_to_end(PassKind { choice, rolls_back: true })?;
            let actions = library::actions();
            rollback.unreached.retain(|id| has_own_undo(rollback.plan.step(*id), &actions));
            let why = "the rollback rehearsal stopped before the end of its `undo` block";
            self.note_unjudged(&rollback.plan, &rollback.unreached, why);
        }
        Ok(pass)
    }

    /// Repeats a run with more and more assumptions, until it ends, breaks a law, or no assumption helps.
    fn run_to_end(&mut self, pass_kind: PassKind<'_>) -> Result<RehearsalPass, String> {
        loop {
            let pass = RehearsalPass::run(&self.model, self.program, &self.assumptions, pass_kind)?;
            self.passes += 1;

            for violation in &pass.violations {
                let step = self.in_real_plan(pass.plan.step(violation.step));
                self.violations.push(Violation { step, ..violation.clone() });
            }

            if let Some(FirstStop::Step(id, failure, _)) = &pass.stop
                && !pass.is_finished
                && !pass_kind.rolls_back
                && pass_kind.choice.is_none()
            {
                self.stops.push((self.in_real_plan(pass.plan.step(*id)), failure.clone()));
            }

            // The laws judge kup's own verbs better than a model that lacks the effect of one of them.
            let lacks_effect =
                matches!(pass.stop, Some(FirstStop::Step(id, ..)) if pass.plan.step(id).changes());
            // The model lacks the user's objects, which must not keep the rollback from being rehearsed.
            let is_custom = matches!(pass.stop, Some(FirstStop::Step(id, ..)) if pass.plan.needs_replay(id));
            let is_useful = self.has_own_lines || is_custom || !(lacks_effect || pass.unreached.is_empty());
            let may_repeat = is_useful && self.violations.is_empty() && self.passes < MAX_PASSES;
            if pass.is_finished || !may_repeat || !self.assume_more(&pass, pass_kind) {
                return Ok(pass);
            }
        }
    }

    /// Adds an assumption against the stop of a run. Returns false if there is no new one.
    fn assume_more(&mut self, pass: &RehearsalPass, pass_kind: PassKind<'_>) -> bool {
        let assumptions = &mut self.assumptions;
        match &pass.stop {
            Some(FirstStop::Step(id, failure, damage)) => {
                let step = pass.plan.step(*id);
                let text = || {
                    if pass_kind.rolls_back {
                        return format!(
                            "`{}` succeeds, although it fails in the simulated rollback: {}",
                            step.text, failure.message
                        );
                    }
                    format!(
                        "`{}` succeeds, although it fails in the simulation{}",
                        step.text,
                        described(&pass.reason)
                    )
                };
                self.failures.entry(step.span).or_insert_with(text);
                assumptions.add_step(step, failure, *damage)
            }
            Some(FirstStop::Undo(id)) => assumptions.add_undo(pass.plan.step(*id)),
            Some(FirstStop::Hook(event)) => assumptions.add_hook(event),
            // The model cannot judge these laws, or their pause would have been a violation.
            Some(FirstStop::Law(Law::Budget, id, _)) => {
                assumptions.add_law(Law::Budget, Some(pass.plan.step(*id).span))
            }
            Some(FirstStop::Law(law, ..)) => assumptions.add_law(*law, None),
            // Nothing has failed, so only the questions about the order of lanes can have held the run.
            None => !pass_kind.rolls_back && assumptions.add_order(&pass.plan),
        }
    }

    fn note_unreached(&mut self, pass: &RehearsalPass) {
        self.note_unjudged(
            &pass.plan,
            &pass.unreached,
            &format!("the rehearsal stopped{}", described(&pass.reason)),
        );
    }

    /// Notes the changes in branches that no run has taken.
    fn note_branches(&mut self, plan: &Plan, branches: &[ScopeId]) {
        let is_inside = |step: &Step| plan.whens(step.scope).any(|(scope, _)| branches.contains(&scope));
        let steps = plan.ids().filter(|id| changes_cluster(plan.step(*id)) && is_inside(plan.step(*id)));
        self.note_unjudged(
            plan,
            &steps.collect::<Vec<StepId>>(),
            "the playbook has too many conditions to try them all",
        );
    }

    /// Notes steps of the plan for the model as not judged.
    fn note_unjudged(&mut self, plan: &Plan, steps: &[StepId], why: &str) {
        for step in steps.iter().map(|id| plan.step(*id)) {
            if !self.unjudged.contains_key(&step.span) {
                self.unjudged.insert(step.span, (self.in_real_plan(step), why.to_string()));
            }
        }
    }

    /// Returns the step of the real plan that a step of the model stands for.
    fn in_real_plan(&self, step: &Step) -> StepId {
        let find = |is_same: &dyn Fn(&Step) -> bool| self.real.ids().find(|id| is_same(self.real.step(*id)));
        find(&|real| real.key == step.key)
            .or_else(|| find(&|real| real.span == step.span))
            .unwrap_or(StepId(0))
    }

    fn into_results(self) -> Rehearsed {
        let mut rehearsed = Rehearsed { notes: self.notes, by_step: self.commands, ..Rehearsed::default() };
        if self.has_own_lines && !self.unknown_programs.is_empty() {
            let names = shortened(self.unknown_programs, SHOWN).join(", ");
            rehearsed.notes.push(format!("the rehearsal cannot simulate these commands: {names}"));
        }

        let assumed = self.failures.into_values().map(|text| format!("the rehearsal assumes that {text}"));
        rehearsed.notes.extend(shortened(assumed, SHOWN));

        if self.violations.is_empty() {
            let leftovers =
                self.leftovers.into_iter().map(|text| format!("at the end of the rehearsal: {text}"));
            rehearsed.warnings = leftovers.collect();
            rehearsed.unjudged = self.unjudged.into_values().collect();
            rehearsed.failures = self.stops;
        }
        Rehearsed { violations: self.violations, ..rehearsed }
    }
}

/// Returns whether a run has reached its end, and has taken the same branches as a choice.
fn has_taken(pass: &RehearsalPass, choice: &BranchChoice) -> bool {
    pass.is_finished && pass.decided.iter().all(|(scope, runs)| choice.get(scope).is_none_or(|is| is == runs))
}

/// Returns the end of a sentence with the place and the cause of a stop.
fn described(StopReason { text, node, .. }: &StopReason) -> String {
    if node.is_empty() { format!(": {text}") } else { format!(" on {node}: {text}") }
}
