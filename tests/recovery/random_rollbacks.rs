//! Generates runbooks with several stages for both roles, fails each at a random step, and rolls it back. Some are aborted and run
//! again first, and some rollbacks are killed once. No law may break, the cluster must be as before, each service must have loaded
//! its restored files, and a rollback must run exactly the steps that it has listed.

use std::sync::Arc;

use engine::event::{Event, Outcome};
use engine::plan::rollback::{Omission, RollbackStep};
use engine::plan::{Plan, StepId};
use engine::scheduler::{Input, Scheduler};
use runtime::journal::RunStore;
use sim::LawObserver;
use sim::random::Random;
use sim::world::lock;

use crate::plan::laws::{broken_laws, program};
use crate::support::simulation::{Job, Point, SimulatedRun, ann};
use crate::support::{side_by_side, tier};

/// The number of runbooks in the full check.
const SEEDS: u64 = 40;

const SHAPE: &str = r#"
version = "v1.36.8"
control_plane = 3
pool = [{ name = "w", count = 3, installed = ["agent"] }]
workload = []
"#;

const JOB: Job = Job { playbook: "random", given: &[], shape: SHAPE };

/// The first reaction to the failure. In the end, each run is rolled back.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Sequel {
    Rollback,
    Abort,
    SecondRun,
}

/// The files on each node before the run. `loaded` stands for the memory of a service.
const FILES: [(&str, &str); 5] = [
    ("/etc/app/a", "a\n"),
    ("/etc/app/b", "b\n"),
    ("/etc/app/loaded", "a\nb\n"),
    ("/etc/app/ca", "old"),
    ("/etc/app/trusted", "old"),
];

/// Changes for any node. Each `#` becomes a number that is unique in the runbook.
const CHANGES: [&str; 8] = [
    r#"write file "/etc/app/a" text="a#""#,
    r#"write file "/etc/app/new" text="new#""#,
    r#"ensure line "/etc/app/b" "line#""#,
    r#"run command "echo more# >> /etc/app/b" keeps="/etc/app/b""#,
    r#"run command "touch /etc/app/x#" { undo { run command "rm -f /etc/app/x#" } }"#,
    r#"run command "touch /job/${node}#" on=local { undo { run command "rm -f /job/${node}#" on=local } }"#,
    r#"ensure packages "tool#""#,
    r#"ensure label "example.com/l#" "new""#,
];

const SERVER_CHANGE: &str = r#"run command "sed -i '/^    - kube-apiserver$/a\\    - --audit-log-maxage=#' /etc/kubernetes/manifests/kube-apiserver.yaml" keeps="/etc/kubernetes/manifests/kube-apiserver.yaml""#;
const WORKER_CHANGE: &str = r#"ensure service "agent" enabled=false"#;

/// Steps outside of all lanes.
const CLUSTER_STEPS: [&str; 3] = [
    r#"ensure annotation "example.com/a#" "new" of="Namespace/default""#,
    r#"run command "touch /job/all#" on=local { undo { run command "rm -f /job/all#" on=local } }"#,
    r#"run command "echo restart pods" on=local { undo { run command "echo restart pods" on=local } }"#,
];

const RELOAD: &str = r#"run command "cat /etc/app/a /etc/app/b > /etc/app/loaded" { undo { run command "cat /etc/app/a /etc/app/b > /etc/app/loaded" } }"#;

/// A restart without an undo, whose argument comes from a substitution.
const RESTART_BY_NAME: &str =
    r#"run command "restart-app.sh $(own-name --short)" { allow no-undo "it only restarts" }"#;

/// Rhai scripts: a wait that a rollback repeats, and a report that it does not.
const SCRIPTS: &str = r#"task storage healthy () script """
  if node == () { wait("the storage", "1s"); }
"""
task report () script """
  say("done");
"""
"#;

/// A file, and a handler whose undo is another command.
const TRIGGER: &str = r#"let ca = write file "/etc/app/ca" text="ca#""#;
const HANDLER: &str = r#"when ca.changed { run command "cp /etc/app/ca /etc/app/trusted" { undo { run command "cat /etc/app/ca > /etc/app/trusted" } } }"#;

/// Steps that fail: one without a change, and one in the middle of it.
const FAILURES: [&str; 2] =
    [r#"read command "false""#, r#"run command "echo half >> /etc/app/a && false" keeps="/etc/app/a""#];

fn pick<'a>(random: &mut Random, choices: &[&'a str]) -> &'a str {
    choices[random.below(choices.len() as u64) as usize]
}

fn change(random: &mut Random, is_server: bool) -> &'static str {
    let own = if is_server { SERVER_CHANGE } else { WORKER_CHANGE };
    if random.below(5) == 0 { own } else { pick(random, &CHANGES) }
}

/// Returns the lines of a lane. Each part is optional, so that a change and its restart are often in different stages.
fn lane(random: &mut Random, is_server: bool) -> Vec<String> {
    let mut lines = Vec::new();
    let has_handler = random.below(3) == 0;
    if has_handler {
        lines.push(TRIGGER.to_string());
    }
    let on_change = random.below(4) == 0;
    if on_change {
        lines.push(format!("let edit = {}", pick(random, &CHANGES[..3])));
        lines.push("when edit.changed {".to_string());
    } else if random.below(2) == 0 {
        lines.push(change(random, is_server).to_string());
    }

    let drains = random.below(2) == 0;
    let mut restarts = vec![RELOAD];
    if drains {
        lines.push("drain".to_string());
        restarts.push("reboot always=true");
    }
    if !is_server {
        restarts.push(r#"restart service "agent""#);
    }

    for _ in 0..1 + random.below(3) {
        let step = if random.below(2) == 0 { change(random, is_server) } else { pick(random, &restarts) };
        lines.push(step.to_string());
    }

    if has_handler {
        lines.push(HANDLER.to_string());
    }
    if random.below(4) == 0 {
        lines.push(r#"wait until "test -d /etc""#.to_string());
    }
    if is_server || drains || random.below(2) == 0 {
        lines.push("wait healthy".to_string());
    }
    if drains {
        lines.push("uncordon".to_string());
    }
    if on_change {
        lines.push("}".to_string());
    }
    lines
}

fn runbook(random: &mut Random, batch: usize) -> String {
    let stages = 2 + random.below(3);
    let mut lines = vec![r#"playbook "Random""#.to_string()];
    for stage in 0..stages {
        lines.push(format!("stage s{stage} {{"));
        if random.below(3) == 0 {
            lines.push(pick(random, &CLUSTER_STEPS).to_string());
        }

        let is_server = random.below(3) == 0;
        let mut steps = lane(random, is_server);
        if stage + 1 == stages {
            let node = format!("{}{}", if is_server { "cp" } else { "w" }, 1 + random.below(3));
            let place = random.below(steps.len() as u64) as usize;
            steps.insert(place, format!("if node.name == \"{node}\" {{ {} }}", pick(random, &FAILURES)));
        }

        let set = if is_server { "control_plane".to_string() } else { format!("workers batch={batch}") };
        lines.push(format!("each node in {set} {{"));
        lines.extend(steps);
        lines.push("}\n}".to_string());
    }

    // These choices come from the line numbers, so that the seeds of known faults keep their runbooks.
    let mut text = String::new();
    for (number, line) in lines.iter().enumerate() {
        let line = match line.as_str() {
            r#"restart service "agent""# if number % 2 == 0 => RESTART_BY_NAME,
            "}\n}" if number % 3 > 0 => "storage healthy\nreport\n}\n}",
            line => line,
        };
        text.push_str(&line.replace('#', &number.to_string()));
        text.push('\n');
    }
    text + SCRIPTS
}

/// Returns the scripts that a rollback has wrongly repeated or omitted. `reported` are the waits that it has listed as omitted.
fn wrong_scripts(plan: &Plan, events: &[Event], reported: &[StepId]) -> Vec<String> {
    let is_done =
        |id: StepId| events.iter().any(|event| matches!(event, Event::StepDone { step, .. } if *step == id));
    let undone = |id: StepId| events.iter().rposition(|event| *event == Event::UndoDone { step: id });

    let mut wrong = Vec::new();
    for (id, step) in plan.ids().zip(&plan.steps) {
        if step.action == "report" && undone(id).is_some() {
            wrong.push(format!("{} was repeated", step.key));
        }
        if step.action != "storage healthy" || !is_done(id) {
            continue;
        }

        // An equal wait of another stage can stand in for it.
        let is_twin = |other: &StepId| {
            plan.step(*other).action == step.action && plan.subject(*other) == plan.subject(id)
        };
        let repeated = plan.ids().filter(is_twin).filter_map(undone).max();
        let lane = || plan.ids().filter(|other| plan.step(*other).scope == step.scope);
        let last_undo = lane().filter(|other| plan.needs_replay(*other)).filter_map(undone).min();
        if repeated >= last_undo {
            continue;
        }
        if !follows_setup(plan, events, id) {
            wrong.push(format!("{} was not repeated", step.key));
        } else if !plan.ids().filter(is_twin).any(|twin| reported.contains(&twin)) {
            wrong.push(format!("{} was omitted without a report", step.key));
        }
    }
    wrong
}

/// Returns whether a wait on a worker may look for something that the rollback removes: the last change that needs an undo has set
/// up a package or a service, or has restarted that service.
fn follows_setup(plan: &Plan, events: &[Event], wait: StepId) -> bool {
    let is_in_lane =
        |id: StepId| plan.around(plan.step(id).scope).any(|scope| scope == plan.step(wait).scope);
    let has_worked =
        |id: StepId| events.iter().any(|event| matches!(event, Event::WorkFound { step, .. } if *step == id));
    let changes =
        plan.ids().filter(|id| *id < wait && is_in_lane(*id) && has_worked(*id) && plan.needs_replay(*id));
    let changes: Vec<&str> = changes.map(|id| plan.step(id).action.as_str()).collect();
    let is_setup = match changes.last() {
        Some(&"restart service") => changes.contains(&"ensure service"),
        last => matches!(last, Some(&"ensure packages" | &"ensure service")),
    };
    is_setup && plan.subject(wait).is_some_and(|node| node.starts_with('w'))
}

/// Returns everything that a runbook can change.
async fn state(run: &SimulatedRun) -> Vec<String> {
    let (mut state, _) = run.state().await;
    let world = lock(&run.cluster.world);
    for node in world.nodes.values() {
        let name = &node.name;
        for path in node.files.under("/etc/app").filter(|path| !path.contains("/.")) {
            state.push(format!("{name} {path} {:?}", node.files.text(path)));
        }
        // The simulator creates a service when a step first names it.
        let agent = node.services.get("agent").map_or((true, true), |unit| (unit.active, unit.enabled));
        let labels = world.store.get("nodes", "", name).map(|node| node["metadata"]["labels"].to_string());
        state.push(format!("{name} {agent:?} {labels:?}"));
    }

    let namespace = world.store.get("namespaces", "", "default").map(|object| object["metadata"].to_string());
    state.extend(namespace.filter(|text| text.contains("example.com")));
    state.extend(world.local_files.under("/job").map(str::to_string));
    state
}

/// Returns the restarts that followed a change in the run, but not its undo.
fn missing_restarts(plan: &Plan, events: &[Event]) -> Vec<String> {
    let mut started = Vec::new();
    let mut undone = Vec::new();
    for event in events {
        match event {
            Event::WorkFound { step, .. } if plan.step(*step).can_change() => started.push(*step),
            Event::UndoDone { step } => undone.push(*step),
            _ => {}
        }
    }

    let has = |id: StepId, words: &[&str]| words.iter().any(|word| plan.step(id).text.contains(*word));
    let is_restart = |id: StepId| has(id, &["restart ", "restart-app", "reboot", "cat /etc"]);
    let mut missing = Vec::new();
    for (index, restart) in started.iter().copied().enumerate().filter(|(_, id)| is_restart(*id)) {
        let node = plan.subject(restart);
        let is_same =
            |id: &StepId| plan.subject(*id) == node && plan.step(*id).text == plan.step(restart).text;
        let repeated = undone.iter().rposition(is_same);

        for change in started[..index].iter().copied() {
            let is_change = !is_restart(change) && !has(change, &["drain", "uncordon"]);
            let is_related = node.is_none() || plan.subject(change).is_none_or(|own| Some(own) == node);
            if is_change && is_related && repeated <= undone.iter().rposition(|id| *id == change) {
                missing.push(format!(
                    "no {} after the undo of {}",
                    plan.step(restart).key,
                    plan.step(change).key
                ));
            }
        }
    }
    missing
}

/// Returns the steps that `kup rollback` would list now.
fn listed(run: &SimulatedRun, events: Vec<Event>) -> Vec<RollbackStep> {
    let plan = &run.stored.plan;
    let scheduler = Scheduler::replay(Arc::new(plan.clone()), 7, events.into_iter().map(|event| (0, event)));
    scheduler.rollback_plan(&run.stored.inventory, None)
}

/// Rolls back a run, and returns what is wrong with its journal.
async fn roll_back(run: &SimulatedRun, store: &RunStore, mut kill: Option<Point>) -> Vec<String> {
    let end = Event::RunFinished { outcome: Outcome::Compensated };
    let mut wrong = Vec::new();
    let mut reported = Vec::new();
    loop {
        let known = run.events(store).len();
        let mut list = Vec::new();
        for step in listed(run, run.events(store)) {
            list.extend(step.executed().map(|id| run.stored.plan.step(id).key.as_str()));
            if let RollbackStep::Omit(id, Omission::MayExpectChange) = step {
                reported.push(id);
            }
        }
        let rollback = Input::Rollback { by: "ann".into(), why: String::new() };
        let outcome = match kill.take() {
            Some(point) => run.continue_until(store, rollback, Some(point)).await,
            None => Some(run.resume(store, &ann(), rollback).await),
        };

        let events = run.events(store);
        let mut ran = Vec::new();
        for event in &events[known..] {
            if let Event::UndoDone { step } = event {
                ran.push(run.stored.plan.step(*step).key.as_str());
            }
        }
        let is_killed = outcome.is_none() && !events.contains(&end);
        if !list.starts_with(&ran) || (!is_killed && list != ran) {
            wrong.push(format!("{} listed {list:?}, but ran {ran:?}", run.run));
        }
        if is_killed {
            continue;
        }

        if !events.contains(&end) {
            let failure = events.iter().rfind(|event| matches!(event, Event::UndoFailed { .. }));
            wrong.push(format!("the rollback has failed: {failure:?}"));
        }
        wrong.extend(missing_restarts(&run.stored.plan, &events));
        wrong.extend(wrong_scripts(&run.stored.plan, &events, &reported));
        return wrong;
    }
}

/// Runs a runbook, rolls it back, and returns what is wrong. Returns `None` if the laws refuse it.
async fn problems(text: &str, batch: usize, sequel: Sequel, kill: Option<Point>) -> Option<Vec<String>> {
    let cluster = sim::Cluster::start(crate::plan::laws::parse_shape(SHAPE), 7, Vec::new());
    for node in lock(&cluster.world).nodes.values_mut() {
        for (path, content) in FILES {
            node.files.write(path, content, 0o644);
        }
    }
    let run = SimulatedRun::on(cluster, &JOB, &program(text)).await;
    if !broken_laws(&run.stored.plan, &run.stored.inventory).is_empty() {
        return None;
    }

    let before = state(&run).await;
    let observer = LawObserver::start(&run.cluster);
    let folder = tempfile::tempdir().unwrap();
    let store = RunStore::new(folder.path());
    assert_eq!(run.begin(&store, None).await, Some(Outcome::Paused), "{text}");

    if sequel != Sequel::Rollback {
        run.continue_until(&store, Input::Abort { by: "ann".into(), why: "a test".into() }, None).await;
    }

    let mut wrong = Vec::new();
    if sequel == Sequel::SecondRun {
        let second = run.only(&[], &JOB, &program(text)).await;
        second.begin(&store, None).await;
        wrong.extend(roll_back(&second, &store, None).await);
        // An adopted change can lie below a finished one in the same file. Then the rollback stops, and only that of the first
        // run can restore the file.
        if wrong.iter().any(|problem| problem.contains("may come from another step of either run")) {
            wrong.clear();
        }
    }
    wrong.extend(roll_back(&run, &store, kill).await);
    run.end(&store).await;

    wrong.extend(observer.broken());
    // The aborted run leaves its nodes cordoned.
    let limit = if sequel == Sequel::SecondRun { 2 * batch } else { batch };
    if observer.most_workers_out() > limit {
        wrong.push(format!("{} workers were out of service", observer.most_workers_out()));
    }

    let after = state(&run).await;
    wrong.extend(before.iter().filter(|line| !after.contains(line)).map(|line| format!("lost: {line}")));
    wrong.extend(after.iter().filter(|line| !before.contains(line)).map(|line| format!("left: {line}")));
    Some(wrong)
}

#[test]
fn a_random_runbook_rolls_back_safely_and_completely() {
    try_seeds(&tier::seeds(SEEDS));
}

#[test]
fn a_restart_stays_inside_its_drain_when_a_failed_node_goes_first() {
    try_seeds(&[54]);
}

#[test]
fn a_second_run_keeps_a_worker_in_service_beside_a_cordoned_one() {
    try_seeds(&[411]);
}

#[test]
fn a_file_that_a_second_run_has_restored_is_no_conflict() {
    try_seeds(&[239]);
}

fn try_seeds(seeds: &[u64]) {
    let wrong = side_by_side(seeds, |seed| {
        let mut random = Random::new(*seed);
        let sequel =
            [Sequel::Rollback, Sequel::Rollback, Sequel::Abort, Sequel::SecondRun][*seed as usize % 4];
        for _ in 0..10 {
            let batch = 1 + random.below(2) as usize;
            let text = runbook(&mut random, batch);
            let kill = Point::Record { written: 1 + random.below(200) as usize, before_the_effects: true };
            let Some(wrong) = sim::runtime().block_on(Box::pin(problems(&text, batch, sequel, Some(kill))))
            else {
                continue;
            };
            return if wrong.is_empty() {
                wrong
            } else {
                vec![format!("KUP_SEED={seed}, {sequel:?}, {kill:?}: {wrong:#?}\n{text}")]
            };
        }
        vec![format!("KUP_SEED={seed}: the laws refuse each runbook")]
    });
    assert!(wrong.is_empty(), "{} of {} seeds:\n{}", wrong.len(), seeds.len(), wrong.join("\n"));
}

#[test]
fn the_handler_rolls_back_a_failed_worker_after_a_kill() {
    let text = r#"playbook "P"
        stage a { run command "migrate" on=local }
        stage b { each node in workers {
          cordon
          write file "/etc/app/a" text="new"
          read command "false" { retry 0 }
          uncordon
        } }
        on failure { rollback }"#;
    let events_after = |kill: Option<Point>| {
        sim::runtime().block_on(Box::pin(async {
            let run = SimulatedRun::new(&JOB, &program(text)).await;
            let before = state(&run).await;
            let folder = tempfile::tempdir().unwrap();
            let store = RunStore::new(folder.path());
            if run.begin(&store, kill).await.is_none() {
                let outcome = run.resume(&store, &ann(), Input::Continue { by: "ann".into() }).await;
                assert_eq!(outcome, Outcome::Paused);
            }
            assert_eq!(state(&run).await, before, "{kill:?}");
            run.events(&store)
        }))
    };

    let events = events_after(None);
    let first = events.iter().position(|event| matches!(event, Event::StepFailed { .. })).unwrap();
    for written in first..events.len() {
        events_after(Some(Point::Record { written, before_the_effects: true }));
    }
}
