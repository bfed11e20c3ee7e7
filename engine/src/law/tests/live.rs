//! Compares steps with clusters that have changed since the plan was made.

use super::*;
use crate::law::live::{
    LawConflict, LiveCluster, LiveServer, WorkerPlaces, conflict, depends_on_cluster, full_batch,
    held_without, own_undo_conflict,
};
use crate::law::{ServerProblem, ServerSeverity};
use crate::plan::ExpectedWork;

/// Returns three control plane nodes. `problem` is the one that is out of service, if there is one.
fn live(versions: [&str; 3], problem: &str) -> LiveCluster {
    let server = |(node, version): (&str, &str)| LiveServer {
        node: node.to_string(),
        version: version.parse().ok(),
        problem: (node == problem)
            .then(|| ServerProblem::new(ServerSeverity::Node, format!("{node} is not ready"))),
    };
    let control_plane = ["cp1", "cp2", "cp3"].into_iter().zip(versions).map(server);
    LiveCluster { control_plane: control_plane.collect(), ..LiveCluster::default() }
}

/// Returns the conflict of the first step with this verb and node, in a loop over a set.
fn found(set: &str, steps: &[&str], verb: &str, node: &str, live: &LiveCluster) -> Option<LawConflict> {
    let plan = planned(&cluster(OLD, OLD), &each(set, steps), &[]);
    let mut all = plan.steps.iter();
    let step = all.find(|step| step.action == verb && step.node.as_deref() == Some(node));
    let step = step.expect("the plan has the step");
    assert!(depends_on_cluster(step), "{verb}");
    conflict(step, (OLD, ""), live)
}

#[test]
fn a_control_plane_node_stays_in_service_while_another_one_is_out() {
    let drain = |node: &str, live: &LiveCluster| found("control_plane", &["drain"], "drain", node, live);
    assert_eq!(drain("cp1", &live([OLD; 3], "")), None);
    let conflict = drain("cp1", &live([OLD; 3], "cp3")).unwrap();
    assert_eq!(conflict.reason, "cp3 is not ready (safety rule one-control-plane-at-a-time)");
    assert_eq!(conflict.fix, "repair cp3, then run `kup resume`");
    assert_eq!(drain("cp3", &live([OLD; 3], "cp3")), None, "the broken node itself can be repaired");
    assert_eq!(found("workers", &["drain"], "drain", "w1", &live([OLD; 3], "cp3")), None);
    let allowed = ["allow one-control-plane-at-a-time \"a test cluster\"", "drain"];
    assert_eq!(found("control_plane", &allowed, "drain", "cp1", &live([OLD; 3], "cp3")), None);
}

#[test]
fn an_api_server_counts_with_its_real_version() {
    let install = |set: &str, node: &str, live: &LiveCluster| {
        let steps = ["drain", "install kubelet version=v1.34.2", "uncordon"];
        found(set, &steps, "install", node, live).map(|conflict| (conflict.law, conflict.reason))
    };
    assert_eq!(install("workers", "w1", &live([NEW; 3], "")), None);
    let (law, reason) = install("workers", "w1", &live([NEW, OLD, NEW], "")).unwrap();
    assert_eq!(law, Law::ControlPlaneFirst);
    assert_eq!(
        reason,
        "the kubelet on w1 would move to v1.34, but the API server on cp2 runs v1.33 (safety rule control-plane-first)"
    );
    assert_eq!(install("control_plane", "cp1", &live([NEW, OLD, OLD], "")), None);
    let (law, reason) = install("control_plane", "cp1", &live([OLD, NEW, NEW], "cp1")).unwrap();
    assert_eq!(law, Law::NoSkew);
    let expected = "the kubelet on cp1 would move to v1.34, but the API server on cp1 runs v1.33, and cp1 is not ready (safety rule no-skew)";
    assert_eq!(reason, expected);
}

#[test]
fn an_undo_restores_no_kubelet_that_is_newer_than_an_api_server() {
    let steps = ["drain", "install kubelet version=v1.33.4", "uncordon"];
    let plan = planned(&cluster(NEW, NEW), &each("workers", &steps), &[]);
    let install = plan.steps.iter().find(|step| step.action == "install").unwrap();

    assert_eq!(own_undo_conflict(install, Some(34), &live([NEW; 3], "")), None);
    let conflict = own_undo_conflict(install, Some(34), &live([OLD; 3], "")).unwrap();
    assert_eq!(conflict.law, Law::ControlPlaneFirst);
    assert_eq!(
        own_undo_conflict(install, Some(33), &live([OLD; 3], "")),
        None,
        "it has found the same version"
    );
}

#[test]
fn an_undo_restores_no_api_server_that_is_older_than_a_kubelet() {
    let plan =
        planned(&cluster(OLD, OLD), &each("control_plane", &["kubeadm upgrade apply to=v1.34.2"]), &[]);
    let upgrade = plan.steps.iter().find(|step| step.action == "kubeadm upgrade apply").unwrap();
    let upgrade = crate::plan::Step { undo: crate::plan::Undo::Itself, ..upgrade.clone() };
    let with_kubelet =
        |minor| LiveCluster { newest_kubelet: Some(("w2".into(), minor)), ..live([NEW, OLD, OLD], "") };

    assert_eq!(own_undo_conflict(&upgrade, Some(33), &with_kubelet(33)), None);
    let conflict = own_undo_conflict(&upgrade, Some(33), &with_kubelet(34)).unwrap();
    assert_eq!(
        conflict.reason,
        "the API server on cp1 would move to v1.33, but the kubelet on w2 runs v1.34 (safety rule no-skew)"
    );
}

#[test]
fn no_api_server_goes_back_while_a_worker_has_a_newer_kubelet() {
    let plan =
        planned(&cluster(OLD, OLD), &each("control_plane", &["kubeadm upgrade apply to=v1.34.2"]), &[]);
    let step = plan.steps.iter().find(|step| step.action == "kubeadm upgrade apply").unwrap();
    let law = |found, minor| {
        let cluster = LiveCluster { newest_kubelet: Some(("w2".into(), minor)), ..live([NEW; 3], "") };
        conflict(step, found, &cluster).map(|conflict| conflict.law)
    };

    assert_eq!(law((NEW, OLD), 34), Some(Law::NoSkew));
    assert_eq!(law((NEW, OLD), 33), None);
    assert_eq!(law((OLD, NEW), 35), None, "an upgrade reduces the skew");
}

#[test]
fn an_api_server_skips_no_minor_version_that_another_tool_has_brought() {
    let upgrade = |live: &LiveCluster| {
        let steps = ["kubeadm upgrade apply to=v1.34.2"];
        let found = found("control_plane", &steps, "kubeadm upgrade apply", "cp1", live);
        found.map(|conflict| conflict.law)
    };
    assert_eq!(upgrade(&live([OLD; 3], "")), None);
    assert_eq!(upgrade(&live(["v1.32.4", OLD, OLD], "")), Some(Law::OneMinorAtATime));
    assert_eq!(upgrade(&live([OLD, "v1.32.4", OLD], "")), Some(Law::NoSkew));
}

#[test]
fn new_kubelets_need_the_upgrade_of_their_api_servers() {
    let cluster = cluster(OLD, OLD);
    let stages = "stage backup { etcd snapshot into=\"./s\" }\n\
                  stage servers { upgrade control planes to=v1.34.2 }\n\
                  stage workers { upgrade workers to=v1.34.2 batch=2 }";
    let plan = planned(&cluster, stages, &[]);
    let held = |action: &str, node: &str| -> Vec<String> {
        let is_skipped = |id: &StepId| {
            let step = plan.step(*id);
            step.action == action && step.node.as_deref() == Some(node)
        };
        let skipped = plan.ids().find(is_skipped).expect("the plan has the step");
        let held = held_without(&plan, &cluster, skipped).into_iter().map(|id| plan.step(id));
        held.map(|step| format!("{} {}", step.action, step.node.as_deref().unwrap_or_default())).collect()
    };
    let workers = ["install w1", "install w2", "install w3", "install w4"];
    // The other control plane nodes have their own API servers.
    assert_eq!(held("kubeadm upgrade node", "cp2"), [&["install cp2"][..], &workers].concat());
    assert_eq!(held("kubeadm upgrade node", "w1"), [""; 0]);
    assert_eq!(held("drain", "cp2"), [""; 0]);
}

#[test]
fn failed_workers_use_places_of_a_batch() {
    let plan = planned(&cluster(OLD, OLD), &each("workers batch=3", &["drain"]), &[]);
    let judged = |places: WorkerPlaces<'_>| full_batch(&plan.steps[0], &places).map(|found| found.reason);
    let found = |taken: usize, failed: &[&str]| {
        judged(WorkerPlaces { batch: Some(3), taken, failed: failed.to_vec() })
    };
    assert_eq!(found(3, &[]), None);
    assert_eq!(found(2, &["w4"]), None);
    let reason = "w4 is NotReady, and `batch` allows only 3 out of service (safety rule budget)";
    assert_eq!(found(3, &["w4"]).as_deref(), Some(reason));
    let reason = "w3 and 1 more are NotReady, and `batch` allows only 3 out of service (safety rule budget)";
    assert_eq!(found(2, &["w3", "w4"]).as_deref(), Some(reason));
    let reason =
        "w4 is NotReady, and without an `each`, only one worker may be out of service (safety rule budget)";
    let without_each = judged(WorkerPlaces { batch: None, taken: 1, failed: vec!["w4"] });
    assert_eq!(without_each.as_deref(), Some(reason));
}

#[test]
fn an_undo_needs_the_drain_of_its_step() {
    let drain = |steps: &[&str], to: &str| {
        let task = "task empty (node: node = here)\n  ensures drained(node)\n{ run command \"a\" on=node }";
        let mut plan = planned(&cluster(OLD, OLD), &format!("{}\n{task}", each("workers", steps)), &[]);
        let is_install = |step: &Step| step.action == "install" && step.node.as_deref() == Some("w2");
        let at = plan.steps.iter().position(is_install).unwrap();
        plan.steps[at].work = ExpectedWork::Change { current: OLD.into(), desired: to.into() };
        let drain = drains(&plan).get(needs_drained(&plan.steps[at])?)?[0];
        is_repeatable(plan.step(drain)).then(|| plan.step(drain).key.clone())
    };
    let install = "install kubelet version=v1.34.2";
    assert_eq!(drain(&["drain", install, "uncordon"], NEW).as_deref(), Some("s/w2/drain"));
    assert_eq!(drain(&["drain", install, "uncordon"], "v1.33.5"), None, "a patch release needs no drain");
    assert_eq!(drain(&["allow drain-first \"a test\"", "drain", install], NEW), None);
    assert_eq!(drain(&["empty", install], NEW), None, "the command has its own undo");
}
