//! Measures how fast plans are made and run: first the pure core with a driver that answers at once, then the
//! cost that the real driver adds with its journal. There is no benchmark framework. Each figure is the best
//! of a few rounds, and the memory is the peak of the process.

#![allow(clippy::unwrap_used, clippy::print_stdout, clippy::print_stderr, reason = "test code")]

use std::collections::HashMap;
use std::hint::black_box;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use dsl::program::*;
use dsl::span::{FileId, Span};
use dsl::value::{Type, Value};
use engine::event::{Event, Outcome};
use engine::inventory::{Inventory, Node};
use engine::plan::{self, Plan, ProbeResult};
use engine::problem::Failure;
use engine::scheduler::{self, Input, Scheduler};
use kup_runtime::action::{Action, Actions, Check, Context, Progress};
use kup_runtime::driver::{self, Run};
use kup_runtime::journal::{self, RunStore};
use kup_runtime::port::{Ports, Shell, Shells};
use kup_runtime::real;
use kup_runtime::secret::Secrets;
use kup_runtime::session::Session;

/// The same allocator as in the kup program.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const SPAN: Span = Span { file: FileId(0), start: 0, end: 0 };

fn main() {
    let only = std::env::args().skip(1).find(|arg| !arg.starts_with("--"));
    let cases: [(&str, fn()); 8] = [
        ("driven-100k", || driven(100_000, false)),
        ("driven-synced", || driven(100_000, true)),
        ("waiting-100k", || waiting(100_000)),
        ("scheduler", || running(&fleet(1_000), 1_000)),
        ("stages-10k", || planning(&layers(10_000), 1)),
        ("stages-100k", || planning(&layers(100_000), 1)),
        ("lanes-500", || planning(&fleet(500), 500)),
        ("lanes-5000", || planning(&fleet(5_000), 5_000)),
    ];
    match only {
        Some(only) => {
            for (name, case) in cases.iter().filter(|(name, _)| *name == only) {
                print!("{name:12} ");
                case();
            }
        }
        // Each case runs in a separate process, so that its peak memory can be measured.
        None => {
            let this = std::env::current_exe().expect("a program has a path");
            for (name, _) in cases {
                let status = std::process::Command::new(&this).arg(name).status().expect("it runs");
                assert!(status.success(), "{name}");
            }
        }
    }
}

/// Returns the shortest CPU time of a few rounds, and the result of that round. CPU time does not depend on
/// the other users of a shared host.
fn best<T>(rounds: usize, mut round: impl FnMut() -> T) -> (Duration, T) {
    let mut timed = || {
        let wall = Instant::now();
        let before = on_cpu();
        let result = round();
        let time = match (before, on_cpu()) {
            (Some(before), Some(after)) => after - before,
            _ => wall.elapsed(),
        };
        (time, result)
    };
    let mut best = timed();
    for _ in 1..rounds {
        let next = timed();
        if next.0 < best.0 {
            best = next;
        }
    }
    best
}

/// Returns the CPU time of this process, if Linux reports it.
fn on_cpu() -> Option<Duration> {
    let stat = std::fs::read_to_string("/proc/self/schedstat").ok()?;
    Some(Duration::from_nanos(stat.split(' ').next()?.parse().ok()?))
}

fn planning(program: &Program, workers: usize) {
    let inventory = inventory(workers);
    let (build, mut plan) = best(3, || plan::build(program, &inventory, &[]).expect("a plan"));
    let probes = probes(&plan);
    let (work, _) = best(3, || plan::expect_work(&mut plan, &probes));
    let (digest, _) = best(3, || black_box(plan::digest(&plan)));
    println!(
        "{:>7} steps  build {build:>9.2?}  work {work:>9.2?}  digest {digest:>9.2?}  peak {} MiB",
        plan.steps.len(),
        peak()
    );
}

fn running(program: &Program, workers: usize) {
    let plan = Arc::new(plan::build(program, &inventory(workers), &[]).expect("a plan"));
    let (time, events) = best(5, || drive(&plan));
    let rate = plan.steps.len() as f64 / time.as_secs_f64();
    println!(
        "{:>7} steps  {events} events in {time:.2?}: {rate:.0} steps/s  peak {} MiB",
        plan.steps.len(),
        peak()
    );
}

/// Answers each operation at once. Returns the number of events.
fn drive(plan: &Arc<Plan>) -> usize {
    let mut scheduler = Scheduler::new(plan.clone(), 1);
    let mut events = 0;
    let mut now = 0;
    scheduler.handle(now, Input::StartRun { by: "bench".into(), why: String::new() });
    loop {
        while let Some(event) = scheduler.poll_event() {
            black_box(event);
            events += 1;
        }
        now += 1;
        let answer = match scheduler.poll_operation() {
            Some(scheduler::Operation::Probe(step, attempt)) => Input::Probed(step, attempt, needs()),
            Some(scheduler::Operation::Start { step, attempt, .. }) => {
                Input::Done(step, attempt, Value::None.into())
            }
            Some(other) => panic!("nothing else is asked of this driver: {other:?}"),
            None => return events,
        };
        scheduler.handle(now, answer);
    }
}

/// An action that does nothing. With `waits`, it needs an hour for this.
struct Idle {
    waits: bool,
    waiting: Arc<AtomicUsize>,
}

#[async_trait]
impl Action for Idle {
    async fn check(&self, _: &Context) -> Result<Check, Failure> {
        Ok(needs())
    }

    async fn start(&self, _: &Context, _: &Value) -> Result<Progress, Failure> {
        match self.waits {
            true => Ok(self.pending()),
            false => Ok(Progress::Done(Value::None)),
        }
    }

    async fn poll(&self, _: &Context, _: &Value) -> Result<Progress, Failure> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        Ok(self.pending())
    }
}

impl Idle {
    fn pending(&self) -> Progress {
        let handle = Value::Text("kup-r1-a2906e1d50-1".into());
        let again = Duration::from_secs(3600);
        Progress::Pending { handle, reason: "pod shop/db-1".into(), again }
    }
}

struct Nowhere;

impl Shells for Nowhere {
    fn on(&self, _: &str) -> Arc<dyn Shell> {
        self.here()
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(real::LocalHost)
    }
}

/// Drives a plan with a journal in a temporary directory. Returns when the run has ended, or when all steps
/// are waiting.
async fn with_a_journal(plan: &Arc<Plan>, waits: bool, sync: bool) {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = RunStore::new(folder.path()).create("r").expect("a folder of the run");
    let header = journal::JournalHeader {
        run: "r".into(),
        cluster: String::new(),
        host: "h".into(),
        user: "u".into(),
        started: "2026-11-28T12:00:00Z".into(),
        plan: "d".into(),
        seed: 1,
        ..journal::JournalHeader::default()
    };
    let mut journal = folder.begin(&header, plan, sync).expect("a journal");
    let waiting = Arc::new(AtomicUsize::new(0));
    let action: Arc<dyn Action> = Arc::new(Idle { waits, waiting: waiting.clone() });
    let (people, inputs) = tokio::sync::mpsc::channel(1);
    people.send(Input::StartRun { by: "bench".into(), why: String::new() }).await.expect("there is room");
    let run = Run {
        scheduler: &mut Scheduler::new(plan.clone(), 1),
        journal: &mut journal,
        actions: Actions::new([("run command", action)]),
        session: Session {
            run_id: "r".into(),
            playbook_dir: "/".into(),
            ports: Ports {
                kube: None,
                server: String::new(),
                shells: Arc::new(Nowhere),
                clock: Arc::new(real::SystemClock::default()),
                http: None,
                context: String::new(),
                http_mock: None,
                recent_passes: Arc::default(),
            },
            inventory: Arc::default(),
            secrets: Arc::new(Secrets::closed()),
        },
    };
    let mut told = |_: u64, event: &Event| {
        black_box(event);
    };
    let all_wait = async {
        while waiting.load(Ordering::Relaxed) < plan.steps.len() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::select! {
        outcome = driver::drive(run, inputs, &mut told) => assert_eq!(outcome.expect("it ends"), Outcome::Done),
        () = all_wait, if waits => println!("resident {} MiB", resident() >> 20),
    }
}

fn driven(steps: u32, sync: bool) {
    let plan = Arc::new(plan::build(&layers(steps), &inventory(1), &[]).expect("a plan"));
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    let wall = || {
        let began = Instant::now();
        runtime.block_on(with_a_journal(&plan, false, sync));
        began.elapsed()
    };
    let best = (0..5).map(|_| wall()).min().expect("five of them");
    let synced = if sync { "synced" } else { "not synced" };
    println!("{steps:>7} steps  driven, the journal {synced}, in {best:.2?}  peak {} MiB", peak());
}

/// Measures the memory for each waiting step: everything that is allocated after the plan was made and before
/// all steps are waiting.
fn waiting(steps: u32) {
    let plan = Arc::new(plan::build(&side_by_side(steps), &inventory(1), &[]).expect("a plan"));
    let runtime = tokio::runtime::Runtime::new().expect("threads");
    let before = resident();
    runtime.block_on(with_a_journal(&plan, true, false));
    let each = (peak_bytes() - before) / u64::from(steps);
    println!("{steps:>7} steps  wait at once, {each} bytes each at the peak");
}

fn needs() -> Check {
    Check::Needs {
        current: "v1.33.4".into(),
        desired: "v1.34.2".into(),
        undo_state: Value::Text("v1.33.4".into()),
    }
}

fn probes(plan: &Plan) -> HashMap<plan::StepId, ProbeResult> {
    plan.ids().map(|id| (id, Ok(needs()))).collect()
}

/// Returns the peak of the resident memory in MiB, as counted by Linux.
fn peak() -> u64 {
    peak_bytes() >> 20
}

fn peak_bytes() -> u64 {
    memory("VmHWM:")
}

fn resident() -> u64 {
    memory("VmRSS:")
}

fn memory(of: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(of));
    let kib = line.and_then(|line| line.trim().trim_end_matches(" kB").parse::<u64>().ok());
    kib.unwrap_or(0) << 10
}

fn inventory(workers: usize) -> Inventory {
    let node = |name: String| Node { ssh: name.clone(), name, ready: true, ..Node::default() };
    let names = (0..workers).map(|i| format!("worker-{i:05}"));
    Inventory { nodes: names.map(|name| (name.clone(), node(name))).collect(), ..Inventory::default() }
}

fn expr(kind: ExprKind, ty: Type) -> Expr {
    Expr { kind, ty, span: SPAN }
}

fn task(name: &str, params: &[&str], header: VerbHeader) -> Task {
    let params = params.iter().map(|name| TaskParam {
        name: name.to_string(),
        ty: Type::Node,
        positional: true,
        default: None,
    });
    Task {
        name: name.into(),
        module: "bench".into(),
        doc: String::new(),
        params: params.collect(),
        header,
        body: TaskBody::Native,
        script_place: None,
        span: SPAN,
    }
}

fn call(task: u32, args: Vec<Expr>) -> Stmt {
    Stmt::Step(Step::new(TaskId(task), args, String::new(), SPAN))
}

fn stage(name: String, after: Vec<StageId>, body: Vec<Stmt>) -> Stage {
    Stage { after, body: Block(body), slots: 1, ..Stage::new(&name, SPAN) }
}

fn program(tasks: Vec<Task>, stages: Vec<Stage>) -> Program {
    Program {
        brackets: Vec::new(),
        recovery: None,
        node_test: None,
        records: None,
        run_settings: Vec::new(),
        implies_first_workers: false,
        attachments: Vec::new(),
        fixed: Vec::new(),
        title: "bench".into(),
        params: vec![],
        tasks,
        stages,
        on_failure: OnFailure::Abort,
        hooks: Vec::new(),
        policy: Policy::default(),
    }
}

/// Creates a program of stages with one step each. They form layers of 100, and each stage comes after three
/// stages of the previous layer.
fn layers(number: u32) -> Program {
    let header = VerbHeader { effect: Effect::ChangesHere, ..VerbHeader::default() };
    let line = || expr(ExprKind::Literal(Value::Text("true".into())), Type::Text);
    let before = |i: u32| -> Vec<StageId> {
        let layer = i / 100;
        let within = |k: u32| StageId((layer - 1) * 100 + (i * 7 + k * 31) % 100);
        if layer == 0 { vec![] } else { (0..3).map(within).collect() }
    };
    let stages = (0..number).map(|i| stage(format!("s{i}"), before(i), vec![call(0, vec![line()])]));
    program(vec![task("run command", &["line"], header)], stages.collect())
}

/// Creates a program of stages with one step each, without an order.
fn side_by_side(number: u32) -> Program {
    let header = VerbHeader { effect: Effect::ChangesHere, ..VerbHeader::default() };
    let line = || expr(ExprKind::Literal(Value::Text("true".into())), Type::Text);
    let stages = (0..number).map(|i| stage(format!("s{i}"), vec![], vec![call(0, vec![line()])]));
    program(vec![task("run command", &["line"], header)], stages.collect())
}

/// Creates a program with twelve steps per node that change, prepare, need and follow each other.
fn fleet(workers: usize) -> Program {
    let node = || expr(ExprKind::Local(0), Type::Node);
    let claim = |fact: &str| vec![Claim { fact: fact.into(), of: vec![node()], when: None }];
    let changes = VerbHeader { effect: Effect::ChangesNode, ..VerbHeader::default() };
    let tasks = vec![
        task(
            "install",
            &["node"],
            VerbHeader { needs: claim("drained"), ensures: claim("installed"), ..changes.clone() },
        ),
        task("drain", &["node"], VerbHeader { ensures: claim("drained"), prepares: true, ..changes.clone() }),
        task("restart", &["node"], VerbHeader { follows: claim("installed"), ..changes.clone() }),
        task("wait healthy", &["node"], VerbHeader { follows: claim("changed"), ..VerbHeader::default() }),
    ];
    let here = || vec![expr(ExprKind::Here, Type::Node)];
    let body = (0..3).flat_map(|_| [1, 0, 2, 3]).map(|task| call(task, here())).collect();
    let lanes = Each {
        name: "node".into(),
        slot: 0,
        over: expr(ExprKind::Set(BuiltInNodeSet::Workers), Type::Nodes),
        order: vec![],
        asks: None,
        batch: Some(expr(ExprKind::Literal(Value::Number((workers / 10).max(1) as i64)), Type::Batch)),
        canary: None,
        soak: None,
        policy: Policy::default(),
        body: Block(body),
        before: 0,
        after: 0,
        span: SPAN,
    };
    program(tasks, vec![stage("workers".into(), vec![], vec![Stmt::Each(Box::new(lanes))])])
}
