//! The heartbeats of kubelets and the leases of the control plane. Their times are calculated for each request, so that
//! no task has to write them every few seconds.

use std::time::Duration;

use serde_json::{Value, json};

use crate::clock::{micro_stamp, stamp};
use crate::object;
use crate::store::StoredObject;
use crate::world::{Heartbeat, Node, World};

/// How often a kubelet renews its lease.
const LEASE_RENEWAL: u64 = 10;
/// How often a kubelet reports an unchanged status.
const STATUS_REPORT: u64 = 300;
/// How often the leading controller manager or scheduler renews its lease.
const LEADER_RENEWAL: u64 = 2;

/// Returns the last state of a kubelet that the API knows.
pub(super) fn heartbeat_of<'a>(world: &'a World, node: &str) -> Option<&'a Heartbeat> {
    world.nodes.get(node)?.heartbeat.as_ref()
}

/// Returns the time of the last heartbeat that the kubelet of a node would have written by now. A kubelet that has just started
/// has not written one yet.
pub(crate) fn last_heartbeat(world: &World, host: &Node, node: &Value) -> Option<String> {
    let heartbeat = host.heartbeat.as_ref()?;
    let info = object::field_in(node, "status", "nodeInfo");
    let has_reported = *object::field(info, "bootID") == heartbeat.boot
        && *object::field(info, "kubeletVersion") == heartbeat.version;
    has_reported.then(|| stamp(last_report(heartbeat, world.now(), STATUS_REPORT)))
}

/// Returns the time of the last renewal that the holder of a lease would have written by now. Returns `None` for leases of
/// other holders.
pub(crate) fn last_renewal(world: &World, (namespace, name, version): StoredObject) -> Option<String> {
    let renewed = match (namespace, name) {
        ("kube-node-lease", node) => last_report(heartbeat_of(world, node)?, world.now(), LEASE_RENEWAL),
        ("kube-system", component @ ("kube-controller-manager" | "kube-scheduler")) => {
            let lease = version.read();
            let holder = lease["spec"]["holderIdentity"].as_str()?.split('_').next()?;
            let process = world.static_pod(holder, component).filter(|process| process.up)?;
            process.since + round_down(world.now().saturating_sub(process.since), LEADER_RENEWAL)
        }
        _ => return None,
    };
    Some(micro_stamp(renewed))
}

fn last_report(heartbeat: &Heartbeat, now: Duration, every: u64) -> Duration {
    let until = heartbeat.silent.unwrap_or(now);
    heartbeat.since + round_down(until.saturating_sub(heartbeat.since), every)
}

fn round_down(time: Duration, every: u64) -> Duration {
    Duration::from_secs(time.as_secs() / every * every)
}

/// Moves the leases of the control plane to a node where the component runs.
pub(super) fn move_leader_leases(world: &mut World) {
    for component in ["kube-controller-manager", "kube-scheduler"] {
        let Some(lease) = world.store.get("leases", "kube-system", component) else { continue };
        let holder = lease["spec"]["holderIdentity"].as_str().and_then(|h| h.split('_').next()).unwrap_or("");
        if world.component_up(holder, component) || !world.api_up() {
            continue;
        }
        let Some(next) = world.first_up(component).map(str::to_string) else { continue };
        let id = world.random.uuid();
        let now = micro_stamp(world.now());
        world.store.update("leases", "kube-system", component, |lease| {
            let transitions = lease["spec"]["leaseTransitions"].as_u64().unwrap_or(0);
            lease["spec"]["holderIdentity"] = json!(format!("{next}_{id}"));
            lease["spec"]["acquireTime"] = json!(now);
            lease["spec"]["renewTime"] = json!(now);
            lease["spec"]["leaseTransitions"] = json!(transitions + 1);
        });
    }
}
