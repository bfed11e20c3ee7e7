//! Tests of the scheduler with a simulated driver. The tests define the plans, the answers and the time.

mod approvals;
mod canaries;
mod checks;
mod cleanup;
mod deadlocks;
mod failures;
mod hooks;
mod laws;
mod node_rollback;
mod operator;
mod random_plan;
mod random_runs;
mod restarts;
mod retries;
mod rules;
mod servers;
mod stops;
mod turns;
mod undo_again;
mod windows;

use std::collections::VecDeque;
use std::sync::Arc;

use dsl::program::{Effect, Expr, ExprKind, OnFailure, Retry};
use dsl::span::{FileId, Span};
use dsl::value::{Type, Value};
use indexmap::IndexMap;
use petgraph::stable_graph::{NodeIndex, StableDiGraph};

use super::{Input, Operation, Scheduler};
use crate::check::Check;
use crate::event::Event;
use crate::plan::{
    Branch, ExpectedWork, Lanes, OrderQuestion, Plan, Scope, ScopeId, ScopeKind, Step, StepId, Undo,
    UndoStep, Vertex,
};
use crate::problem::Failure;

/// An element of a test plan.
#[derive(Clone, Debug)]
pub(super) enum Element {
    /// A step with this name, and a function that changes its defaults.
    Step(&'static str, fn(&mut Step)),
    /// The lanes of an `each` by name, with their batch sizes, canaries and soak time.
    Each(Vec<(String, Vec<Element>)>, Vec<usize>, usize, u64),
    /// Elements without an order.
    Parallel(Vec<Element>),
    /// One branch of a `when` whose condition is the result of the previous step.
    When(bool, Vec<Element>),
}

pub(super) fn step(name: &'static str) -> Element {
    Element::Step(name, |_| {})
}

struct Builder {
    plan: Plan,
}

impl Builder {
    fn scope(&mut self, kind: ScopeKind, key: String, parent: Option<ScopeId>) -> ScopeId {
        let id = ScopeId(self.plan.scopes.len() as u32);
        let open = self.plan.graph.add_node(Vertex::Open(id));
        let close = self.plan.graph.add_node(Vertex::Close(id));
        self.plan.scopes.push(Scope { kind, key, parent, open, close });
        id
    }

    fn fill(&mut self, scope: ScopeId, elements: &[Element], in_order: bool) {
        let (open, close) = (self.plan.scope(scope).open, self.plan.scope(scope).close);
        let mut last = open;
        let mut before = None;
        for element in elements {
            let (first, end) = match element {
                Element::When(is, elements) => self.when(scope, *is, before.filter(|_| in_order), elements),
                element => self.element(scope, element),
            };
            if let Element::Step(..) = element {
                before = self.plan.ids().last();
            }
            self.plan.graph.add_edge(if in_order { last } else { open }, first, ());
            if in_order {
                last = end;
            } else {
                self.plan.graph.add_edge(end, close, ());
            }
        }
        if in_order || elements.is_empty() {
            self.plan.graph.add_edge(last, close, ());
        }
    }

    /// Adds a branch whose condition is the result of a step. Without a step, the condition is already known.
    fn when(
        &mut self,
        scope: ScopeId,
        is: bool,
        waits: Option<StepId>,
        elements: &[Element],
    ) -> (NodeIndex, NodeIndex) {
        let kind = match waits {
            Some(step) => {
                self.plan.steps[step.0 as usize].gives = Some(Type::Bool);
                ExprKind::Result(step.0, "r".into())
            }
            None => ExprKind::Literal(Value::Bool(true)),
        };
        let cond = Expr { kind, ty: Type::Bool, span: Span { file: FileId(0), start: 0, end: 0 } };
        let key = self.plan.scope(scope).key.clone();
        let key = if key.is_empty() { "when".to_string() } else { format!("{key}/when") };
        let side =
            self.scope(ScopeKind::When(Box::new(Branch { cond, text: "r".into(), is })), key, Some(scope));
        self.fill(side, elements, true);
        (self.plan.scope(side).open, self.plan.scope(side).close)
    }

    fn element(&mut self, scope: ScopeId, element: &Element) -> (NodeIndex, NodeIndex) {
        let base = self.plan.scope(scope).key.clone();
        let under = |name: &str| if base.is_empty() { name.to_string() } else { format!("{base}/{name}") };
        match element {
            Element::Step(name, change) => {
                let id = StepId(self.plan.steps.len() as u32);
                let vertex = self.plan.graph.add_node(Vertex::Step(id));
                let mut step = blank(under(name), scope, vertex);
                change(&mut step);
                self.plan.steps.push(step);
                (vertex, vertex)
            }
            Element::Each(lanes, batches, canary, soak) => {
                let batches = batches.clone();
                let questions = vec![];
                let none = Lanes {
                    lanes: vec![],
                    batches,
                    canary: *canary,
                    soak: *soak,
                    questions,
                    pools: Default::default(),
                };
                let each = self.scope(ScopeKind::Each(none), base.clone(), Some(scope));
                let mut ids = Vec::new();
                let (open, close) = (self.plan.scope(each).open, self.plan.scope(each).close);
                for (name, elements) in lanes {
                    let kind = ScopeKind::Lane { of: name.clone(), is_node: true };
                    let lane = self.scope(kind, under(name), Some(each));
                    self.plan.graph.add_edge(open, self.plan.scope(lane).open, ());
                    self.fill(lane, elements, true);
                    self.plan.graph.add_edge(self.plan.scope(lane).close, close, ());
                    ids.push(lane);
                }
                if ids.is_empty() {
                    self.plan.graph.add_edge(open, close, ());
                }
                if let ScopeKind::Each(lanes) = &mut self.plan.scopes[each.0 as usize].kind {
                    lanes.lanes = ids;
                }
                (open, close)
            }
            Element::Parallel(elements) => {
                let free = self.scope(ScopeKind::Parallel, base.clone(), Some(scope));
                self.fill(free, elements, false);
                (self.plan.scope(free).open, self.plan.scope(free).close)
            }
            Element::When(..) => unreachable!("it is filled in by its sequence"),
        }
    }
}

/// Lets the run find out the order of some lanes.
pub(super) fn ask_about_lanes(plan: &mut Plan, mut about: impl FnMut(&Lanes) -> bool) {
    let kind = ExprKind::Literal(Value::Bool(true));
    let span = Span { file: FileId(0), start: 0, end: 0 };
    let answer = Expr { kind, ty: Type::Bool, span };
    let question = OrderQuestion { task: "leads".into(), steps: vec![], parsed_as: vec![], answer };
    for scope in &mut plan.scopes {
        if let ScopeKind::Each(lanes) = &mut scope.kind
            && about(lanes)
        {
            lanes.questions = vec![question.clone(); lanes.lanes.len()];
        }
    }
}

fn blank(key: String, scope: ScopeId, vertex: NodeIndex) -> Step {
    Step {
        kind: Default::default(),
        key,
        action: "work".into(),
        traits: Arc::default(),
        text: "work".into(),
        node: None,
        args: Arc::default(),
        later: IndexMap::new(),
        gives: None,
        effect: Effect::ChangesNode,
        long: false,
        timeout: 60_000,
        retry: Retry { times: 0, min: 100, max: 1_000 },
        own_retry: false,
        script_gate: None,
        undo_after: Vec::new(),
        undo: Undo::Itself,
        needs: vec![],
        ensures: vec![],
        follows: vec![],
        ends: vec![],
        prepares: false,
        preflight: false,
        work: ExpectedWork::Runs,
        maybe: false,
        scope,
        vertex,
        allow: vec![],
        span: Span { file: FileId(0), start: 0, end: 0 },
    }
}

/// Returns a step of an `undo` block or of a hook.
pub(super) fn undo_step() -> UndoStep {
    UndoStep {
        action: "work".into(),
        traits: Arc::default(),
        text: "work".into(),
        args: Arc::default(),
        later: IndexMap::new(),
        node: None,
        long: false,
        timeout: 1_000,
        retry: Retry { times: 0, min: 1, max: 1 },
        claims: None,
    }
}

/// Creates a plan with one sequence of elements.
pub(super) fn plan(on_failure: OnFailure, elements: &[Element]) -> Arc<Plan> {
    let mut builder = Builder {
        plan: Plan {
            brackets: Vec::new(),
            readings: Default::default(),
            stage_handlers: Vec::new(),
            parsed_results: Default::default(),
            has_sample_results: false,
            implies_first_workers: false,
            spare: Vec::new(),
            triggers: Vec::new(),
            handlers: Default::default(),
            repeated_waits: Default::default(),
            retried_scripts: Default::default(),
            script_places: Default::default(),
            room: None,
            refusing_drains: Default::default(),
            around_finished_lanes: Default::default(),
            wrapped_lanes: Vec::new(),
            eaches_with_batch_setting: Vec::new(),
            reads_host_facts: false,
            workloads: Default::default(),
            takes: Default::default(),
            attachments: Vec::new(),
            attached: Vec::new(),
            idle_lines: Vec::new(),
            results_for_attachments: Default::default(),
            title: "made by hand".into(),
            params: IndexMap::new(),
            origins: IndexMap::new(),
            steps: vec![],
            scopes: vec![],
            graph: StableDiGraph::new(),
            on_failure,
            windows: Default::default(),
            approvals: Default::default(),
            scripts: IndexMap::new(),
            hosts: vec![],
            files: Default::default(),
            hooks: vec![],
            accepted: vec![],
            holds: vec![],
            task_claims: Default::default(),
            without_window: Default::default(),
            shortened: Default::default(),
            unmatched: vec![],
            notes: vec![],
            fails_now: Default::default(),
            index: Default::default(),
        },
    };
    let root = builder.scope(ScopeKind::Playbook, String::new(), None);
    builder.fill(root, elements, true);
    Arc::new(builder.plan)
}

/// Drives a scheduler step by step, and records what happens.
pub(super) struct TestDriver {
    pub(super) scheduler: Scheduler,
    pub(super) now: u64,
    pub(super) journal: Vec<(u64, Event)>,
    pub(super) operations: VecDeque<Operation>,
}

impl TestDriver {
    pub(super) fn new(plan: &Arc<Plan>) -> TestDriver {
        TestDriver {
            scheduler: Scheduler::new(plan.clone(), 7),
            now: 0,
            journal: vec![],
            operations: VecDeque::new(),
        }
    }

    pub(super) fn started(plan: &Arc<Plan>) -> TestDriver {
        let mut driver = TestDriver::new(plan);
        driver.put(Input::StartRun { by: "ana".into(), why: String::new() });
        driver
    }

    /// Replays the journal in a new scheduler, as after a crash.
    pub(super) fn restarted(&self) -> TestDriver {
        let scheduler = Scheduler::replay(self.scheduler.plan().clone(), 7, self.journal.iter().cloned());
        assert_eq!(scheduler.state(), self.scheduler.state());
        assert_eq!(scheduler.poll_timeout(), None);
        TestDriver { scheduler, now: self.now, journal: self.journal.clone(), operations: VecDeque::new() }
    }

    pub(super) fn put(&mut self, input: Input) {
        self.scheduler.handle(self.now, input);
        while let Some(event) = self.scheduler.poll_event() {
            self.journal.push((self.now, event));
        }
        while let Some(operation) = self.scheduler.poll_operation() {
            self.operations.push_back(operation);
        }
    }

    /// Advances the time to the next deadline. Reports about slow steps are skipped.
    pub(super) fn tick(&mut self) {
        loop {
            self.now = self.scheduler.poll_timeout().expect("a deadline");
            self.put(Input::Tick);
            if !matches!(self.last(), Event::StepSlow { .. }) {
                break;
            }
        }
    }

    pub(super) fn id(&self, key: &str) -> StepId {
        let plan = self.scheduler.plan();
        plan.ids().find(|id| plan.step(*id).key == key).unwrap_or_else(|| panic!("no step `{key}`"))
    }

    /// Answers the first operation of a step.
    pub(super) fn answer(&mut self, key: &str, answer: impl FnOnce(StepId, u32) -> Input) {
        let id = self.id(key);
        let about = |operation: &Operation| match operation {
            Operation::Probe(step, attempt) | Operation::Cancel(step, attempt) => (*step, *attempt),
            Operation::Start { step, attempt, .. }
            | Operation::Follow { step, attempt, .. }
            | Operation::DrainAgain { step, attempt, .. }
            | Operation::Undo { step, attempt, .. } => (*step, *attempt),
            Operation::Hook { .. }
            | Operation::Clean { .. }
            | Operation::ReadCluster
            | Operation::AskServers
            | Operation::ChooseLane(_)
            | Operation::CompareCluster(_)
            | Operation::Soak(_)
            | Operation::AskAboutLane(_) => (StepId(u32::MAX), 0),
        };
        let at = self.operations.iter().position(|e| about(e).0 == id);
        let at = at.unwrap_or_else(|| panic!("`{key}` is not asked for; asked: {:?}", self.asked()));
        let (step, attempt) = about(&self.operations.remove(at).expect("it was found"));
        self.put(answer(step, attempt));
    }

    /// Lets the step find work and start it.
    pub(super) fn start(&mut self, key: &str) {
        self.answer(key, |s, a| Input::Probed(s, a, needs()));
    }

    /// Lets the step find its work done.
    pub(super) fn confirm(&mut self, key: &str) {
        self.answer(key, |s, a| Input::Probed(s, a, Check::Done("it is there".into())));
    }

    /// Lets the step find work and complete it.
    pub(super) fn ok(&mut self, key: &str) {
        self.start(key);
        self.answer(key, |s, a| Input::Done(s, a, Value::None.into()));
    }

    /// Lets the step find work, complete it and return a result.
    pub(super) fn give(&mut self, key: &str, value: Value) {
        self.start(key);
        self.answer(key, |s, a| Input::Done(s, a, value.into()));
    }

    /// Lets the step find work and fail.
    pub(super) fn fail(&mut self, key: &str, failure: Failure) {
        self.start(key);
        self.answer(key, |s, a| Input::Failed(s, a, failure));
    }

    /// Lets the undo of a step succeed.
    pub(super) fn back(&mut self, key: &str) {
        self.answer(key, |s, a| Input::Undone(s, a, Ok(())));
    }

    /// Returns the operations that have no answer yet, for example `probe a`.
    pub(super) fn asked(&self) -> Vec<String> {
        let key = |id: &StepId| self.scheduler.plan().step(*id).key.clone();
        let say = |operation: &Operation| match operation {
            Operation::Probe(s, a) => format!("probe {} {a}", key(s)),
            Operation::Start { step, attempt, .. } => format!("start {} {attempt}", key(step)),
            Operation::Follow { step, attempt, .. } => format!("follow {} {attempt}", key(step)),
            Operation::DrainAgain { step, attempt, drain } => {
                format!("{} again for {} {attempt}", key(drain), key(step))
            }
            Operation::Undo { step, attempt, .. } => format!("undo {} {attempt}", key(step)),
            Operation::Cancel(s, a) => format!("cancel {} {a}", key(s)),
            Operation::Clean { step, attempt, undo } => format!("clean {} {attempt} {undo}", key(step)),
            Operation::ReadCluster => "read cluster".to_string(),
            Operation::AskServers => "ask servers".to_string(),
            Operation::CompareCluster(_) | Operation::Soak(_) => {
                unreachable!("these runs have no checkpoints")
            }
            Operation::ChooseLane(lanes) => {
                let keys: Vec<&str> =
                    lanes.iter().map(|lane| self.scheduler.plan().scope(*lane).key.as_str()).collect();
                format!("choose from {}", keys.join(", "))
            }
            Operation::AskAboutLane(lane) => format!("ask {}", self.scheduler.plan().scope(*lane).key),
            Operation::Hook { fired, .. } => {
                format!("hook {} {}", fired.number, self.scheduler.plan().hooks[fired.hook as usize].text)
            }
        };
        self.operations.iter().map(say).collect()
    }

    /// Returns the last event.
    pub(super) fn last(&self) -> &Event {
        &self.journal.last().expect("something happened").1
    }

    /// Returns the reason for the last pause of the run.
    pub(super) fn paused(&self) -> &str {
        let text = self.journal.iter().rev().find_map(|(_, e)| match e {
            Event::RunPaused { reason: text } => Some(text.as_str()),
            _ => None,
        });
        text.expect("the run has paused")
    }
}

pub(super) fn needs() -> Check {
    Check::Needs {
        current: "v1.33.4".into(),
        desired: "v1.34.2".into(),
        undo_state: Value::Text("was".into()),
    }
}
