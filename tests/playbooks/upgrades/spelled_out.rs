//! Two shipped playbooks spell out the steps of the task `upgrade control plane`. These tests fail if such a copy and
//! the task differ.

use engine::params::{self, GivenValue};
use engine::plan::{self, Plan, Step};
use sim::{Cluster, Shape};

use crate::support::simulation::shipped;

const REFERENCE: &str =
    "\nstage reference { each node in control_plane { upgrade control plane to=target } }\n";

/// Plans a shipped playbook with an appended stage `reference`, which calls the task.
fn plan_with(playbook: &str, given: &[(&str, &str)]) -> Plan {
    let inventory = sim::runtime().block_on(async {
        let cluster = Cluster::start(Shape::parse("3+1@v1.33.4").unwrap(), 7, Vec::new());
        stdlib::inventory::read(&cluster.ports(), None, &[]).await.unwrap()
    });
    let program = shipped(playbook, REFERENCE);
    let given = given.iter().map(|(name, value)| (name.to_string(), GivenValue::set(*value))).collect();
    let values = params::resolve(&program, &given, &inventory).unwrap();
    plan::build(&program, &inventory, &values).unwrap()
}

/// Describes what the steps of a lane do. `except` has the last parts of the keys that are left out.
fn lane(plan: &Plan, lane: &str, except: &[&str]) -> Vec<String> {
    let is_compared = |step: &&Step| step.key.strip_prefix(lane).is_some_and(|name| !except.contains(&name));
    let describe = |step: &Step| {
        let Step { action, args, timeout, retry, .. } = step;
        let mut undo: Vec<_> = step.undo.steps().iter().map(|undo| (&undo.action, &undo.args)).collect();
        // The task writes out the drain that a rollback adds to a plain `uncordon`.
        if action == "uncordon" && undo.is_empty() {
            let drain = plan.steps.iter().filter(is_compared).find(|step| step.drains());
            undo.extend(drain.map(|drain| (&drain.action, &drain.args)));
        }
        format!("{action} {args:?}, timeout {timeout}, {retry:?}, undo {undo:?}")
    };
    plan.steps.iter().filter(is_compared).map(describe).collect()
}

/// Compares the copy with the task, on the first control plane node and on another one.
#[track_caller]
fn has_the_steps_of_the_task(plan: &Plan, own_steps: &[&str]) {
    for node in ["cp1", "cp2"] {
        let copy = lane(plan, &format!("control_plane/{node}/"), own_steps);
        let task = lane(plan, &format!("reference/{node}/"), &[]);
        assert!(!task.is_empty(), "the task has no steps on {node}");
        assert_eq!(copy, task, "the playbook and the task differ on {node}");
    }
}

#[test]
fn kubeadm_minor_has_the_steps_of_the_task() {
    // No value is the default, so the test finds a parameter that is not passed on.
    let given = [
        ("target", "v1.34.2"),
        ("emptydir", "delete"),
        ("unmanaged", "delete"),
        ("grace", "90s"),
        ("mirror", "https://pkgs.k8s.io/core:/stable:"),
        ("key", "fetch"),
        ("patches", "/etc/kubernetes/patches"),
        ("skip_phases", "[addon/kube-proxy]"),
        ("ignore_preflight_errors", "[Swap]"),
    ];
    has_the_steps_of_the_task(&plan_with("kubeadm-minor", &given), &[]);
}

#[test]
fn kubeadm_and_os_has_the_steps_of_the_task_around_its_own() {
    let given = [
        ("target", "v1.34.2"),
        ("emptydir", "delete"),
        ("unmanaged", "delete"),
        ("ignore_preflight_errors", "[Swap]"),
    ];
    // The first drain is for the operating system, and the second one for the kubelet.
    let own_steps = ["os-updates", "drain", "os-upgrade", "reboot"];
    has_the_steps_of_the_task(&plan_with("kubeadm-and-os", &given), &own_steps);
}
