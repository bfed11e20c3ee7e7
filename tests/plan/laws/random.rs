//! Runs random playbooks that the laws accept, while an observer in the simulator watches the cluster. The observer knows
//! nothing about kup, and must not see a broken law.
//!
//! `KUP_SEEDS` sets the number of accepted playbooks, and `KUP_SEED` selects a single one.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use dsl::program::Program;
use engine::event::Outcome;
use engine::inventory::Inventory;
use runtime::journal::RunStore;
use sim::LawObserver;
use sim::random::Random;

use super::{broken_laws, inventory, judge, program};
use crate::support::simulation::{Job, SimulatedRun};
use crate::support::{side_by_side, tier};

/// The number of accepted playbooks in the full check.
const SEEDS: u64 = 70;

/// How many playbooks are tried for each seed until the laws accept one.
const TRIES: usize = 200;

/// Small clusters, in which more workers than one batch can still be out of service.
const SHAPES: [&str; 4] = ["1+3@v1.33.4", "3+3@v1.33.4", "5+1@v1.33.4", BEHIND];

/// A control plane that is one minor version newer than its workers.
const BEHIND: &str =
    "version = \"v1.34.2\"\ncontrol_plane = 3\n[[pool]]\nname = \"w\"\ncount = 3\nversion = \"v1.33.4\"\n";

/// The possible stages in a safe order: the set and the options of a loop, or an empty text, and the steps.
const STAGES: [(&str, &[&str]); 9] = [
    ("", &["etcd snapshot into=\"./snapshots\""]),
    ("control_plane", &["upgrade control plane to=v1.34.2", "wait healthy control_plane"]),
    (
        "control_plane",
        &[
            "package repository minor=v1.34",
            "install kubeadm version=v1.34.2",
            "wait healthy control_plane",
            "if node == first(control_plane) { kubeadm upgrade apply to=v1.34.2 } else { kubeadm upgrade node }",
            "drain",
            "install kubelet, kubectl version=v1.34.2",
            "restart kubelet",
            "uncordon",
            "wait healthy control_plane",
        ],
    ),
    ("workers batch=BATCH", &["upgrade worker to=v1.34.2"]),
    (
        "workers batch=BATCH canary=1",
        &[
            "package repository minor=v1.34",
            "install kubeadm version=v1.34.2",
            "kubeadm upgrade node",
            "drain",
            "install kubelet, kubectl version=v1.34.2",
            "restart kubelet",
            "wait healthy",
            "uncordon",
        ],
    ),
    ("control_plane", &["reboot drained always=true", "wait healthy control_plane"]),
    ("workers batch=BATCH", &["drain", "reboot always=true", "wait healthy", "uncordon"]),
    ("control_plane", &["certs renew left=320d", "wait healthy control_plane"]),
    ("", &["etcd move leader first(etcd)", "wait healthy etcd"]),
];

struct Stage {
    each: &'static str,
    steps: Vec<&'static str>,
    /// Whether the stage starts together with the one before it.
    is_early: bool,
}

/// Returns some of the stages, often with one mistake.
fn stages(random: &mut Random) -> Vec<Stage> {
    let chosen = STAGES.iter().filter(|_| random.below(2) == 0);
    let stage = |(each, steps): &(&'static str, &'static [&'static str])| Stage {
        each,
        steps: steps.to_vec(),
        is_early: false,
    };
    let mut stages: Vec<Stage> = chosen.map(stage).collect();
    if stages.is_empty() {
        stages.push(stage(&STAGES[random.below(STAGES.len() as u64) as usize]));
    }
    let place = random.below(stages.len() as u64) as usize;
    let mistake = random.below(6);
    if mistake == 0 && place > 0 {
        stages.swap(place - 1, place);
        return stages;
    }
    let stage = &mut stages[place];
    stage.is_early = mistake == 1;
    // All waits stay at their places, because the laws do not judge how long a restart takes.
    let step = random.below(stage.steps.len() as u64) as usize;
    let is_wait = |step: Option<&&str>| step.is_none_or(|step| step.starts_with("wait"));
    if mistake == 2 && stage.steps.len() > 1 && !is_wait(stage.steps.get(step)) {
        stage.steps.remove(step);
    } else if mistake == 3 && !is_wait(stage.steps.get(step)) && !is_wait(stage.steps.get(step + 1)) {
        stage.steps.swap(step, step + 1);
    }
    stages
}

/// Writes a playbook. Its first stage changes nothing.
fn text(stages: &[Stage], batch: usize) -> String {
    let mut text = "use std/preflight, std/etcd, std/kubeadm\n\nplaybook \"Random\"\n\n".to_string();
    text.push_str("stage s0 { check nodes ready }\n");
    for (i, Stage { each, steps, is_early }) in (1..).zip(stages) {
        let after = if *is_early && i > 1 { format!(" after s{}", i - 2) } else { String::new() };
        let steps: String = steps.iter().map(|step| format!("    {step}\n")).collect();
        let body = match each.replace("BATCH", &batch.to_string()) {
            each if each.is_empty() => steps,
            each => format!("  each node in {each} {{\n{steps}  }}\n"),
        };
        text.push_str(&format!("\nstage s{i}{after} {{\n{body}}}\n"));
    }
    text
}

/// Runs a playbook while an observer watches the cluster. Returns `None` if the laws refuse the playbook.
async fn run(program: &Program, shape: &'static str) -> Option<(Outcome, LawObserver)> {
    let world = SimulatedRun::new(&Job { playbook: "random", given: &[], shape }, program).await;
    if !broken_laws(&world.stored.plan, &world.stored.inventory).is_empty() {
        return None;
    }
    let observer = LawObserver::start(&world.cluster);
    let folder = tempfile::tempdir().unwrap();
    let outcome = world.begin(&RunStore::new(folder.path()), None).await.unwrap();
    // Static pods restart some time after their kubelet.
    world.ports.clock.sleep(Duration::from_secs(300)).await;
    Some((outcome, observer))
}

#[test]
fn an_accepted_playbook_breaks_no_law_on_a_simulated_cluster() {
    let seeds = tier::seeds(SEEDS);
    let done = AtomicUsize::new(0);
    let inventories: Vec<Inventory> = SHAPES.iter().map(|shape| inventory(shape)).collect();
    let wrong = side_by_side(&seeds, |seed| {
        let mut random = Random::new(*seed);
        for _ in 0..TRIES {
            let at = random.below(SHAPES.len() as u64) as usize;
            let shape = SHAPES[at];
            let batch = 1 + random.below(2) as usize;
            let text = text(&stages(&mut random), batch);
            let program = program(&text);
            // Most playbooks are refused, and this is quicker than to simulate a cluster. On some clusters, a part of
            // such a playbook has no work, so the laws can accept the rest.
            let needs_cluster = random.below(10) == 0;
            if !needs_cluster && !judge(&program, &[], &inventories[at]).broken.is_empty() {
                continue;
            }
            let Some((outcome, observer)) = sim::runtime().block_on(run(&program, shape)) else { continue };
            done.fetch_add(usize::from(outcome == Outcome::Done), Ordering::Relaxed);
            let mut broken = observer.broken();
            let out = observer.most_workers_out();
            if out > batch {
                broken
                    .push(format!("budget: {out} workers are out of service, and the batches allow {batch}"));
            }
            let report = format!("KUP_SEED={seed} on {shape:?}: {broken:#?}\n{text}");
            return if broken.is_empty() { Vec::new() } else { vec![report] };
        }
        vec![format!("KUP_SEED={seed}: the laws accept none of {TRIES} playbooks")]
    });
    assert!(wrong.is_empty(), "{} of {} seeds:\n{}", wrong.len(), seeds.len(), wrong.join("\n"));
    let done = done.into_inner();
    assert!(2 * done >= seeds.len(), "only {done} of {} runs reached their end", seeds.len());
}
