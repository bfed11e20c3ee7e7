//! F77 to F81: a function of the whole cluster fails while an apiserver is newer than at the start. All servers stay Ready, and
//! a rollback ends the fault.

use serde_json::Value;

use super::pod_start::crash_loop;
use crate::object::{self, pod};
use crate::release::Release;
use crate::world::{FaultKind, World};

/// The workload of F78, without its node.
pub(crate) const OPERATOR: &str = "operator";

/// The faults that begin with the first new apiserver.
pub(crate) const KINDS: [FaultKind; 5] = [
    FaultKind::LostApi,
    FaultKind::OperatorCrash,
    FaultKind::LostServices,
    FaultKind::IdleScheduler,
    FaultKind::PodSecurity,
];

/// Returns whether the cluster has one of these faults now.
pub(crate) fn has(world: &World, kind: FaultKind) -> bool {
    world.faults.iter().any(|fault| fault.kind == kind) && is_upgraded(world)
}

fn is_upgraded(world: &World) -> bool {
    let initial = Release::parse_or_default(&world.shape.version);
    let mut servers = world.static_pods.iter().filter(|((_, component), _)| component == "kube-apiserver");
    servers.any(|(_, process)| Release::of_image(&process.image).is_some_and(|release| release > initial))
}

/// Counts these faults, and lets the operators crash or recover.
pub(crate) fn update(world: &mut World) {
    let faults: Vec<_> = world.faults.iter().filter(|fault| KINDS.contains(&fault.kind)).cloned().collect();
    for fault in faults {
        if is_upgraded(world) {
            world.fault_occurs(&fault.node, fault.kind);
        }
        if fault.kind == FaultKind::OperatorCrash {
            update_operator(world, &fault.node);
        }
    }
}

/// Returns whether a pod belongs to an operator that crashes now.
pub(super) fn crashes(world: &World, one: &Value) -> bool {
    let app = object::text(object::labels(one), "app");
    let mut faults = world.faults.iter().filter(|fault| fault.kind == FaultKind::OperatorCrash);
    faults.any(|fault| app == format!("{OPERATOR}-{}", fault.node)) && is_upgraded(world)
}

/// Sets the status of the running pods of a node's operator.
pub(crate) fn update_operator(world: &mut World, node: &str) {
    let now = world.clock.stamp();
    let label = format!("app={OPERATOR}-{node}");
    let pods: Vec<_> = world.store.read_pods_with("default", &label).collect();
    for one in pods.iter().filter(|one| pod::phase(one) == "Running" && !object::terminating(one)) {
        let has_crashed = one["status"]["containerStatuses"][0]["state"]["waiting"].is_object();
        if crashes(world, one) == has_crashed {
            continue;
        }
        world.store.update("pods", "default", object::name(one), |stored| {
            if has_crashed {
                pod::set_ready(stored, &now, 1);
            } else {
                pod::set_waiting(stored, &now, &crash_loop(one, (1, "Error")));
            }
        });
    }
}

/// Returns why an apiserver that behaves like this minor version refuses a pod (F81). The real rule came with v1.34.
/// Source: kubernetes/pod-security-admission, policy/check_hostProbesAndhostLifecycle.go
pub(crate) fn pod_security_violation(world: &World, new: &Value, minor: u16) -> Option<String> {
    if !has(world, FaultKind::PodSecurity) || u32::from(minor) <= world.shape.minor() {
        return None;
    }
    let container = &new["spec"]["containers"][0];
    let host = container["livenessProbe"]["httpGet"]["host"].as_str()?;
    Some(format!(
        "violates PodSecurity \"baseline:latest\": probe or lifecycle host (container {} uses probe or lifecycle host \"{host}\")",
        container["name"]
    ))
}
