//! Kills the main playbook at every point and resumes it. The points are: after each record of the journal,
//! both before and after the effects that follow it, and after each change of the cluster, before kup gets
//! the response. The run is resumed on the same computer, or on another one that has only the run's
//! directory. It must end like an undisturbed run, and no step that cannot be repeated may start twice. The
//! other playbooks are only killed at some points. Afterwards, a second run must find nothing to do.
//! Upgrades with a way back are also rolled back from such points.
//!
//! The long tier tests the main playbook and its variants with a load balancer at all points, and the other playbooks at
//! one point in `SPARSE`. The other tiers sample these points.

use std::path::Path;
use std::time::Duration;

use dsl::program::Program;
use engine::event::{Event, Outcome};
use engine::scheduler::Input;
use runtime::journal::RunStore;
use runtime::lock::LockOwner;

use crate::support::simulation::{End, JOIN, Job, LEAVE, Point, SimulatedRun, ann, planned, shipped};
use crate::support::{playbooks, side_by_side, tier};

/// If not all points are tested, this is the distance between them.
const SPARSE: usize = 37;

/// The playbook that is killed at all points.
const MAIN: &str = "kubeadm-minor";

/// Cases with other parameters than in the table of the playbooks.
const VARIANTS: [Job; 3] = [
    Job { playbook: "node-replace", given: &[("old", "w1")], shape: "3+2@v1.33.4" },
    Job { playbook: "kubeadm-minor", given: ADDONS, shape: CILIUM },
    ROLLBACK_WINDOW,
];

/// Playbooks that change something in every run.
const ANEW: [&str; 8] = [
    "cilium",
    "encryption-key",
    "etcd-backup",
    "etcd-restore",
    "node-maintenance",
    "node-reboot",
    "node-replace",
    "validate",
];

/// A cluster with a helm release. The parameters below upgrade add-ons between its control plane and its worker.
const CILIUM: &str = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 1\n\
    [[release]]\nname = \"cilium\"\nnamespace = \"kube-system\"\nchart = \"cilium-1.17.4\"\n";
const ADDONS: &[(&str, &str)] = &[
    ("target", "v1.34.2"),
    ("addons", "[/job/cni.yaml]"),
    ("conflicts", "take"),
    (
        "charts",
        "[{ release: \"cilium\", chart: \"cilium/cilium\", version: \"1.18.2\", namespace: \"kube-system\" }]",
    ),
];

fn undisturbed(job: &Job, program: &Program) -> End {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let world = SimulatedRun::new(job, program).await;
        assert_eq!(world.begin(&store, None).await.unwrap(), Outcome::Done, "{}", job.playbook);
        world.end(&store).await
    })
}

/// Runs a playbook twice on one cluster. Returns the steps that changed something in the second run.
fn twice(job: &Job, program: &Program) -> Vec<String> {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let world = SimulatedRun::new(job, program).await;
        world.begin(&store, None).await.unwrap();
        let world = world.again(job, program).await;
        world.begin(&store, None).await.unwrap();
        world.changed(&store)
    })
}

fn killed(job: &Job, program: &Program, point: Point) -> End {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let world = SimulatedRun::new(job, program).await;
        assert_eq!(world.begin(&store, Some(point)).await, None, "{point:?}");
        // Every second time, another user continues one hour later with a copy of the directory. This does
        // not work for `etcd-restore`: while the API is down, only the first computer knows who holds the
        // lock.
        let (Point::Record { written: n, .. } | Point::Change(n)) = point;
        let other = n.is_multiple_of(2) && job.playbook != "etcd-restore";
        let elsewhere = tempfile::tempdir().unwrap();
        let (store, who) = if other {
            let there = elsewhere.path().join("runs").join(world.run);
            std::fs::create_dir_all(&there).unwrap();
            for name in ["plan.json", "journal.jsonl"] {
                std::fs::copy(root.path().join("runs").join(world.run).join(name), there.join(name)).unwrap();
            }
            world.ports.clock.sleep(Duration::from_secs(3600)).await;
            (RunStore::new(elsewhere.path()), LockOwner { host: "desktop".into(), user: "bea".into() })
        } else {
            (store, ann())
        };
        let on = Input::StartRun { by: who.user.clone(), why: String::new() };
        assert_eq!(world.resume(&store, &who, on).await, Outcome::Done, "{point:?}");
        world.end(&store).await
    })
}

/// Returns all points at which a run can be killed.
fn points(whole: &End) -> Vec<Point> {
    let mut points = Vec::new();
    let mut written = 0;
    for records in &whole.writes {
        for _ in 0..*records {
            written += 1;
            points.push(Point::Record { written, before_the_effects: true });
        }
        // Effects begin only after a whole write.
        points.push(Point::Record { written, before_the_effects: false });
    }

    // The last record marks the end of the run. After it there is nothing to resume.
    points.retain(
        |point| matches!(point, Point::Record { written, .. } if (1..whole.records).contains(written)),
    );
    points.extend((1..=whole.changes).map(Point::Change));
    points
}

/// Kills a playbook at every `step`th point. The quick tier tries `quick` of them. Each run must end like an
/// undisturbed one.
#[track_caller]
fn survives(job: &Job, program: &Program, whole: &End, step: usize, quick: usize) {
    let points = tier::sweep(points(whole).into_iter().step_by(step), quick);
    let wrong = side_by_side(&points, |point| {
        let difference = match std::panic::catch_unwind(|| killed(job, program, *point)) {
            Err(_) => Some("the run did not succeed".to_string()),
            Ok(end) => difference(whole, &end),
        };
        difference.into_iter().map(|difference| format!("{point:?}: {difference}")).collect()
    });
    assert!(
        wrong.is_empty(),
        "{} {:?}: {} of {} points: {:#?}",
        job.playbook,
        job.given,
        wrong.len(),
        points.len(),
        &wrong[..wrong.len().min(12)]
    );
}

#[test]
fn a_run_that_is_killed_at_any_point_ends_like_an_undisturbed_one() {
    let job = playbooks::job(MAIN);
    let program = shipped(job.playbook, "");
    let whole = undisturbed(&job, &program);
    assert_eq!(undisturbed(&job, &program), whole, "two equal runs must have the same result");
    let kubeadm = whole.begun.iter().filter(|line| line.contains("kubeadm upgrade")).count();
    assert_eq!(kubeadm, 6, "one for each node: {:#?}", whole.begun);
    survives(&job, &program, &whole, 1, 12);
}

/// Upgrades with all that takes a control plane node out of service.
const GRACEFUL_SHUTDOWN: [Job; 2] = [
    Job {
        playbook: MAIN,
        given: &[("target", "v1.34.2"), ("graceful_shutdown", "true"), LEAVE, JOIN],
        shape: KEEPALIVED,
    },
    Job { playbook: "node-reboot", given: &[("always", "true"), LEAVE, JOIN], shape: KUBE_VIP },
];
const KEEPALIVED: &str =
    "version = \"v1.33.4\"\ncontrol_plane = 3\nvirtual_address = \"keepalived\"\nworkload = []\n";
const KUBE_VIP: &str =
    "version = \"v1.33.4\"\ncontrol_plane = 3\nvirtual_address = \"kube-vip\"\nworkload = []\n";

/// Returns the distance between the points of these variants. They share most steps with the main playbook.
fn variant_step() -> usize {
    if tier::is_long() { 1 } else { 7 }
}

#[test]
fn no_kill_leaves_a_control_plane_node_out_of_service() {
    for job in &GRACEFUL_SHUTDOWN {
        let program = shipped(job.playbook, "");
        let whole = undisturbed(job, &program);
        let is_left =
            |line: &&String| line.ends_with("balancer true") || line.contains("out-of-service Some");
        assert_eq!(whole.state.iter().find(is_left), None);
        survives(job, &program, &whole, variant_step(), 4);
    }
}

#[test]
fn the_other_playbooks_can_be_resumed_and_have_nothing_to_do_afterwards() {
    let others = playbooks::jobs();
    for job in others.iter().filter(|job| job.playbook != MAIN).chain(&VARIANTS) {
        let program = shipped(job.playbook, "");
        survives(job, &program, &undisturbed(job, &program), SPARSE, 1);
        if !ANEW.contains(&job.playbook) {
            assert_eq!(twice(job, &program), [""; 0], "{}", job.playbook);
        }
    }
}

#[test]
fn a_downgrade_of_the_control_plane_does_not_change_etcd() {
    let job = &playbooks::job("rollback-control-plane");
    let program = shipped(job.playbook, "");
    let of_etcd = |state: &[String]| -> Vec<String> {
        state.iter().filter(|line| line.contains(" etcd ") || line.contains("etcd.yaml")).cloned().collect()
    };
    let (before, after) = sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let world = SimulatedRun::new(job, &program).await;
        let (before, _) = world.state().await;
        assert_eq!(world.begin(&store, None).await.unwrap(), Outcome::Done);
        (before, world.end(&store).await.state)
    });
    let back = after.iter().filter(|line| line.ends_with("kube-apiserver:v1.33.4 true")).count();
    assert_eq!(of_etcd(&after), of_etcd(&before));
    assert_eq!((of_etcd(&after).len(), back), (11, 3), "{after:#?}");
}

fn difference(whole: &End, end: &End) -> Option<String> {
    if whole.state != end.state {
        let differs = whole.state.iter().zip(&end.state).find(|(a, b)| a != b);
        return Some(format!("the final state of the cluster differs: {differs:?}"));
    }
    (whole.begun != end.begun).then(|| {
        let more: Vec<&String> =
            end.begun.iter().filter(|line| count(&end.begun, line) != count(&whole.begun, line)).collect();
        format!("the started steps differ: {more:?}")
    })
}

fn count(all: &[String], line: &str) -> usize {
    all.iter().filter(|one| *one == line).count()
}

/// An upgrade whose control plane first behaves like the old version.
const ROLLBACK_WINDOW: Job = Job {
    playbook: "kubeadm-minor",
    given: &[("target", "v1.34.2"), ("rollback_window", "1h")],
    shape: "3+1@v1.33.4",
};

/// The same with new flags, a load balancer and a virtual address.
const GRACEFUL_ROLLBACK_WINDOW: Job = Job {
    playbook: "kubeadm-minor",
    given: &[("target", "v1.34.2"), ("rollback_window", "1h"), ("graceful_shutdown", "true"), LEAVE, JOIN],
    shape: KUBE_VIP,
};

/// The other upgrades with a way back.
const OTHER_ROLLBACK_WINDOWS: [Job; 3] = [
    Job {
        playbook: "kubeadm-hops",
        given: &[("target", "v1.34.2"), ("rollback_window", "1h")],
        shape: "3+1@v1.32.4",
    },
    Job {
        playbook: "eks",
        given: &[("cluster", "sim"), ("target", "v1.34"), ("rollback_window", "1h")],
        shape: "0+2@v1.33.4-eks",
    },
    Job {
        playbook: "gke",
        given: &[
            ("cluster", "sim"),
            ("location", "europe-west3"),
            ("target", "v1.34.2-gke.1036000"),
            ("rollback_window", "1h"),
        ],
        shape: "0+2@v1.33.4-gke",
    },
];

/// The first change of a control plane in these upgrades. Downloads and snapshots come before it.
const FIRST_CHANGES: [&str; 3] =
    ["package repository", "eks upgrade control plane", "gke upgrade control plane"];

/// Returns the state of the cluster, with what kubeadm and the provider store.
async fn settled(run: &SimulatedRun) -> Vec<String> {
    run.ports.clock.sleep(Duration::from_secs(300)).await;
    let (mut state, _) = run.state().await;
    let world = sim::world::lock(&run.cluster.world);
    for (resource, name, field) in [
        ("configmaps", "kubeadm-config", "data"),
        ("configmaps", "kubelet-config", "data"),
        ("daemonsets", "kube-proxy", "spec"),
    ] {
        let object = world.store.get(resource, "kube-system", name);
        state.push(format!("{name} {:?}", object.map(|object| object[field].clone())));
    }
    state.extend(world.managed.iter().flat_map(|managed| managed.versions()));
    state
}

#[test]
fn an_upgrade_with_a_rollback_window_can_be_resumed_from_every_point() {
    for job in &OTHER_ROLLBACK_WINDOWS {
        let program = shipped(job.playbook, "");
        survives(job, &program, &undisturbed(job, &program), SPARSE, 1);
    }
}

#[test]
fn a_rollback_window_leads_to_the_old_version_from_every_point_before_its_end() {
    for job in [&ROLLBACK_WINDOW, &GRACEFUL_ROLLBACK_WINDOW].into_iter().chain(&OTHER_ROLLBACK_WINDOWS) {
        let program = shipped(job.playbook, "");
        let (before, begins, ends) = sim::runtime().block_on(async {
            let root = tempfile::tempdir().unwrap();
            let store = RunStore::new(root.path());
            let before = settled(&SimulatedRun::new(job, &program).await).await;
            let run = SimulatedRun::new(job, &program).await;
            assert_eq!(run.begin(&store, None).await, Some(Outcome::Done));
            let events = run.events(&store);
            let at = |is: &dyn Fn(&Event) -> bool| events.iter().position(is).unwrap();
            let is_first = |event: &Event| match event {
                Event::WorkFound { step, .. } => {
                    FIRST_CHANGES.contains(&run.stored.plan.step(*step).action.as_str())
                }
                _ => false,
            };
            (before, at(&is_first), at(&|event| matches!(event, Event::ApprovalAsked { .. })))
        });
        let is_graceful = job.given.contains(&LEAVE);
        let most = if is_graceful { ends / variant_step() } else { 25 };
        let earlier = (begins..=ends).rev().step_by((ends - begins).div_ceil(most).max(1)).skip(1);
        let mut points = tier::sweep(earlier, 2);
        // Most users roll back at the approval, so every tier tries it.
        points.push(ends);
        assert!(points.len() > 2, "{}: {points:?}", job.playbook);
        let wrong = side_by_side(&points, |written| {
            sim::runtime().block_on(async {
                let root = tempfile::tempdir().unwrap();
                let store = RunStore::new(root.path());
                let run = SimulatedRun::new(job, &program).await;
                let point = Point::Record { written: *written, before_the_effects: false };
                assert_eq!(run.begin(&store, Some(point)).await, None, "{written}");
                let back = Input::Rollback { by: "ann".into(), why: String::new() };
                assert_eq!(run.resume(&store, &ann(), back).await, Outcome::Compensated, "{written}");
                let after = settled(&run).await;
                let differs = before.iter().zip(&after).find(|(a, b)| a != b);
                differs.map(|differs| format!("after {written} records: {differs:?}")).into_iter().collect()
            })
        });
        assert!(wrong.is_empty(), "{}: {wrong:#?}", job.playbook);
    }
}

#[test]
fn a_second_run_leaves_the_rollback_window_to_the_run_that_opened_it() {
    let program = shipped(ROLLBACK_WINDOW.playbook, "");
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let before = settled(&SimulatedRun::new(&ROLLBACK_WINDOW, &program).await).await;
        let whole = SimulatedRun::new(&ROLLBACK_WINDOW, &program).await;
        assert_eq!(whole.begin(&store, None).await, Some(Outcome::Done));
        // The first node has new programs, and the others have not.
        let is_second = |event: &Event| match event {
            Event::WorkFound { step, .. } => {
                whole.stored.plan.step(*step).key.ends_with("/cp2/kubeadm-upgrade-node")
            }
            _ => false,
        };
        let written = whole.events(&store).iter().position(is_second).unwrap();
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let run = SimulatedRun::new(&ROLLBACK_WINDOW, &program).await;
        let point = Point::Record { written, before_the_effects: true };
        assert_eq!(run.begin(&store, Some(point)).await, None);

        let folder = Path::new("/job");
        let second = planned(&run.cluster, &run.ports, &program, ROLLBACK_WINDOW.given, &[], folder).await;
        let said: Vec<String> = second
            .failed
            .blockers
            .iter()
            .map(|(_, failure)| format!("{}; {}", failure.message, failure.hint))
            .collect();
        let command = format!("`kup rollback {}`", run.run);
        assert!(said.iter().any(|said| said.contains(&command)), "{said:#?}");

        let back = Input::Rollback { by: "ann".into(), why: String::new() };
        assert_eq!(run.resume(&store, &ann(), back).await, Outcome::Compensated);
        assert_eq!(settled(&run).await, before);
        let third = planned(&run.cluster, &run.ports, &program, ROLLBACK_WINDOW.given, &[], folder).await;
        assert!(third.failed.blockers.is_empty(), "{:?}", third.failed.blockers);
    });
}
