//! Runs a plan with the real scheduler on a cluster that only remembers which work is done. A run takes a few milliseconds.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::Arc;

use dsl::program::{Effect, VerbKind};
use dsl::value::{Type, Value};
use engine::check::Check;
use engine::event::{Event, Outcome};
use engine::plan::{self, ExpectedWork, Gate, Plan, ScopeId, Step, StepId, service};
use engine::problem::Failure;
use engine::scheduler::{Input, Operation, Scheduler};
use sim::random::Random;

use super::generator::pick;

/// The state of a cluster.
#[derive(Default)]
pub(super) struct Cluster {
    /// The nodes that needed no upgrade from the start.
    pub(super) upgraded: HashSet<String>,
    /// The nodes whose operating system has updates.
    pub(super) with_updates: HashSet<String>,
    /// The key of a step that fails once.
    pub(super) fails: Option<String>,
    /// The records of unfinished `after` blocks.
    pub(super) records: BTreeSet<String>,
    /// The nodes that have waited although their window was open, and no other node was out of service.
    pub(super) held_back: BTreeSet<String>,
    /// The keys of the changes that are done.
    done: HashSet<String>,
    drained: HashSet<String>,
}

fn record_of(step: &Step) -> String {
    format!("{} {}", step.args["attachment"], step.args["subject"])
}

fn start() -> Input {
    Input::StartRun { by: "ann".into(), why: String::new() }
}

impl Cluster {
    fn has_work(&self, plan: &Plan, id: StepId) -> bool {
        let step = plan.step(id);
        if step.kind == VerbKind::AttachmentBegin || step.kind == VerbKind::AttachmentEnd {
            return self.records.contains(&record_of(step)) == (step.kind == VerbKind::AttachmentEnd);
        }
        if let Some(node) = service::kept_out(step) {
            return !self.drained.contains(node);
        }
        if let Some(node) = service::returned(step) {
            return self.drained.contains(node);
        }
        if plan.is_attached(id) || step.effect == Effect::Reads {
            return !step.preflight;
        }

        // The upgrade of the control plane gives work to each worker.
        let follows_a_change = matches!(step.work, ExpectedWork::Change { .. }) && !step.maybe;
        // A restart follows each change of its node in the same run, also an attached command.
        if follows_a_change && step.kind == VerbKind::Restart {
            return true;
        }
        let is_upgraded = step.node.as_ref().is_some_and(|node| self.upgraded.contains(node));
        !self.done.contains(&step.key) && (follows_a_change || !is_upgraded)
    }

    fn probe(&self, plan: &Plan, id: StepId) -> Check {
        if !self.has_work(plan, id) {
            return Check::Done("".into());
        }
        Check::Needs { current: String::new(), desired: String::new(), undo_state: Value::None }
    }

    /// Finds out which steps of a new plan have work.
    pub(super) fn expect_work(&self, mut plan: Plan) -> Arc<Plan> {
        let mut probes = HashMap::new();
        for (id, step) in plan.ids().zip(&plan.steps) {
            if step.later.is_empty() && (step.can_change() || step.preflight) {
                probes.insert(id, Ok(self.probe(&plan, id)));
            }
        }
        plan::expect_work(&mut plan, &probes);
        Arc::new(plan)
    }

    /// Does the work of a step, and returns its result.
    fn perform(&mut self, step: &Step) -> Value {
        if step.kind == VerbKind::AttachmentBegin {
            self.records.insert(record_of(step));
        } else if step.kind == VerbKind::AttachmentEnd {
            self.records.remove(&record_of(step));
        } else if let Some(node) = service::kept_out(step) {
            self.drained.insert(node.to_string());
        } else if let Some(node) = service::returned(step) {
            self.drained.remove(node);
        }
        self.done.insert(step.key.clone());

        let Some(Type::Record(fields)) = &step.gives else { return Value::None };
        let has_updates = step.node.as_ref().is_some_and(|node| self.with_updates.contains(node));
        let value = |ty: &Type| match ty {
            Type::Bool => Value::Bool(has_updates),
            Type::Number => Value::Number(0),
            _ => Value::List(Vec::new()),
        };
        Value::Record(fields.iter().map(|(name, ty)| (name.clone(), value(ty))).collect())
    }

    fn answer(&mut self, plan: &Plan, operation: Operation) -> Option<Input> {
        Some(match operation {
            Operation::Probe(step, attempt) => Input::Probed(step, attempt, self.probe(plan, step)),
            Operation::Start { step, attempt, .. } | Operation::Follow { step, attempt, .. } => {
                match self.fails.take_if(|key| *key == plan.step(step).key) {
                    Some(_) => Input::Failed(step, attempt, Failure::last("broken")),
                    None => Input::Done(step, attempt, self.perform(plan.step(step)).into()),
                }
            }
            Operation::Undo { step, attempt, .. } => Input::Undone(step, attempt, Ok(())),
            Operation::DrainAgain { step, attempt, .. } => Input::DrainedAgain(step, attempt),
            Operation::ReadCluster | Operation::AskServers => Input::ClusterRead(None),
            Operation::Cancel(..) | Operation::Clean { .. } => return None,
            other => panic!("the shipped upgrades do not need {other:?}"),
        })
    }

    /// Starts or resumes a run in a new process, with the decision of a user. `events` is its journal.
    pub(super) fn run(
        &mut self,
        plan: &Arc<Plan>,
        events: &mut Vec<Event>,
        decision: Option<Input>,
        random: &mut Random,
    ) -> Option<Outcome> {
        let mut scheduler = Scheduler::replay(plan.clone(), 7, events.iter().map(|event| (0, event.clone())));
        scheduler.set_attended();
        let windows: BTreeSet<&str> = plan.windows.values().map(String::as_str).collect();
        let mut open = "";
        let mut inputs: VecDeque<Input> = decision.into_iter().chain([start()]).collect();
        let mut now = 0;

        for _ in 0..100 * plan.steps.len() {
            if inputs.is_empty() {
                if let Some(time) = scheduler.poll_timeout() {
                    now = time;
                    inputs.push_back(Input::Tick);
                } else if scheduler.awaits_a_window() {
                    self.note_held_lanes(&scheduler, open);
                    let until = random.suffix();
                    let tell = |window: &str, open| Input::Window {
                        window: window.into(),
                        open,
                        until: until.clone(),
                    };
                    inputs.push_back(tell(open, false));
                    open = pick(random, &Vec::from_iter(windows.iter().copied()));
                    inputs.push_back(tell(open, true));
                }
            }
            scheduler.handle(now, inputs.pop_front()?);

            while let Some(event) = scheduler.poll_event() {
                events.push(event.clone());
                if let Event::RunFinished { outcome } = event {
                    return Some(outcome);
                }
                if let Event::ApprovalAsked { gate, .. } = event {
                    let (by, when, why) = ("ann".to_string(), String::new(), String::new());
                    inputs.push_back(Input::Approval { gate, yes: true, by, when, why });
                }
            }
            while let Some(operation) = scheduler.poll_operation() {
                inputs.extend(self.answer(plan, operation));
            }
        }
        None
    }

    /// Notes the workers that could start while the run only waits for the window of another one. GPUs come last in any case.
    fn note_held_lanes(&mut self, scheduler: &Scheduler, open: &str) {
        let plan = scheduler.plan();
        let state = scheduler.state();
        for gate in state.awaited_windows.keys() {
            let Gate::Scope(waiting) = gate else { continue };
            let Some(each) = plan.each_of(*waiting).and_then(|each| plan.lanes(each)) else { continue };
            let is_busy = |lane: &ScopeId| state.scope(*lane).opened && !state.scope(*lane).closed;
            if each.lanes.iter().any(is_busy) {
                continue;
            }

            for lane in each.lanes.iter().filter(|lane| !state.scope(**lane).opened) {
                let Some(node) = plan.node_of(*lane) else { continue };
                let may_start = plan.window_at(Gate::Scope(*lane)).is_none_or(|window| window == open);
                if may_start && !node.starts_with("gpu") {
                    self.held_back.insert(node.to_string());
                }
            }
        }
    }
}
