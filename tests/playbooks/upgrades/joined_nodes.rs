//! Workers that a run does not include, because they joined the cluster while it was running, or because a user has left them
//! out. The run reports them, and another run includes only these workers.

use dsl::program::Program;
use engine::event::{Event, Outcome};
use engine::law;
use engine::scheduler::Input;
use runtime::journal::RunStore;

use crate::support::Kup;
use crate::support::simulation::{Job, Point, SimulatedRun, ann, shipped};

/// The playbook checks at its end that all nodes have the new version.
const UPGRADE: Job = Job {
    playbook: "kubeadm-minor",
    given: &[("target", "v1.34.2")],
    shape: "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\n\
        [[join]]\nnode = \"w6\"\nafter = \"1m\"\n",
};

const REBOOT: Job = Job {
    playbook: "node-reboot",
    given: &[("always", "true")],
    shape: "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 1\n\
        [[join]]\nnode = \"w6\"\nafter = \"30s\"\n",
};

/// Returns the nodes of each event about nodes that joined during the run.
fn joined(run: &SimulatedRun, store: &RunStore) -> Vec<Vec<String>> {
    let nodes = run.events(store).into_iter().filter_map(|event| match event {
        Event::NodesJoined { nodes } => Some(nodes),
        _ => None,
    });
    nodes.collect()
}

fn resumed() -> Input {
    Input::StartRun { by: "ann".into(), why: String::new() }
}

/// Upgrades a worker that the first run has not upgraded. Nothing else must change.
async fn upgrade_only(node: &str, first: &SimulatedRun, program: &Program, store: &RunStore) -> SimulatedRun {
    let second = first.only(&[node], &UPGRADE, program).await;
    let broken = law::violations(&second.stored.plan, &second.stored.inventory);
    assert!(broken.is_empty(), "{broken:#?}");
    assert_eq!(second.begin(store, None).await, Some(Outcome::Done));
    let mut changed = second.changed(store);
    assert!(changed.contains(&format!("workers/{node}/restart-kubelet")), "{changed:?}");
    changed.retain(|step| !step.contains(&format!("/{node}/")) && step != "backup/record-workloads");
    assert!(changed.is_empty(), "the other nodes are done: {changed:?}");
    assert!(joined(&second, store).is_empty());
    second.store_command(store, &UPGRADE);
    second
}

#[test]
fn another_run_upgrades_only_the_worker_that_joined_during_the_first_one() {
    let program = shipped(UPGRADE.playbook, "");
    sim::runtime().block_on(async {
        let kup = Kup::new();
        let store = RunStore::new(kup.state());
        let first = SimulatedRun::new(&UPGRADE, &program).await;
        assert_eq!(first.begin(&store, None).await, Some(Outcome::Done), "w6 is only left to do");
        assert_eq!(joined(&first, &store), [["w6"]]);
        first.store_command(&store, &UPGRADE);
        let status = kup.run("status").exits(0).prints("joined during the run: w6");
        status.prints("next: kup run std/kubeadm-minor --set target=v1.34.2 --only w6\n");

        let second = upgrade_only("w6", &first, &program, &store).await;
        let status = kup.run(&format!("status {}", first.run)).exits(0);
        assert!(!status.stdout.contains("--only"), "the second run has included w6:\n{}", status.stdout);
        // A node of another cluster can have the same name.
        let folder = store.open(Some(second.run)).unwrap();
        let mut other = folder.load().unwrap();
        other.inventory.cluster = "another".into();
        folder.save(&other).unwrap();
        kup.run(&format!("status {}", first.run)).exits(0).prints(" --only w6\n");
    });
}

/// Records that a user leaves a worker out of a run that was killed, as `kup resume --without` does.
fn exclude(node: &str, run: &SimulatedRun, store: &RunStore) {
    let (mut journal, _) = store.open(Some(run.run)).unwrap().resume(&run.stored, false).unwrap();
    let excluded = Event::NodeExcluded { node: node.into(), by: "ann".into(), why: String::new() };
    let at = journal.last_at();
    journal.append(&[(at, excluded)]).unwrap();
}

#[test]
fn another_run_upgrades_only_the_worker_that_was_excluded_of_the_first_one() {
    let job = Job { shape: "1+2@v1.33.4", ..UPGRADE };
    let program = shipped(UPGRADE.playbook, "");
    sim::runtime().block_on(async {
        let kup = Kup::new();
        let store = RunStore::new(kup.state());
        let first = SimulatedRun::new(&job, &program).await;
        let killed = Point::Record { written: 4, before_the_effects: true };
        assert_eq!(first.begin(&store, Some(killed)).await, None);
        exclude("w2", &first, &store);
        assert_eq!(first.resume(&store, &ann(), resumed()).await, Outcome::Done);
        first.store_command(&store, &job);
        let status = kup.run("status").exits(0).prints("excluded: w2; once repaired, ");
        status.prints("\nnext: kup run std/kubeadm-minor --set target=v1.34.2 --only w2\n");

        upgrade_only("w2", &first, &program, &store).await;
        let status = kup.run(&format!("status {}", first.run)).exits(0).prints("excluded: w2");
        assert!(!status.stdout.contains("next: "), "the second run has included w2:\n{}", status.stdout);
    });
}

#[test]
fn the_laws_hold_also_for_a_run_that_is_limited_to_a_worker() {
    let program = shipped(UPGRADE.playbook, "");
    let broken = sim::runtime().block_on(async {
        let run = SimulatedRun::new(&UPGRADE, &program).await.only(&["w1"], &UPGRADE, &program).await;
        law::violations(&run.stored.plan, &run.stored.inventory)
    });
    let laws: Vec<&str> = broken.iter().map(|violation| violation.law.name()).collect();
    assert!(laws.contains(&"control-plane-first"), "the API server has the old version: {broken:#?}");
}

#[test]
fn a_run_for_one_worker_does_not_expect_the_new_version_on_the_others() {
    let workers = "version = \"v1.34.2\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\nversion = \"v1.33.4\"\n";
    let job = Job { shape: workers, ..UPGRADE };
    let program = shipped(UPGRADE.playbook, "");
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let run = SimulatedRun::new(&job, &program).await.only(&["w1"], &job, &program).await;
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Done));
        let changed = run.changed(&store);
        assert!(changed.contains(&"workers/w1/restart-kubelet".to_string()), "{changed:?}");
        assert!(!changed.iter().any(|step| step.contains("/w2/")), "{changed:?}");
    });
}

/// Kills a run at a point and resumes it, or runs it to its end. It must report the worker. Returns the number of records.
fn reports_the_worker(point: Option<Point>) -> usize {
    let program = shipped(REBOOT.playbook, "");
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let run = SimulatedRun::new(&REBOOT, &program).await;
        let outcome = match run.begin(&store, point).await {
            Some(outcome) => outcome,
            None => run.resume(&store, &ann(), resumed()).await,
        };
        assert_eq!(outcome, Outcome::Done, "{point:?}");
        let joined = joined(&run, &store);
        assert_eq!(joined.last().expect("w6 joined during the run"), &["w6"], "{point:?}");
        run.events(&store).len()
    })
}

#[test]
fn a_run_that_is_killed_at_its_end_reports_the_worker_after_it_was_resumed() {
    let records = reports_the_worker(None);
    for written in records - 4..records {
        for before_the_effects in [true, false] {
            reports_the_worker(Some(Point::Record { written, before_the_effects }));
        }
    }
}
