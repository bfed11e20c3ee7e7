//! The setting `etcd_patch` gives each member of etcd a newer patch before an upgrade, and never pins its image.

use std::path::Path;
use std::time::Duration;

use engine::event::{Event, Outcome};
use engine::scheduler::Input;
use runtime::journal::RunStore;
use sim::world::lock;
use sim::{Cluster, Fault, Shape};

use crate::support::Kup;
use crate::support::simulation::{Given, Job, Point, SimulatedRun, ann, planned, shipped};

/// A run in which only etcd has work.
const ONLY_ETCD: Job = Job {
    playbook: "kubeadm-patch",
    given: &[("target", "v1.33.4"), ("etcd_patch", "3.5.32")],
    shape: "3+1@v1.33.4",
};

/// Returns the release of each member that runs.
fn members(cluster: &Cluster) -> Vec<String> {
    let world = lock(&cluster.world);
    world.etcd.members.values().filter(|member| member.up).map(|member| member.version.clone()).collect()
}

fn configuration(cluster: &Cluster) -> String {
    lock(&cluster.world).store.get("configmaps", "kube-system", "kubeadm-config").unwrap().to_string()
}

/// Runs a job to its end. Returns the run, its changes of etcd as `VERB NODE`, and its warnings.
async fn finish(job: &Job) -> (SimulatedRun, Vec<String>, String) {
    let root = tempfile::tempdir().unwrap();
    let store = RunStore::new(root.path());
    let run = SimulatedRun::new(job, &shipped(job.playbook, "")).await;
    let outcome = run.begin(&store, None).await;
    let events = run.events(&store);
    assert_eq!(outcome, Some(Outcome::Done), "{:#?}", &events[events.len().saturating_sub(8)..]);

    let mut changes = Vec::new();
    let mut all_warnings = Vec::new();
    for event in events {
        let Event::StepDone { step, changed, warnings, .. } = event else { continue };
        all_warnings.extend(warnings);
        let step = run.stored.plan.step(step);
        if changed {
            changes.push(format!("{} {}", step.action, step.node.as_deref().unwrap_or_default()));
        }
    }
    changes.retain(|change| {
        ["etcd snapshot", "patch etcd", "kubeadm upgrade apply"].iter().any(|verb| change.starts_with(verb))
    });
    (run, changes, all_warnings.join("\n"))
}

#[tokio::test(start_paused = true)]
async fn each_upgrade_saves_etcd_and_patches_each_member_before_kubeadm_runs() {
    let given: Given = &[("target", "v1.34.2"), ("etcd_patch", "3.5.32")];
    for playbook in ["kubeadm-minor", "kubeadm-and-os", "kubeadm-hops"] {
        let (run, changes, warnings) = finish(&Job { playbook, given, shape: "3+1@v1.33.4" }).await;

        let patches = ["patch etcd member cp1", "patch etcd member cp2", "patch etcd member cp3"];
        assert_eq!(changes, [&["etcd snapshot cp1"][..], &patches, &["kubeadm upgrade apply cp1"]].concat());
        assert_eq!(members(&run.cluster), ["3.6.5"; 3], "{playbook}");
        assert!(!warnings.contains("etcd"), "{warnings}");
    }
}

#[tokio::test(start_paused = true)]
async fn over_several_minor_versions_a_patch_comes_just_before_etcd_changes_its_own() {
    let given: Given = &[("target", "v1.37.3"), ("etcd_patch", "3.6.11")];
    let (run, changes, _) = finish(&Job { playbook: "kubeadm-hops", given, shape: "1+1@v1.35.12" }).await;

    let [save, apply] = ["etcd snapshot cp1", "kubeadm upgrade apply cp1"];
    assert_eq!(changes, [save, apply, save, "patch etcd member cp1", apply]);
    assert_eq!(members(&run.cluster), ["3.7.0"]);
}

/// With three members, etcd comes last. So only a single phase of kubeadm prints this warning.
#[tokio::test(start_paused = true)]
async fn kubeadm_keeps_a_newer_patch_and_the_warning_of_its_phase_reaches_the_user() {
    let given: Given = &[("target", "v1.35.12"), ("etcd_patch", "3.6.11")];
    let (run, _, warnings) = finish(&Job { playbook: "kubeadm-minor", given, shape: "3+1@v1.34.2" }).await;

    assert_eq!(members(&run.cluster), ["3.6.11"; 3]);
    let warning =
        "kubeadm: the desired etcd version \"3.6.6-0\" is older than the currently installed \"3.6.11-0\"";
    assert_eq!(warnings.matches(warning).count(), 3, "{warnings}");
}

#[test]
fn a_killed_run_leaves_no_tag_and_goes_forwards_or_backwards() {
    let program = shipped(ONLY_ETCD.playbook, "");
    let mut points = 0;
    for (change, goes_back) in (1..).step_by(3).zip([false, true].into_iter().cycle()) {
        let was_killed = sim::runtime().block_on(async {
            let root = tempfile::tempdir().unwrap();
            let store = RunStore::new(root.path());
            let run = SimulatedRun::new(&ONLY_ETCD, &program).await;
            let before = configuration(&run.cluster);
            if run.begin(&store, Some(Point::Change(change))).await.is_some() {
                return false;
            }
            assert_eq!(configuration(&run.cluster), before, "change {change}");
            assert!(members(&run.cluster).len() >= 2, "change {change}");

            let by = "ann".to_string();
            let why = String::new();
            let (input, outcome, release) = if goes_back {
                (Input::Rollback { by, why }, Outcome::Compensated, "3.5.21")
            } else {
                (Input::StartRun { by, why }, Outcome::Done, "3.5.32")
            };
            assert_eq!(run.resume(&store, &ann(), input).await, outcome, "change {change}");
            assert_eq!(members(&run.cluster), [release; 3], "change {change}");
            true
        });
        if !was_killed {
            break;
        }
        points += 1;
    }
    assert!(points > 5, "{points}");
}

#[test]
fn a_member_that_does_not_start_gets_its_old_image_back_and_the_others_stay() {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let job = Job {
            given: &[("target", "v1.34.2"), ("etcd_patch", "3.6.11")],
            shape: "3+1@v1.34.2",
            ..ONLY_ETCD
        };
        let fault = Fault::parse("F19@cp1").unwrap();
        let run = SimulatedRun::with(vec![fault], &job, &shipped(job.playbook, "")).await;

        // The fault would also stop the old release.
        let only_once = async {
            for _ in 0..600 {
                tokio::time::sleep(Duration::from_secs(1)).await;
                lock(&run.cluster.world).nodes["cp1"].faults.retain(|fault| fault.occurrences == 0);
            }
        };
        let (outcome, ()) = tokio::join!(run.begin(&store, None), only_once);
        assert_eq!(outcome, Some(Outcome::Paused));
        assert!(format!("{:?}", run.events(&store)).contains("etcd 3.6.11 does not start on cp1"));
        assert_eq!(members(&run.cluster), ["3.6.5"; 3]);
    });
}

#[test]
fn the_warning_names_the_value_that_settles_it() {
    for (target, value) in [("v1.34.2", "3.5.32"), ("v1.37.3", "3.5.32,3.6.11")] {
        let line = format!("upgrade {target} --steps --sim 3+1@v1.33.4");
        Kup::new().run(&line).exits(0).prints(&format!("`--set etcd_patch={value}`"));

        let settled = Kup::new().run(&format!("{line} --set etcd_patch={value}")).exits(0);
        assert!(!settled.stdout.contains("its members should be at"), "{}", settled.stdout);
    }
}

#[tokio::test(start_paused = true)]
async fn a_value_that_cannot_work_blocks_the_plan() {
    let external = "version = \"v1.33.4\"\ncontrol_plane = 1\netcd = { hosts = 3 }\n";
    let stacked = "version = \"v1.33.4\"\ncontrol_plane = 1\n";
    for (shape, fault, value, why) in [
        (stacked, None, "3.6.11", "3.6.11 in `etcd_patch` is not a patch upgrade for etcd 3.5.21"),
        (stacked, None, "1.34.2", "1.34.2 in `etcd_patch` is not a patch upgrade for etcd 3.5.21"),
        (stacked, None, "3.5.31,3.5.32", "two patch versions of etcd 3.5"),
        (stacked, Some("F45@cp1"), "3.5.32", "pins etcd to 3.5.21-0, which conflicts with `etcd_patch`"),
        (external, None, "3.5.32", "requires etcd to run as a kubeadm static pod"),
    ] {
        let faults = Vec::from_iter(fault.map(|fault| Fault::parse(fault).unwrap()));
        let cluster = Cluster::start(Shape::from_toml(shape).unwrap(), 7, faults);
        let given = [("target", "v1.34.2"), ("etcd_patch", value)];
        let program = shipped("kubeadm-minor", "");
        let plan = planned(&cluster, &cluster.ports(), &program, &given, &[], Path::new("/job")).await;

        let blockers: Vec<&str> =
            plan.failed.blockers.iter().map(|(_, failure)| failure.message.as_str()).collect();
        assert!(blockers.iter().any(|blocker| blocker.contains(why)), "{value}: {blockers:?}");
    }
}
