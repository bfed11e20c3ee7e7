//! The parameter `move_once`: how many pods move with and without it, and that no taint is left after a rollback or a kill.

use std::time::Duration;

use dsl::value::Value;
use engine::event::{Event, Outcome};
use engine::scheduler::Input;
use runtime::journal::RunStore;

use crate::support::simulation::{Job, Point, SimulatedRun, ann, shipped};

/// A cluster with 120 pods on 20 workers.
const LARGE: &str = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 20\n\
    [[workload]]\nname = \"a\"\nreplicas = 30\n[[workload]]\nname = \"b\"\nreplicas = 30\n\
    [[workload]]\nname = \"c\"\nreplicas = 30\n[[workload]]\nname = \"d\"\nreplicas = 30\n";

/// A cluster whose three workers are older than its control plane.
const BEHIND: &str =
    "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 3\nversion = \"v1.33.4\"\n";

/// Returns the number of nodes with the taint of `mark old workers`.
fn marked(run: &SimulatedRun) -> usize {
    let world = sim::world::lock(&run.cluster.world);
    let taints = world.store.list("nodes").map(|node| node["spec"]["taints"].to_string());
    taints.filter(|taints| taints.contains("kup.dev/old")).count()
}

/// Upgrades the large cluster. Returns how many pods the drains have evicted, and how many pods the fullest worker has.
fn upgraded(given: &'static [(&'static str, &'static str)]) -> (usize, usize) {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let job = Job { playbook: "kubeadm-hops", given, shape: LARGE };
        let run = SimulatedRun::new(&job, &shipped(job.playbook, "")).await;
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Done));
        assert_eq!(marked(&run), 0, "{given:?}");
        let evicted = run.events(&store).into_iter().filter_map(|event| match event {
            Event::StepDone { value: Value::Text(text), .. } => {
                text.split_once(" evicted")?.0.split(' ').next()?.parse::<usize>().ok()
            }
            _ => None,
        });
        let world = sim::world::lock(&run.cluster.world);
        let most = (1..=20).map(|worker| world.store.count_on(&format!("w{worker}"))).max();
        (evicted.sum(), most.unwrap())
    })
}

#[test]
fn fewer_pods_move_twice_but_the_first_workers_get_many() {
    let (moved, most) = upgraded(&[("target", "v1.34.2"), ("batch", "25%")]);
    let (moved_once, most_once) = upgraded(&[("target", "v1.34.2"), ("batch", "25%"), ("move_once", "true")]);
    println!("| `move_once` | evicted pods | pods on the fullest worker |\n| --- | --- | --- |");
    println!("| `false` | {moved} | {most} |\n| `true` | {moved_once} | {most_once} |");
    assert!(moved_once >= 120 && moved_once * 10 < moved * 9, "{moved_once} and {moved} evictions");
    // This is why it is not the default.
    assert!(most_once > 2 * most, "{most_once} and {most} pods on one worker");
}

#[test]
fn a_rollback_and_a_second_run_remove_what_a_killed_run_has_left() {
    let program = shipped("workers-only", "");
    let job = Job { playbook: "workers-only", given: &[("move_once", "true")], shape: BEHIND };
    sim::runtime().block_on(async {
        let killed = async |store: &RunStore| {
            let run = SimulatedRun::new(&job, &program).await;
            let is_marking = |event: &Event| match event {
                Event::StepDone { step, .. } => run.stored.plan.step(*step).action == "mark old workers",
                _ => false,
            };
            // The same run without a kill shows when the workers are marked.
            let whole = tempfile::tempdir().unwrap();
            let same = SimulatedRun::new(&job, &program).await;
            assert_eq!(same.begin(&RunStore::new(whole.path()), None).await, Some(Outcome::Done));
            assert_eq!(marked(&same), 0);
            let written = same.events(&RunStore::new(whole.path())).iter().position(is_marking).unwrap() + 1;
            let point = Point::Record { written, before_the_effects: false };
            assert_eq!(run.begin(store, Some(point)).await, None);
            assert!(marked(&run) > 1, "the workers are marked when kup is killed");
            run
        };

        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let run = killed(&store).await;
        let back = Input::Rollback { by: "ann".into(), why: String::new() };
        assert_eq!(run.resume(&store, &ann(), back).await, Outcome::Compensated);
        assert_eq!(marked(&run), 0, "after a rollback");

        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let run = killed(&store).await;
        // The lock of the killed run must expire.
        run.ports.clock.sleep(Duration::from_secs(3600)).await;
        let run = run.again(&Job { given: &[], ..job }, &program).await;
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Done));
        assert_eq!(marked(&run), 0, "after a second run without the parameter");
    });
}
