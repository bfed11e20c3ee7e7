//! Makes room for a pod that fits on no node, by deleting pods with a lower priority. Unlike the real scheduler, it does not even try
//! to spare the pods of PDBs, other than by their priority.

use serde_json::Value;

use super::cache::{ControllerCache, Resources};
use super::scheduler::allows;
use crate::object::{self, pod};
use crate::world::World;
use crate::world::deletion::delete_pod;

pub(super) fn priority(pod: &Value) -> i64 {
    object::field_in(pod, "spec", "priority").as_i64().unwrap_or(0)
}

/// Deletes the fewest pods after which a pod fits on a node that `suits` it. Returns whether there is such a node.
pub(super) fn make_room(
    world: &mut World,
    cache: &ControllerCache,
    new: &Value,
    suits: impl Fn(usize) -> bool,
) -> bool {
    if new["spec"]["preemptionPolicy"] == "Never" {
        return false;
    }

    let mut best: Option<(i64, Vec<(String, String)>)> = None;
    for index in cache.sorted.iter().copied().filter(|index| suits(*index)) {
        let Some((name, node)) = cache.node_at(index).filter(|(_, node)| !node.cordoned && allows(new, node))
        else {
            continue;
        };
        let mut pods = Vec::from_iter(world.store.pods_on(name).filter(|one| !pod::finished(one)));
        pods.retain(|one| !object::terminating(one) || priority(one) >= priority(new));
        pods.sort_by_key(|one| (-priority(one), !pod::ready(one)));

        // Keep all pods that leave room, the most important ones first.
        let (mut used, mut victims) = (Resources::default(), Vec::new());
        for one in pods {
            let with_it = used.plus(Resources::needed_by(one));
            if priority(one) >= priority(new) || node.offers.have_room(with_it, Resources::needed_by(new)) {
                used = with_it;
            } else {
                victims.push(one);
            }
        }
        let highest = victims.first().map_or(i64::MIN, |one| priority(one));
        let is_better =
            best.as_ref().is_none_or(|(known, others)| (highest, victims.len()) < (*known, others.len()));
        if is_better && node.offers.have_room(used, Resources::needed_by(new)) {
            best = Some((highest, victims.into_iter().map(|one| object::key(one)).collect()));
        }
    }

    let now = world.clock.stamp();
    let Some((_, victims)) = best else { return false };
    for (namespace, name) in victims {
        let condition = (
            "DisruptionTarget",
            "True",
            "PreemptionByScheduler",
            "preempting for a pod with a higher priority",
        );
        world.store.update("pods", &namespace, &name, |pod| object::set_condition(pod, condition, &now));
        delete_pod(world, &namespace, &name);
    }
    true
}
