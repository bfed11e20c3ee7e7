//! What a run takes from a cluster comes back without its journal. The state of the simulation is the judge, and not what
//! kup reports.

pub(crate) mod commands;
mod released;

use std::path::Path;
use std::time::Duration;

use dsl::program::Program;
use dsl::source::{LoadError, Loader};
use engine::event::{Event, Outcome};
use engine::scheduler::Input;
use runtime::journal::RunStore;
use runtime::port::Command;
use serde_json::{Value, json};
use sim::Fault;
use sim::world::lock;

use crate::support::simulation::{Given, JOIN, Job, LEAVE, Point, SimulatedRun, ann, planned, shipped};
use crate::support::{side_by_side, tier};

/// Three control plane nodes with a virtual address, and a Deployment with one replica.
const SHAPE: &str = r#"version = "v1.33.4"
control_plane = 3
virtual_address = "kube-vip"
pool = [{ name = "w", count = 2 }]
workload = [{ name = "wiki", namespace = "shop", startup = "20s" }]
"#;

/// The commands of std/load-balancer. A worker is out of it while this machine has a file with its name.
const OUT: (&str, &str) = ("lb_leave", "touch");
const IN: (&str, &str) = ("lb_join", "rm -f");

/// An upgrade that takes everything that kup can take.
const UPGRADE: Job = Job {
    playbook: "kubeadm-minor",
    given: &[("target", "v1.34.2"), ("surge", "true"), ("move_once", "true"), LEAVE, JOIN, OUT, IN],
    shape: SHAPE,
};

const RELEASE: Job = Job { playbook: "release", given: &[JOIN, OUT, IN], shape: SHAPE };

/// The time after which the lock of a killed process has expired.
const LOCK: Duration = Duration::from_secs(61);

/// Loads a shipped playbook with the extension std/load-balancer.
struct Extended(&'static str);

impl Loader for Extended {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        if path == "extended.kup" {
            return Ok(format!("playbook std/{}\nuse std/load-balancer\n", self.0));
        }
        operations::library::shipped::text(path).map(str::to_string).ok_or(LoadError::NotFound)
    }
}

fn extended(playbook: &'static str) -> Program {
    let checked = dsl::check("extended.kup", &Extended(playbook), stdlib::PRELUDE);
    checked.program.unwrap_or_else(|| panic!("{playbook}: {:?}", checked.diagnostics))
}

/// Returns everything that kup can take from a cluster. Each line begins with its node.
fn state(run: &SimulatedRun) -> Vec<String> {
    let world = lock(&run.cluster.world);
    let mut lines = Vec::new();
    for node in world.nodes.values() {
        let name = &node.name;
        let object = world.store.get("nodes", "", name).cloned().unwrap_or_default();
        let metadata = &object["metadata"];
        let taints = object["spec"]["taints"].as_array().cloned().unwrap_or_default();
        let is_lasting = |taint: &&Value| !taint["key"].as_str().unwrap().starts_with("node.kubernetes.io/");
        // kubeadm v1.34 removes its own annotation.
        let annotations = metadata["annotations"].as_object().into_iter().flat_map(|all| all.keys());
        let annotations: Vec<&String> = annotations.filter(|key| !key.ends_with("/cri-socket")).collect();
        let is_note = |path: &&str| path.ends_with(".held") || path.ends_with("/out-of-service");
        let notes: Vec<&str> = node.files.under("/var/lib/kup").filter(is_note).collect();
        let manifests: Vec<&str> = node.files.under("/etc/kubernetes/manifests").collect();

        lines.push(format!("{name} cordoned {}", object["spec"]["unschedulable"] == true));
        lines.push(format!("{name} taints {}", json!(taints.iter().filter(is_lasting).collect::<Vec<_>>())));
        lines.push(format!("{name} marks {} {annotations:?}", metadata["labels"]));
        lines.push(format!("{name} holds {:?}", node.packages.held));
        lines.push(format!("{name} notes {notes:?}"));
        lines.push(format!("{name} manifests {manifests:?}"));
        lines.push(format!("{name} kubelet {}", node.kubelet_active));
        lines.push(format!("{name} balancer {}", !world.local_files.exists(name)));
    }
    for pod in world.store.list("pods") {
        if pod["metadata"]["annotations"]["kup.dev/replaced"].is_string() {
            lines.push(format!("{} surge", pod["spec"]["nodeName"].as_str().unwrap()));
        }
    }
    lines
}

/// Returns the lines of the state that were not there before.
fn left(before: &[String], run: &SimulatedRun) -> Vec<String> {
    state(run).into_iter().filter(|line| !before.contains(line)).collect()
}

/// Runs a job from a machine that has no earlier journal. Returns how it ends, and the messages of its failures.
async fn elsewhere(first: &SimulatedRun, job: &Job, program: &Program) -> (Outcome, String) {
    let root = tempfile::tempdir().unwrap();
    let store = RunStore::new(root.path());
    let run = first.only(&[], job, program).await;
    let outcome = run.begin(&store, None).await.unwrap();
    let mut failures = String::new();
    for event in run.events(&store) {
        if let Event::StepFailed { failure, .. } = event {
            failures.push_str(&format!("{}; {}\n", failure.message, failure.hint));
        }
    }
    (outcome, failures)
}

/// Starts a job, kills kup, and throws its journal away.
async fn killed(run: SimulatedRun, point: Point) -> SimulatedRun {
    let root = tempfile::tempdir().unwrap();
    assert_eq!(run.begin(&RunStore::new(root.path()), Some(point)).await, None, "{point:?}");
    run.ports.clock.sleep(LOCK).await;
    run
}

/// Returns the messages with which std/validate refuses a cluster.
async fn refusals_of_validate(run: &SimulatedRun) -> Vec<String> {
    let given: Given = &[("writes", "false")];
    let plan =
        planned(&run.cluster, &run.ports, &shipped("validate", ""), given, &[], Path::new("/job")).await;
    let findings = plan.failed.blockers.into_iter().flat_map(|(_, failure)| failure.findings);
    findings.filter(|finding| finding.kind == "leftover").map(|finding| finding.message()).collect()
}

/// Returns the number of changes of an undisturbed run.
fn changes_of(job: &Job, program: &Program) -> usize {
    sim::runtime().block_on(async {
        let root = tempfile::tempdir().unwrap();
        let store = RunStore::new(root.path());
        let run = SimulatedRun::new(job, program).await;
        let before = state(&run);
        assert_eq!(run.begin(&store, None).await, Some(Outcome::Done));
        assert_eq!((left(&before, &run), refusals_of_validate(&run).await), (Vec::new(), Vec::new()));
        run.end(&store).await.changes
    })
}

/// Kills the upgrade after each change. `kup abort` changes nothing on a cluster, so this is also what it leaves.
#[test]
fn after_a_kill_at_any_point_validate_names_the_leftovers_and_release_returns_them() {
    let upgrade = extended(UPGRADE.playbook);
    let release = extended(RELEASE.playbook);
    let points = tier::sweep(1..=changes_of(&UPGRADE, &upgrade), 12);
    let seen = std::sync::Mutex::new(std::collections::BTreeSet::new());

    let wrong = side_by_side(&points, |point| {
        sim::runtime().block_on(async {
            let run = SimulatedRun::new(&UPGRADE, &upgrade).await;
            let before = state(&run);
            let run = killed(run, Point::Change(*point)).await;
            let mut wrong = Vec::new();

            let named = refusals_of_validate(&run).await;
            for line in left(&before, &run) {
                let words: Vec<&str> = line.split(' ').collect();
                seen.lock().unwrap().insert(words[1].to_string());
                if !named.iter().any(|message| message.split(':').next().unwrap().contains(words[0])) {
                    wrong.push(format!("change {point}: std/validate does not name `{line}`: {named:?}"));
                }
            }

            let (outcome, failures) = elsewhere(&run, &RELEASE, &release).await;
            run.ports.clock.sleep(Duration::from_secs(600)).await;
            let (left, named) = (left(&before, &run), refusals_of_validate(&run).await);
            if outcome != Outcome::Done || !left.is_empty() || !named.is_empty() {
                wrong
                    .push(format!("change {point}: {outcome:?}, {failures}, left {left:?}, named {named:?}"));
            }
            wrong
        })
    });

    assert!(
        wrong.is_empty(),
        "{} at {} points: {:#?}",
        wrong.len(),
        points.len(),
        &wrong[..wrong.len().min(12)]
    );
    let seen = Vec::from_iter(seen.into_inner().unwrap());
    if tier::is_long() {
        assert_eq!(seen, ["balancer", "cordoned", "holds", "manifests", "marks", "notes", "surge", "taints"]);
    }
}

#[test]
fn after_a_kill_at_any_point_a_new_upgrade_finishes_the_leftovers() {
    let upgrade = extended(UPGRADE.playbook);
    let points = tier::sweep((1..=changes_of(&UPGRADE, &upgrade)).step_by(5), 6);
    let wrong = side_by_side(&points, |point| {
        sim::runtime().block_on(async {
            let run = SimulatedRun::new(&UPGRADE, &upgrade).await;
            let before = state(&run);
            let run = killed(run, Point::Change(*point)).await;
            // The commands of the old run end.
            run.ports.clock.sleep(Duration::from_secs(600)).await;

            let (outcome, failures) = elsewhere(&run, &UPGRADE, &upgrade).await;
            let (left, named) = (left(&before, &run), refusals_of_validate(&run).await);
            let is_clean = outcome == Outcome::Done && left.is_empty() && named.is_empty();
            Vec::from_iter(
                (!is_clean).then(|| format!("change {point}: {outcome:?}, {failures}, {left:?}, {named:?}")),
            )
        })
    });
    assert!(wrong.is_empty(), "{} of {}: {:#?}", wrong.len(), points.len(), &wrong[..wrong.len().min(12)]);
}

#[tokio::test(start_paused = true)]
async fn a_control_plane_node_comes_back_after_an_abort_and_the_loss_of_the_journal() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 3\nvirtual_address = \"keepalived\"\nworkload = []\n";
    let job = Job { given: &[("target", "v1.34.2"), LEAVE, JOIN], shape, ..UPGRADE };
    let fails = "\nat restart kubelet where name == \"cp2\" { after { read command \"cat /nothing\" } }\n";
    let run = SimulatedRun::new(&job, &shipped(job.playbook, fails)).await;
    let before = state(&run);
    let has_keepalived = || lock(&run.cluster.world).nodes["cp2"].services["keepalived"].active;

    let root = tempfile::tempdir().unwrap();
    let store = RunStore::new(root.path());
    assert_eq!(run.begin(&store, None).await, Some(Outcome::Paused));
    let abort = Input::Abort { by: "ann".into(), why: "no time".into() };
    assert_eq!(run.resume(&store, &ann(), abort).await, Outcome::Failed);
    root.close().unwrap();

    let named = refusals_of_validate(&run).await;
    assert!(
        named.len() == 1 && named[0].starts_with("cp2: out of service (keepalived is stopped"),
        "{named:?}"
    );
    assert!(!has_keepalived());
    assert_eq!(release(&run, &[JOIN]).await.0, Outcome::Done);
    assert_eq!((left(&before, &run), has_keepalived()), (Vec::new(), true));
}

/// Returns a cluster on which no run has begun.
async fn untouched(shape: &'static str) -> SimulatedRun {
    SimulatedRun::new(&Job { shape, given: &[], ..RELEASE }, &shipped("release", "")).await
}

async fn release(run: &SimulatedRun, given: Given) -> (Outcome, String) {
    elsewhere(run, &Job { given, ..RELEASE }, &shipped("release", "")).await
}

async fn enter(run: &SimulatedRun, node: &str, line: &str) {
    let output = run.ports.shells.on(node).run(&Command::change(line.split(' '))).await.unwrap();
    assert!(output.ok(), "{line}: {output:?}");
}

async fn write(run: &SimulatedRun, node: &str, path: &str, text: &str) {
    enter(run, node, &format!("mkdir -p {}", path.rsplit_once('/').unwrap().0)).await;
    run.ports.shells.on(node).write(path, text.as_bytes(), 0o600).await.unwrap();
}

async fn patch(run: &SimulatedRun, node: &str, patch: Value) {
    let nodes: kube::Api<k8s_openapi::api::core::v1::Node> = kube::Api::all(run.ports.kube.clone().unwrap());
    nodes.patch(node, &kube::api::PatchParams::default(), &kube::api::Patch::Merge(patch)).await.unwrap();
}

const NO_SCALE_DOWN: &str = "cluster-autoscaler.kubernetes.io/scale-down-disabled";
const NO_TRAFFIC: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// The files and annotations are written here as kup 0.4.0 wrote them.
#[tokio::test(start_paused = true)]
async fn release_reads_the_formats_of_0_4_0_and_keeps_what_people_have_set() {
    let run = untouched(SHAPE).await;
    patch(&run, "w1", json!({ "metadata": { "annotations": { NO_SCALE_DOWN: "true" } } })).await;
    patch(&run, "w2", json!({ "spec": { "unschedulable": true } })).await;
    enter(&run, "w1", "apt-mark unhold kubectl").await;
    write(&run, "cp1", "/etc/kubernetes/kup-stopped/own.yaml", "of a person").await;
    let before = state(&run);

    // A person has uncordoned w1, and its marks have stayed.
    let annotations = json!({ "kup.dev/cordoned": "old", "kup.dev/marks": NO_TRAFFIC });
    patch(
        &run,
        "w1",
        json!({ "metadata": { "annotations": annotations, "labels": { NO_TRAFFIC: "true" } } }),
    )
    .await;
    write(&run, "w1", "/var/lib/kup/20261121-120305-4f2a-a2906e1d50.held", "kubelet\n").await;
    enter(&run, "w1", "apt-mark unhold kubelet").await;
    let mark =
        "{\"addresses\":[\"10.0.0.12\"],\"balancer\":true,\"holders\":[{\"pod\":\"kube-vip.yaml\"}]}\n";
    write(&run, "cp2", "/var/lib/kup/out-of-service", mark).await;
    for (node, file) in [("cp2", "kube-vip.yaml"), ("cp3", "etcd.yaml")] {
        enter(&run, node, "mkdir -p /etc/kubernetes/kup-stopped").await;
        enter(&run, node, &format!("mv /etc/kubernetes/manifests/{file} /etc/kubernetes/kup-stopped/{file}"))
            .await;
    }
    run.ports.shells.here().run(&Command::change(["sh", "-c", "touch cp2"])).await.unwrap();
    run.ports.clock.sleep(LOCK).await;

    let named = [
        "cp2: out of service (kube-vip is stopped, removed from the API load balancer)",
        "cp3: etcd is stopped",
        &format!(
            "w1: the package hold on kubelet was not restored, still has {NO_TRAFFIC} and kup.dev/cordoned"
        ),
    ];
    assert_eq!(refusals_of_validate(&run).await, named);

    // Only the command of the user can put cp2 back into the load balancer.
    let (outcome, failures) = release(&run, &[]).await;
    assert!(outcome == Outcome::Paused && failures.contains("--set api_join=COMMAND"), "{failures}");
    assert_eq!(left(&before, &run), ["cp2 notes [\"/var/lib/kup/out-of-service\"]", "cp2 balancer false"]);
    assert_eq!(release(&run, &[JOIN]).await.0, Outcome::Done);
    assert_eq!(left(&before, &run), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn release_starts_only_a_kubelet_that_kup_has_stopped() {
    let run = untouched("1+2@v1.33.4").await;
    for node in ["w1", "w2"] {
        enter(&run, node, "systemctl stop kubelet").await;
    }
    let before = state(&run);
    write(&run, "w1", "/run/kup/kubelet-stopped", "").await;
    run.ports.clock.sleep(LOCK).await;

    assert_eq!(release(&run, &[]).await.0, Outcome::Done);
    assert_eq!(left(&before, &run), ["w1 kubelet true"]);
}

#[tokio::test(start_paused = true)]
async fn release_does_not_start_a_member_of_etcd_in_the_middle_of_a_restore() {
    let run = untouched("3+1@v1.33.4").await;
    write(&run, "cp2", "/var/lib/kup/etcd-restored", "old\n").await;
    enter(&run, "cp2", "mkdir -p /etc/kubernetes/kup-stopped").await;
    enter(&run, "cp2", "mv /etc/kubernetes/manifests/etcd.yaml /etc/kubernetes/kup-stopped/etcd.yaml").await;
    let before = state(&run);

    let (outcome, failures) = release(&run, &[]).await;
    assert!(
        outcome == Outcome::Paused && failures.contains("not all members have been restored"),
        "{failures}"
    );
    assert_eq!(state(&run), before);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_could_not_run_pods_stays_cordoned_until_a_person_uncordons_it() {
    let run = untouched("1+2@v1.33.4").await;
    let before = state(&run);
    let annotations =
        json!({ "kup.dev/cordoned": "old", "kup.dev/broken": "pod shop/db-0 is not running on it" });
    patch(
        &run,
        "w1",
        json!({ "metadata": { "annotations": annotations }, "spec": { "unschedulable": true } }),
    )
    .await;

    let (outcome, failures) = release(&run, &[]).await;
    let stays = "w1 stays cordoned by run old, because pod shop/db-0 is not running on it";
    assert!(outcome == Outcome::Paused && failures.contains(stays), "{failures}");
    assert!(state(&run).contains(&"w1 cordoned true".to_string()));

    patch(&run, "w1", json!({ "spec": { "unschedulable": null } })).await;
    assert_eq!(release(&run, &[]).await.0, Outcome::Done);
    assert_eq!(state(&run), before);
}

/// The new kubelet does not start, or the network of the node is broken.
#[tokio::test(start_paused = true)]
async fn a_broken_node_stays_cordoned_and_out_of_its_load_balancer() {
    let job = Job { given: &[("target", "v1.34.2"), OUT, IN], shape: "1+3@v1.33.4", ..UPGRADE };
    for (fault, why) in [("F23@w1", "w1 is not healthy"), ("F25@w1", "pods fail to start")] {
        let root = tempfile::tempdir().unwrap();
        let run = SimulatedRun::with(vec![Fault::parse(fault).unwrap()], &job, &extended(job.playbook)).await;
        let before = state(&run);
        assert_eq!(run.begin(&RunStore::new(root.path()), None).await, Some(Outcome::Paused), "{fault}");
        let cordon = json!({ "metadata": { "annotations": { "kup.dev/cordoned": "old" } }, "spec": { "unschedulable": true } });
        patch(&run, "w1", cordon.clone()).await;
        patch(&run, "w3", cordon).await;
        run.ports.clock.sleep(Duration::from_secs(900)).await;

        let (outcome, failures) =
            elsewhere(&run, &Job { given: &[OUT, IN], ..RELEASE }, &extended("release")).await;
        assert!(outcome == Outcome::Paused && failures.contains(why), "{fault}: {failures}");
        let left = left(&before, &run);
        assert!(left.contains(&"w1 cordoned true".to_string()), "{fault}: {left:?}");
        assert!(fault != "F23@w1" || left.contains(&"w1 balancer false".to_string()), "{left:?}");
        assert!(!left.contains(&"w3 cordoned true".to_string()), "{fault}: {left:?}");
    }
}
