mod disk;
mod probe;
mod secret;

use std::path::Path;
use std::sync::Mutex;

use async_trait::async_trait;
use dsl::program::{Effect as Touches, OnFailure, Retry};
use dsl::span::{FileId, Span};
use dsl::value::Value;
use indexmap::IndexMap;
use petgraph::stable_graph::StableDiGraph;

use super::*;
use crate::action::{Action, Announcer, Check, Context, Progress};
use crate::journal::{JournalHeader, RunDir, RunStore, StoredPlan};
use crate::port::{Clock, Ports, Shell, Shells};
use crate::secret::Secrets;
use engine::inventory::Inventory;
use engine::plan::{ExpectedWork, Plan, Scope, ScopeId, ScopeKind, Step, Undo, UndoStep, Vertex};
use engine::problem::Failure;

/// Tokio's clock. When it is paused, it jumps to the next deadline.
struct Leaping(tokio::time::Instant);

#[async_trait]
impl Clock for Leaping {
    fn now(&self) -> Duration {
        self.0.elapsed()
    }
    fn wall(&self) -> Duration {
        self.0.elapsed()
    }
    async fn sleep(&self, time: Duration) {
        tokio::time::sleep(time).await;
    }
}

struct NoShells;
impl Shells for NoShells {
    fn on(&self, _: &str) -> Arc<dyn Shell> {
        Arc::new(crate::real::LocalHost)
    }
    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(crate::real::LocalHost)
    }
}

/// An action that behaves as the last part of the step's key says, and records its calls.
struct Scripted(Arc<Mutex<Vec<String>>>);

impl Scripted {
    fn note(&self, what: &str, cx: &Context) -> usize {
        let mut calls = self.0.lock().unwrap();
        calls.push(format!("{what} {}#{}", cx.key, cx.attempt));
        calls.iter().filter(|c| c.starts_with(&format!("{what} {}#", cx.key))).count()
    }
}

#[async_trait]
impl Action for Scripted {
    async fn check(&self, cx: &Context) -> Result<Check, Failure> {
        self.note("check", cx);
        let begun = format!("start {}#", cx.key);
        match cx.key.as_str() {
            "asks" => {
                tokio::time::sleep(Duration::from_secs(1)).await;
                self.note("answer", cx);
                Ok(Check::Needs { current: "a".into(), desired: "b".into(), undo_state: Value::Number(7) })
            }
            key if key.starts_with("once")
                && self.0.lock().unwrap().iter().any(|c| c.starts_with(&begun)) =>
            {
                Ok(Check::Done("it was begun".into()))
            }
            "done" => Ok(Check::Done("it is there".into())),
            "silent" => std::future::pending().await,
            "empty/drain" => Ok(Check::Done("no pods".into())),
            "cut/drain" => Err(Failure::busy("no API")),
            _ => Ok(Check::Needs { current: "a".into(), desired: "b".into(), undo_state: Value::Number(7) }),
        }
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress, Failure> {
        self.note("start", cx);
        assert_eq!(before, &Value::Number(7));
        match cx.key.as_str() {
            "bug" => panic!("index out of bounds"),
            "final" => Err(Failure::last("no")),
            "long" => Ok(Progress::Pending {
                handle: Value::Text("unit".into()),
                reason: "apt".into(),
                again: Duration::from_secs(5),
            }),
            _ => Ok(Progress::Done(Value::None)),
        }
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress, Failure> {
        assert_eq!(handle, &Value::Text("unit".into()));
        let n = self.note("poll", cx);
        if n > 4 {
            return Ok(Progress::Done(Value::Number(n as i64)));
        }
        let reason = if n < 3 { "apt" } else { "kubelet" };
        Ok(Progress::Pending {
            handle: handle.clone(),
            reason: reason.into(),
            again: Duration::from_secs(60),
        })
    }

    async fn undo(&self, cx: &Context, _before: &Value) -> Result<(), Failure> {
        self.note("undo", cx);
        Ok(())
    }

    async fn clean(&self, cx: &Context) {
        if cx.key == "detached/stuck" {
            std::future::pending().await
        }
        tokio::time::sleep(Duration::from_secs(5)).await;
        self.note("clean", cx);
    }
}

/// Creates a plan with these steps, in sequence or in parallel.
#[expect(clippy::too_many_lines, reason = "it has each field of a plan")]
fn plan(keys: &[&str], in_order: bool, on_failure: OnFailure) -> Plan {
    let mut graph = StableDiGraph::new();
    let open = graph.add_node(Vertex::Open(ScopeId(0)));
    let close = graph.add_node(Vertex::Close(ScopeId(0)));
    let mut last = open;
    let mut steps = Vec::new();
    for (id, key) in (0..).map(StepId).zip(keys) {
        let vertex = graph.add_node(Vertex::Step(id));
        graph.add_edge(if in_order { last } else { open }, vertex, ());
        graph.add_edge(vertex, close, ());
        last = vertex;
        let retry = Retry { times: 1, min: 1000, max: 1000 };
        let undo = UndoStep {
            action: "work".into(),
            traits: Arc::default(),
            text: "back".into(),
            args: Arc::default(),
            later: IndexMap::new(),
            node: None,
            long: false,
            timeout: 60_000,
            retry,
            claims: None,
        };
        steps.push(Step {
            kind: Default::default(),
            key: key.to_string(),
            action: if *key == "foreign" { "other" } else { "work" }.into(),
            traits: Arc::default(),
            text: "work".into(),
            node: None,
            args: Arc::default(),
            later: IndexMap::new(),
            gives: None,
            effect: Touches::ChangesNode,
            long: key.starts_with("detached"),
            timeout: 600_000,
            retry,
            own_retry: false,
            script_gate: None,
            undo_after: Vec::new(),
            undo: if *key == "steps" { Undo::Steps(vec![undo.clone(), undo]) } else { Undo::Itself },
            needs: vec![],
            ensures: vec![],
            follows: vec![],
            ends: vec![],
            prepares: false,
            preflight: false,
            work: ExpectedWork::Runs,
            maybe: false,
            scope: ScopeId(0),
            vertex,
            allow: vec![],
            span: Span { file: FileId(0), start: 0, end: 0 },
        });
    }
    if keys.is_empty() {
        graph.add_edge(open, close, ());
    }
    let scope = Scope { kind: ScopeKind::Playbook, key: String::new(), parent: None, open, close };
    let params = IndexMap::new();
    let origins = IndexMap::new();
    Plan {
        brackets: Vec::new(),
        readings: Default::default(),
        stage_handlers: Vec::new(),
        parsed_results: Default::default(),
        has_sample_results: false,
        implies_first_workers: false,
        workloads: Default::default(),
        attachments: Vec::new(),
        attached: Vec::new(),
        idle_lines: Vec::new(),
        results_for_attachments: Default::default(),
        takes: Default::default(),
        title: "t".into(),
        params,
        origins,
        steps,
        scopes: vec![scope],
        graph,
        on_failure,
        windows: Default::default(),
        approvals: Default::default(),
        scripts: IndexMap::new(),
        hosts: vec![],
        files: Default::default(),
        hooks: vec![],
        accepted: vec![],
        holds: vec![],
        without_window: Default::default(),
        task_claims: Default::default(),
        shortened: Default::default(),
        unmatched: vec![],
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
        notes: vec![],
        fails_now: Default::default(),
        index: Default::default(),
    }
}

fn session(clock: Arc<dyn Clock>) -> Session {
    Session {
        run_id: "r".into(),
        playbook_dir: "/".into(),
        ports: Ports {
            kube: None,
            server: String::new(),
            shells: Arc::new(NoShells),
            clock,
            http: None,
            context: String::new(),
            http_mock: None,
            recent_passes: Arc::default(),
        },
        inventory: Arc::default(),
        secrets: Arc::new(Secrets::closed()),
    }
}

struct Bench {
    _root: tempfile::TempDir,
    folder: RunDir,
    stored: StoredPlan,
    calls: Arc<Mutex<Vec<String>>>,
}

impl Bench {
    fn new(keys: &[&str], in_order: bool, on_failure: OnFailure) -> Bench {
        let root = tempfile::tempdir().unwrap();
        let folder = RunStore::new(root.path()).create("r").unwrap();
        let stored = StoredPlan {
            digest: "d".into(),
            playbook_digest: String::new(),
            playbook: None,
            playbook_dir: "/".into(),
            plan: plan(keys, in_order, on_failure),
            inventory: Inventory::default(),
        };
        Bench { _root: root, folder, stored, calls: Arc::default() }
    }

    fn journal(&self) -> Journal {
        let header = JournalHeader {
            run: "r".into(),
            cluster: String::new(),
            host: "h".into(),
            user: "u".into(),
            started: "2026-11-21T12:03:05Z".into(),
            plan: "d".into(),
            seed: 1,
            ..JournalHeader::default()
        };
        self.folder.begin(&header, &self.stored.plan, false).unwrap()
    }

    async fn drive(
        &self,
        scheduler: &mut Scheduler,
        journal: &mut Journal,
        inputs: mpsc::Receiver<Input>,
    ) -> (Result<Outcome, RunError>, Vec<String>) {
        let work: Arc<dyn Action> = Arc::new(Scripted(self.calls.clone()));
        let clock = Arc::new(Leaping(tokio::time::Instant::now()));
        let keys = crate::journal::PlanKeys::new(&self.stored.plan);
        let mut told = Vec::new();
        let session = Session { inventory: Arc::new(self.stored.inventory.clone()), ..session(clock) };
        let run = Run { scheduler, journal, actions: Actions::new([("work", work)]), session };
        let path = self.folder.path().join("journal.jsonl");
        let mut sink = |at: u64, event: &Event| {
            // The sink receives only events that are on disk.
            let line = keys.in_journal(|| serde_json::to_string(event).unwrap());
            assert!(std::fs::read_to_string(Path::new(&path)).unwrap().contains(&line));
            told.push(format!("{at} {line}"));
        };
        let outcome = drive(run, inputs, &mut sink).await;
        (outcome, told)
    }

    /// Runs the plan from its start to its end.
    async fn whole(&self) -> (Outcome, Vec<String>) {
        let (people, inputs) = mpsc::channel(8);
        people.send(Input::StartRun { by: "ann".into(), why: String::new() }).await.unwrap();
        let mut scheduler = Scheduler::new(Arc::new(self.stored.plan.clone()), 1);
        let (outcome, told) = self.drive(&mut scheduler, &mut self.journal(), inputs).await;
        (outcome.unwrap(), told)
    }

    fn calls(&self) -> Vec<String> {
        self.calls.lock().unwrap().clone()
    }
}

fn pause() -> OnFailure {
    OnFailure::Pause(String::new())
}

#[tokio::test(start_paused = true)]
async fn work_is_looked_for_begun_and_followed_to_its_end() {
    let bench = Bench::new(&["done", "long", "last"], true, pause());
    let (outcome, told) = bench.whole().await;
    assert_eq!(outcome, Outcome::Done);
    let story: Vec<&str> = told.iter().filter(|l| l.contains("\"long\"")).map(String::as_str).collect();
    assert!(story[1].contains(r#""type":"work_found""#), "{story:#?}");
    assert!(story[2].contains(r#""handle":{"text":"unit"}"#), "{story:#?}");
    // There are only two different reasons, although the step was polled five times.
    assert_eq!(story.iter().filter(|l| l.contains("step_waiting")).count(), 2);
    assert!(story[5].starts_with("240000 ") && story[5].contains("step_done"), "{story:#?}");
    assert_eq!(bench.calls()[..3], ["check done#1", "check long#1", "start long#1"]);
}

/// Lets the first step drain a node, which the other ones need.
fn drained_first(bench: &mut Bench) {
    for (i, step) in bench.stored.plan.steps.iter_mut().enumerate() {
        step.node = Some("w1".into());
        let claims = if i == 0 { &mut step.ensures } else { &mut step.needs };
        claims.push("drained(w1)".into());
    }
}

#[tokio::test(start_paused = true)]
async fn an_undo_drains_the_node_again_if_its_step_needed_this() {
    let mut bench = Bench::new(&["drain", "a", "empty", "cut", "final"], true, OnFailure::Rollback);
    drained_first(&mut bench);
    assert_eq!(bench.whole().await.0, Outcome::Compensated);
    let calls = bench.calls();
    let back = calls.iter().position(|call| call == "undo cut#1").unwrap();
    let expected = [
        "undo cut#1", // without an answer of the API, because the run has kept the node drained
        "check empty/drain#1",
        "undo empty#1",
        "check a/drain#1",
        "start a/drain#1",
        "undo a#1",
        "undo drain#1",
    ];
    assert_eq!(calls[back..], expected);
}

#[tokio::test(start_paused = true)]
async fn after_an_uncordon_no_step_is_undone_without_a_drain() {
    let mut bench = Bench::new(&["drain", "cut", "uncordon", "final"], true, OnFailure::Rollback);
    drained_first(&mut bench);
    let [drain, cut, uncordon, last] = &mut bench.stored.plan.steps[..] else { panic!("four steps") };
    // While the API does not answer, kup retries for the time that both steps may take.
    drain.timeout = 1_000;
    cut.timeout = 1_000;
    uncordon.undo = Undo::Nothing;
    uncordon.needs = vec![];
    uncordon.ends = vec!["drained(w1)".into()];
    last.needs.clear();
    let (outcome, told) = bench.whole().await;
    assert_eq!(outcome, Outcome::Failed);
    assert!(!bench.calls().contains(&"undo cut#1".to_string()));
    let failed = told.iter().find(|line| line.contains("undo_failed")).unwrap();
    assert!(failed.contains("w1 must be drained first: no API"), "{failed}");
}

#[tokio::test(start_paused = true)]
async fn a_panic_is_the_failure_of_its_step() {
    let (outcome, told) = Bench::new(&["bug"], true, pause()).whole().await;
    assert_eq!(outcome, Outcome::Paused);
    assert!(told.iter().any(|l| l.contains("internal error: index out of bounds") && l.contains("final")));
}

/// An announcer that records its calls among those of the actions, and then panics.
struct Recorded(Arc<Mutex<Vec<String>>>);

#[async_trait]
impl Announcer for Recorded {
    async fn announce(&self, _: &Ports, plan: &Plan, step: StepId) {
        tokio::time::sleep(Duration::from_secs(1)).await;
        self.0.lock().unwrap().push(format!("announce {}", plan.step(step).key));
        panic!("no message");
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_with_work_starts_after_its_announcement() {
    let bench = Bench::new(&["done", "a"], true, pause());
    let (people, inputs) = mpsc::channel(8);
    people.send(Input::StartRun { by: "ann".into(), why: String::new() }).await.unwrap();
    let mut scheduler = Scheduler::new(Arc::new(bench.stored.plan.clone()), 1);
    let mut journal = bench.journal();
    let work: Arc<dyn Action> = Arc::new(Scripted(bench.calls.clone()));
    let actions = Actions::new([("work", work)]).with_announcer(Arc::new(Recorded(bench.calls.clone())));
    let session = session(Arc::new(Leaping(tokio::time::Instant::now())));
    let run = Run { scheduler: &mut scheduler, journal: &mut journal, actions, session };
    let outcome = drive(run, inputs, &mut |_: u64, _: &Event| {}).await;
    assert_eq!(outcome.unwrap(), Outcome::Done);
    assert_eq!(bench.calls(), ["check done#1", "check a#1", "announce a", "start a#1"]);
}

#[tokio::test(start_paused = true)]
async fn a_verb_that_this_kup_lacks_fails_its_step() {
    let (outcome, told) = Bench::new(&["foreign"], true, pause()).whole().await;
    assert_eq!(outcome, Outcome::Paused);
    assert!(told.iter().any(|l| l.contains("this version of kup has no verb `other`")));
}

#[tokio::test(start_paused = true)]
async fn what_was_done_is_taken_back_by_its_own_steps() {
    let bench = Bench::new(&["one", "steps", "final"], true, OnFailure::Rollback);
    let (outcome, _) = bench.whole().await;
    assert_eq!(outcome, Outcome::Compensated);
    let calls = bench.calls();
    let back = calls.iter().position(|c| c.contains("undo")).unwrap();
    assert!(calls[back..].ends_with(&[
        "check steps/undo/1#1".to_string(),
        "start steps/undo/1#1".into(),
        "check steps/undo/2#1".into(),
        "start steps/undo/2#1".into(),
        "undo one#1".into(),
    ]));
}

#[tokio::test(start_paused = true)]
async fn a_clean_up_holds_nothing_but_the_end_of_the_run_and_that_not_for_long() {
    let bench = Bench::new(&["detached/a", "b"], true, pause());
    let (_, told) = bench.whole().await;
    assert!(told.last().unwrap().starts_with("0 "), "{told:#?}");
    assert_eq!(bench.calls().last().unwrap(), "clean detached/a#1");
    let began = tokio::time::Instant::now();
    let bench = Bench::new(&["detached/stuck"], true, pause());
    assert_eq!(bench.whole().await.0, Outcome::Done);
    assert_eq!(began.elapsed(), Duration::from_secs(30));
}

#[tokio::test(start_paused = true)]
async fn a_silent_attempt_ends_at_its_timeout_and_is_dropped() {
    let bench = Bench::new(&["silent"], true, pause());
    let (outcome, told) = bench.whole().await;
    assert_eq!(outcome, Outcome::Paused);
    assert!(told.iter().any(|l| l.starts_with("600000 ") && l.contains("attempt_failed")), "{told:#?}");
    assert_eq!(bench.calls(), ["check silent#1", "check silent#2"]);
}

#[tokio::test(start_paused = true)]
async fn a_simulated_run_is_the_same_each_time() {
    let keys = ["a", "long", "done", "b", "c", "d", "e", "f", "steps"];
    let (_, first) = Bench::new(&keys, false, pause()).whole().await;
    for _ in 0..5 {
        assert_eq!(Bench::new(&keys, false, pause()).whole().await.1, first);
    }
}

#[test]
fn it_also_runs_on_many_threads() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let bench = Bench::new(&["a", "b", "c", "done"], false, pause());
    assert_eq!(runtime.block_on(bench.whole()).0, Outcome::Done);
}

#[tokio::test(start_paused = true)]
async fn a_run_that_was_killed_goes_on_from_its_journal() {
    let bench = Bench::new(&["one", "long", "last"], true, pause());
    let (people, inputs) = mpsc::channel(8);
    people.send(Input::StartRun { by: "ann".into(), why: String::new() }).await.unwrap();
    {
        let mut journal = bench.journal();
        let mut scheduler = Scheduler::new(Arc::new(bench.stored.plan.clone()), 1);
        let killed = bench.drive(&mut scheduler, &mut journal, inputs);
        assert!(tokio::time::timeout(Duration::from_secs(90), killed).await.is_err());
    }
    let (mut journal, recorded) = bench.folder.resume(&bench.stored, false).unwrap();
    let mut scheduler = Scheduler::replay(Arc::new(bench.stored.plan.clone()), 1, recorded.events);
    let (people, inputs) = mpsc::channel(8);
    people.send(Input::StartRun { by: "bob".into(), why: String::new() }).await.unwrap();
    let (outcome, told) = bench.drive(&mut scheduler, &mut journal, inputs).await;
    assert_eq!(outcome.unwrap(), Outcome::Done);
    assert!(told[0].contains("run_resumed") && told[0].contains("bob"));
    let count = |what: &str| bench.calls().iter().filter(|c| c.starts_with(what)).count();
    assert_eq!((count("start one"), count("start long"), count("start last")), (1, 1, 1));
    let all = bench.folder.read(&bench.stored).unwrap();
    assert!(all.events.windows(2).all(|w| w[0].0 <= w[1].0));
}

#[tokio::test(start_paused = true)]
async fn three_interrupts_leave_at_once() {
    let bench = Bench::new(&["long", "last"], true, pause());
    let (people, inputs) = mpsc::channel(8);
    people.send(Input::StartRun { by: "ann".into(), why: String::new() }).await.unwrap();
    let shouting = async {
        for _ in 0..3 {
            tokio::time::sleep(Duration::from_secs(20)).await;
            people.send(Input::Interrupt { by: "ann".into(), why: String::new() }).await.unwrap();
        }
        std::future::pending::<()>().await;
    };
    let mut scheduler = Scheduler::new(Arc::new(bench.stored.plan.clone()), 1);
    let mut journal = bench.journal();
    let (outcome, told) = tokio::select! {
        end = bench.drive(&mut scheduler, &mut journal, inputs) => end,
        () = shouting => unreachable!(),
    };
    assert_eq!(outcome.unwrap(), Outcome::Paused);
    assert!(told.last().unwrap().starts_with("40000 ") || told.last().unwrap().starts_with("60000 "));
}

#[tokio::test(start_paused = true)]
async fn a_run_that_nobody_begins_does_not_hang() {
    let bench = Bench::new(&["one"], true, pause());
    let (people, inputs) = mpsc::channel(8);
    drop(people);
    let mut scheduler = Scheduler::new(Arc::new(bench.stored.plan.clone()), 1);
    let (outcome, _) = bench.drive(&mut scheduler, &mut bench.journal(), inputs).await;
    assert!(matches!(outcome, Err(RunError::Stuck)));
}
