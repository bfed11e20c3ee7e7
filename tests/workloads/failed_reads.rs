//! A failed read is never an answer. Each distinct API read and read-only node command of a run fails once, and the run
//! must end like an undisturbed one.

use std::collections::BTreeSet;

use engine::params::GivenValue;
use engine::workloads::PlannedRoom;
use operations::plan::hash;
use operations::plan::planning::{self, PlanRequest};
use sim::LawObserver;
use sim::world::{ActiveFault, FaultKind};

use super::*;
use crate::support::read_injection::failing_reads;
use crate::support::simulation::shipped;
use crate::support::{side_by_side, tier};

const UPGRADE: &str = include_str!("../../playbooks/kubeadm-minor.kup");
const TARGET: Given = &[("target", "v1.34.2")];
const WEB: &str = r#"name = "web", replicas = 2, startup = "20s""#;

/// A run that can be repeated exactly.
struct Scenario {
    playbook: String,
    given: Given,
    shape: String,
    /// The fault that w1 gets when its kubelet restarts.
    fault: Option<FaultKind>,
    room: Option<PlannedRoom>,
}

/// A read, with the nodes that are cordoned at that time. The same request serves other decisions during a drain.
type Read = (String, Vec<String>);

/// What no failed read may change.
#[derive(Debug, PartialEq)]
struct End {
    outcome: Outcome,
    drained: BTreeSet<String>,
    cordoned: Vec<String>,
    stopped_workloads: Vec<String>,
    broken_laws: usize,
    has_skipped_laws: bool,
}

fn cordoned(world: &World) -> Vec<String> {
    let nodes = world.store.list("nodes").filter(|node| node["spec"]["unschedulable"] == true);
    nodes.map(|node| node["metadata"]["name"].as_str().unwrap().to_string()).collect()
}

impl Scenario {
    fn upgrade(shape: String) -> Scenario {
        Scenario { playbook: UPGRADE.to_string(), given: TARGET, shape, fault: None, room: None }
    }

    /// Executes the run, and fails the first occurrence of a read. Also returns all its reads.
    async fn run(&self, failed: Option<Read>) -> (End, BTreeSet<Read>) {
        let mut trial = Trial::of(&self.playbook, &self.shape, self.given, |_| ()).await;
        trial.run.stored.plan.room.clone_from(&self.room);
        if let Some(kind) = self.fault {
            trial.world(|world| {
                world.nodes["w1"].faults.push(ActiveFault { kind, occurrences: 0, since: None });
                world.faults.push(sim::Fault { kind, node: "w1".into() });
            });
        }
        let observer = LawObserver::start(&trial.run.cluster);

        let reads = Arc::new(Mutex::new(BTreeSet::new()));
        let seen = reads.clone();
        let world = trial.run.cluster.world.clone();
        trial.run.ports = failing_reads(&trial.run.ports, move |request| {
            let read = (request, cordoned(&lock(&world)));
            let is_chosen = failed.as_ref() == Some(&read);
            lock(&seen).insert(read) && is_chosen
        });

        let outcome = trial.begin().await;
        // This batch allows both workers to be out. Whether they are depends on which drain starts first.
        let is_intended =
            |law: &str| self.given.contains(&("batch", "2")) && law.contains("no worker is in service");
        let end = End {
            outcome,
            drained: trial.drained().into_iter().collect(),
            cordoned: trial.world(|world| cordoned(world)),
            stopped_workloads: trial.availability.stopped(),
            broken_laws: observer.broken().iter().filter(|law| !is_intended(law)).count(),
            has_skipped_laws: trial.journal().contains("some safety rules unchecked"),
        };
        (end, lock(&reads).clone())
    }

    /// Fails each read in a run of its own, and returns the end that all runs share. `covered` are nodes whose reads
    /// another node or another test covers.
    fn fail_each_read(&self, covered: &[&str]) -> End {
        let (expected, mut reads) = sim::runtime_without_io().block_on(self.run(None));
        assert!(!expected.has_skipped_laws, "{expected:?}");

        // Without its lock, a run does not start.
        reads.retain(|(request, _)| !request.contains("/leases/kup?"));
        for node in covered {
            reads.retain(|(request, cordoned)| {
                !request.contains(node) && !cordoned.iter().any(|name| name == node)
            });
        }
        let total = reads.len();
        let reads = tier::sweep(reads, 4);
        let of_api = reads.iter().filter(|(request, _)| request.starts_with("GET ")).count();
        println!("failing {} of {total} reads, {of_api} of them API requests", reads.len());

        let wrong = side_by_side(&reads, |read| {
            let run = || sim::runtime_without_io().block_on(self.run(Some(read.clone())));
            match std::panic::catch_unwind(run) {
                Err(_) => vec![format!("{read:?}: the run panicked")],
                Ok((_, sent)) if !sent.contains(read) => vec![format!("{read:?} was not sent again")],
                Ok((end, _)) if end != expected => vec![format!("{read:?}: {end:?}")],
                Ok(_) => Vec::new(),
            }
        });
        assert!(wrong.is_empty(), "expected {expected:?}, but:\n{}", wrong.join("\n"));
        expected
    }
}

/// Both workers drain together, and w1 has both pods. The last one must wait until w2 is back.
fn last_pod() -> Scenario {
    let playbook = REBOOT.replace("wait healthy", "read command \"sleep 50\" on=local\nwait healthy");
    Scenario { playbook, given: &[("batch", "2")], shape: crowded(WEB), fault: None, room: None }
}

#[test]
fn no_failed_read_evicts_a_last_pod() {
    let end = last_pod().fail_each_read(&[]);
    assert_eq!((end.outcome, end.stopped_workloads), (Outcome::Done, vec![]));
}

/// A sample of the reads would miss this one.
#[tokio::test(start_paused = true)]
async fn a_last_pod_stays_while_the_cordoned_nodes_are_unknown() {
    // Without this announcement, the drain would already wait for room.
    let lowest = [("shop/Deployment/web".to_string(), 0)].into();
    let scenario = Scenario { room: Some(PlannedRoom { lowest, ..PlannedRoom::default() }), ..last_pod() };
    let (_, reads) = scenario.run(None).await;
    let read = reads.into_iter().find(|(request, _)| request.contains("spec.unschedulable")).unwrap();
    let (end, _) = scenario.run(Some(read)).await;
    assert_eq!((end.outcome, end.stopped_workloads), (Outcome::Done, vec![]));
}

#[test]
fn no_failed_read_returns_a_broken_node_to_service() {
    let upgrade = Scenario { fault: Some(FaultKind::OpenFiles), ..Scenario::upgrade(shape(2, &[WEB])) };
    let reboot = Scenario {
        playbook: REBOOT.into(),
        given: &[],
        shape: shape(2, &[WEB]),
        fault: Some(FaultKind::Firewall),
        room: None,
    };
    for end in [reboot.fail_each_read(&[]), upgrade.fail_each_read(&["cp1"])] {
        assert!(!end.drained.contains("w2"));
        assert_eq!((end.outcome, end.cordoned), (Outcome::Paused, vec!["w1".to_string()]));
    }
}

#[test]
fn no_failed_read_stops_the_upgrade_of_a_single_node() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 1\nworkload = []\n";
    assert_eq!(Scenario::upgrade(shape.into()).fail_each_read(&[]).outcome, Outcome::Done);
}

#[test]
#[ignore = "takes two CPU minutes"]
fn no_failed_read_disturbs_the_upgrade_of_an_ha_control_plane() {
    let shape = "version = \"v1.33.4\"\ncontrol_plane = 3\nvirtual_address = \"keepalived\"\nworkload = []\n";
    assert_eq!(Scenario::upgrade(shape.into()).fail_each_read(&["cp3"]).outcome, Outcome::Done);
}

/// The hash and the verdict of a plan, or `None` if kup has refused to make one.
type PlanEnd = Option<(String, Probed)>;

/// What the probes of a plan have found.
#[derive(Debug, PartialEq)]
struct Probed {
    is_blocked: bool,
    warnings: Vec<String>,
}

/// Plans an upgrade, and fails the first occurrence of a read. Also returns all its reads.
async fn plan_upgrade(
    program: &dsl::program::Program,
    failed: Option<String>,
) -> (PlanEnd, BTreeSet<String>) {
    let cluster = Cluster::start(Shape::from_toml(&shape(1, &[WEB])).unwrap(), 7, Vec::new());
    let reads = Arc::new(Mutex::new(BTreeSet::new()));
    let seen = reads.clone();
    let ports = failing_reads(&cluster.ports(), move |read| {
        let is_chosen = failed.as_ref() == Some(&read);
        lock(&seen).insert(read) && is_chosen
    });

    let given = TARGET.iter().map(|(name, value)| (name.to_string(), GivenValue::set(*value))).collect();
    let request = PlanRequest {
        program,
        playbook_dir: "/job".into(),
        given: &given,
        hosts: None,
        without: &[],
        only: &[],
        accepted: &[],
        needs_sudo: false,
    };
    let planned = planning::plan(&ports, request).await.ok();
    let end = planned.map(|planned| (hash::of(&planned.plan, &planned.paths), verdict(&planned)));
    (end, lock(&reads).clone())
}

/// Returns what the probes have found.
fn verdict(planned: &planning::ProbedPlan) -> Probed {
    let failed = &planned.failed;
    let failures = failed.blockers.iter().chain(&failed.fails_now).chain(&failed.risks);
    let findings = planned.plan.steps.iter().flat_map(|step| step.work.findings());
    let messages =
        failures.map(|(_, failure)| failure.message.clone()).chain(findings.map(|one| one.message()));
    Probed { is_blocked: !failed.blockers.is_empty(), warnings: messages.collect() }
}

#[test]
fn no_failed_read_silently_changes_a_plan() {
    let program = shipped("kubeadm-minor", "");
    let plan = |failed| sim::runtime_without_io().block_on(plan_upgrade(&program, failed));
    let (expected, reads) = plan(None);
    let (expected_hash, expected) = expected.unwrap();
    assert!(!expected.is_blocked, "{expected:?}");

    let reads = tier::sweep(reads, 12);
    println!("failing {} reads", reads.len());
    let mut wrong = Vec::new();
    for read in reads {
        let (Some((hash, verdict)), _) = plan(Some(read.clone())) else { continue };
        let is_same = hash == expected_hash && verdict == expected;
        let names_gap = verdict.warnings.iter().any(|warning| !expected.warnings.contains(warning));
        if !is_same && !names_gap && !verdict.is_blocked {
            wrong.push(read);
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(start_paused = true)]
async fn the_forecast_lists_what_it_could_not_read() {
    let trial = Trial::new(&shape(2, &[WEB])).await;
    for resource in ["/deployments?", "/statefulsets?", "/services?", "/validatingwebhookconfigurations?"] {
        let ports = failing_reads(&trial.run.ports, move |request| request.contains(resource));
        let forecast = stdlib::drain_forecast::of_plan(&ports, &trial.run.stored.plan, &[], None).await;
        assert!(forecast.unknown.concat().contains("shutting down"), "{resource}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_continues_without_a_permission_and_shows_the_gap() {
    let database = r#"name = "db", kind = "StatefulSet", local_volumes = ["w1"]"#;
    let mut trial = Trial::new(&shape(2, &[database])).await;
    permissions::refuse(&mut trial, &["/persistentvolumeclaims/", "/cluster-autoscaler-status"]);
    permissions::refuse_if(&mut trial, http::StatusCode::FORBIDDEN, |address| address.ends_with("/apis"));

    assert_eq!(trial.begin().await, Outcome::Done);
    trial.status_has(&[
        "kup did not wait for volumes to detach",
        "kup is not allowed to read the Cluster Autoscaler status",
        "kup is not allowed to list the API groups",
    ]);
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_run_lists_the_steps_that_started_without_their_laws() {
    let mut trial = Trial::new(&shape(2, &[WEB])).await;
    permissions::refuse(&mut trial, &["tier%3Dcontrol-plane"]);

    trial.begin().await;
    trial.status_has(&["Warning for w1", "some safety rules unchecked."]);
}

#[tokio::test(start_paused = true)]
async fn a_rollback_shows_the_warnings_of_its_undos() {
    let command = r#"run command "touch /etc/new" { undo { run command "rm /etc/new" } }"#;
    let playbook = REBOOT.replace("reboot always=true", &format!("{command}\n    reboot always=true"));
    let playbook = playbook.replace("uncordon", "uncordon\n    read command \"false\"");
    let database = r#"name = "db", kind = "StatefulSet", local_volumes = ["w1"]"#;
    let mut trial = Trial::of(&playbook, &shape(2, &[database]), &[], |_| ()).await;
    assert_eq!(trial.begin().await, Outcome::Paused);
    tokio::time::sleep(Duration::from_secs(120)).await;

    permissions::refuse(&mut trial, &["/persistentvolumeclaims/"]);
    assert_eq!(trial.roll_back().await, Outcome::Compensated);
    trial.status_has(&["Warning for w1: kup did not wait for volumes to detach"]);
}
