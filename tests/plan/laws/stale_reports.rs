//! Components that fail during a run, while the API still shows their last report. The run must ask the components themselves.

use std::time::Duration;

use engine::event::{Event, Outcome};
use engine::scheduler::Input;
use operations::plan::planning::{self, PlanRequest};
use runtime::journal::RunStore;
use sim::node::reboot;
use sim::world::lock;
use sim::{Cluster, Fault, LawObserver, Shape};

use super::program;
use crate::support::service_hosts;
use crate::support::simulation::{Job, SimulatedRun, ann};

const STACKED: &str = "3+2@v1.33.4";
const EXTERNAL: &str =
    "version = \"v1.33.4\"\ncontrol_plane = 3\netcd = { hosts = 3 }\n[[pool]]\nname = \"w\"\ncount = 2\n";

/// The faults occur at the start of this stage.
const FIRST_STAGE: &str =
    "stage before { run command \"sleep 14\" on=local { allow no-undo \"it only waits\" } }";

/// What a run has done.
struct Ran {
    outcome: Option<Outcome>,
    /// The reason of its pause, or an empty text.
    reason: String,
    /// The steps after the first stage that have changed something.
    changed: Vec<String>,
}

/// Runs some steps on a node, after a fault. If the run pauses, reboots the host of the fault, and checks that the run then ends.
fn run(shape: &'static str, fault: &str, node: &str, steps: &[&str]) -> Ran {
    let stage = format!("stage work {{\n  each node in nodes(\"{node}\") {{\n{}\n  }}\n}}", steps.join("\n"));
    let program =
        program(&format!("use std/etcd, std/addon\n\nplaybook \"Stale\"\n\n{FIRST_STAGE}\n{stage}\n"));
    let fault = Fault::parse(fault).unwrap();
    sim::runtime().block_on(async {
        let job = Job { playbook: "stale", given: &[], shape };
        let world = SimulatedRun::with(vec![fault.clone()], &job, &program).await;
        let observer = LawObserver::start(&world.cluster);
        let folder = tempfile::tempdir().unwrap();
        let store = RunStore::new(folder.path());
        let outcome = world.begin(&store, None).await;
        assert_eq!(world.cluster.missed_faults(), [""; 0]);
        let reason = world.events(&store).into_iter().find_map(|event| match event {
            Event::RunPaused { reason } => Some(reason),
            _ => None,
        });
        let mut changed = world.changed(&store);
        changed.retain(|key| !key.starts_with("before"));
        if outcome == Some(Outcome::Paused) {
            reboot(&world.cluster.world, &fault.node);
            world.ports.clock.sleep(Duration::from_secs(120)).await;
            let again = Input::StartRun { by: "ann".into(), why: String::new() };
            assert_eq!(world.resume(&store, &ann(), again).await, Outcome::Done);
        }
        assert!(lock(&world.cluster.world).etcd.quorum());
        assert_eq!(observer.broken(), [""; 0]);
        Ran { outcome, reason: reason.unwrap_or_default(), changed }
    })
}

impl Ran {
    #[track_caller]
    fn pauses_before_any_change(&self, reason: &str) {
        assert!(self.reason.contains(reason), "{:?}: {}", self.outcome, self.reason);
        assert_eq!(self.changed, [""; 0]);
    }
}

const REBOOT: [&str; 4] = ["drain", "reboot always=true", "wait healthy", "uncordon"];

#[test]
fn no_control_plane_node_reboots_while_the_pod_of_a_stopped_member_looks_ready() {
    let reason = "etcd on cp3 is not ready (safety rule one-control-plane-at-a-time) <- etcd is not running on cp3; repair cp3";
    run(STACKED, "F67@cp3", "cp2", &REBOOT).pauses_before_any_change(reason);
    run(EXTERNAL, "F67@e3", "cp2", &REBOOT).pauses_before_any_change("etcd on e3 is not ready");
    run("3+2@v1.33.13+k3s1", "F67@cp3", "cp2", &REBOOT).pauses_before_any_change("on cp3 is not ready");
}

#[test]
fn a_local_command_for_a_control_plane_node_waits_for_a_stopped_member() {
    run(STACKED, "F67@cp3", "cp2", &["run command \"power-cycle ${node}\" on=local"])
        .pauses_before_any_change("etcd on cp3 is not ready");
}

#[test]
fn wait_healthy_does_not_believe_the_pod_of_a_stopped_member() {
    for scope in ["control_plane", "cluster", "node node=\"cp3\""] {
        let wait = format!("wait healthy {scope} {{ timeout 20s }}");
        let ran = run(STACKED, "F67@cp3", "cp2", &["package repository minor=v1.34 node=\"cp3\"", &wait]);
        assert!(ran.reason.contains("etcd on cp3 is not ready"), "{scope}: {}", ran.reason);
    }
}

#[test]
fn no_node_is_drained_while_another_one_without_power_looks_ready() {
    run(STACKED, "F68@cp3", "cp2", &REBOOT)
        .pauses_before_any_change("cp3 is not ready (safety rule one-control-plane");
    let both = "w1\", \"w2";
    run("3+3@v1.33.4", "F68@w2", both, &REBOOT)
        .pauses_before_any_change("w2 is NotReady, and `batch` allows only 1");
}

#[test]
fn a_wait_for_a_workload_does_not_believe_the_pods_of_a_node_without_power() {
    let waits = [
        ("soak 16s", "wait rollout daemonset \"kube-proxy\" namespace=\"kube-system\" { timeout 30s }"),
        ("soak 6s", "wait pods [\"kube-system/DaemonSet/kube-proxy\"] { timeout 30s }"),
    ];
    for (soak, wait) in waits {
        let ran = run(STACKED, "F68@w2", "w1", &["run command \"true\" on=local", soak, wait]);
        assert!(
            ran.reason.contains("has a stale Ready status <- node w2 still shows Ready"),
            "{wait}: {}",
            ran.reason
        );
    }
}

#[test]
fn a_plan_that_stops_each_member_in_turn_waits_for_a_broken_one() {
    let steps = ["stop static pods etcd", "start static pods etcd", "wait healthy etcd"];
    let program = program(&format!(
        "use std/etcd\n\nplaybook \"Stale\"\n\n{FIRST_STAGE}\nstage work {{\n  each node in control_plane {{\n{}\n  }}\n}}\n",
        steps.join("\n")
    ));
    sim::runtime().block_on(async {
        let job = Job { playbook: "stale", given: &[], shape: STACKED };
        let world = SimulatedRun::with(vec![Fault::parse("F67@cp3").unwrap()], &job, &program).await;
        let folder = tempfile::tempdir().unwrap();
        let store = RunStore::new(folder.path());
        assert_eq!(world.begin(&store, None).await, Some(Outcome::Paused));
        assert!(lock(&world.cluster.world).etcd.is_up("cp1"));
    });
}

#[test]
fn the_node_of_a_stopped_member_can_be_repaired() {
    let steps = [
        "reboot always=true { allow drain-first \"its kubelet cannot report\" }",
        "wait healthy control_plane",
    ];
    let program = program(&format!(
        "playbook \"Repair\"\n\n{FIRST_STAGE}\nstage work {{\n  each node in nodes(\"cp3\") {{\n{}\n  }}\n}}\n",
        steps.join("\n")
    ));
    sim::runtime().block_on(async {
        let job = Job { playbook: "repair", given: &[], shape: STACKED };
        let world = SimulatedRun::with(vec![Fault::parse("F67@cp3").unwrap()], &job, &program).await;
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(world.begin(&RunStore::new(folder.path()), None).await, Some(Outcome::Done));
        assert!(world.cluster.missed_faults().is_empty() && lock(&world.cluster.world).etcd.is_up("cp3"));
    });
}

#[test]
fn the_plan_says_that_kup_knows_no_host_of_etcd() {
    let warnings = |set: &str, has_hosts_file: bool| {
        let stage = format!("stage work {{ each node in {set} {{ reboot drained always=true }} }}");
        let program = program(&format!("playbook \"Reboot\"\n\n{stage}\n"));
        sim::runtime().block_on(async {
            let cluster = Cluster::start(Shape::from_toml(EXTERNAL).unwrap(), 7, Vec::new());
            let hosts = service_hosts(&cluster).filter(|_| has_hosts_file);
            let request = PlanRequest {
                program: &program,
                playbook_dir: "/job".into(),
                given: &Default::default(),
                hosts: hosts.as_deref(),
                without: &[],
                only: &[],
                accepted: &[],
                needs_sudo: false,
            };
            let planned = planning::plan(&cluster.ports(), request).await.unwrap();
            stdlib::unasked_servers(&planned.plan, &planned.session.inventory)
        })
    };
    assert!(warnings("control_plane", false)[0].starts_with("no etcd hosts are known"));
    assert_eq!(warnings("control_plane", true), [""; 0]);
    assert_eq!(warnings("workers", false), [""; 0]);
}
