//! Required topology spread, as in the scheduler's PodTopologySpread filter.
//! <https://kubernetes.io/docs/concepts/scheduling-eviction/topology-spread-constraints/>

use rustc_hash::FxHashMap;
use serde_json::{Value, json};

use super::cache::{ControllerCache, NodeSummary};
use super::scheduler::{selects, tolerates, untolerated};
use crate::object::{self, label_selector, pod};
use crate::world::World;

/// Returns the spread constraints that can keep a pod Pending.
pub(super) fn constraints(object: &Value) -> impl Iterator<Item = &Value> {
    let all = object::items(object::field_in(object, "spec", "topologySpreadConstraints"));
    all.filter(|rule| rule["whenUnsatisfiable"] == "DoNotSchedule")
}

/// Returns a filter for the nodes on which a pod keeps its constraints.
pub(super) fn filter<'a>(
    world: &World,
    cache: &'a ControllerCache,
    object: &'a Value,
) -> impl Fn(&NodeSummary) -> bool + use<'a> {
    let mut allowed = Vec::new();
    for rule in constraints(object) {
        let mut domains = count_pods(world, cache, object, rule);
        let has_enough = domains.len() as i64 >= rule["minDomains"].as_i64().unwrap_or(1);
        let least = domains.values().copied().min().filter(|_| has_enough).unwrap_or(0);
        let own = i64::from(label_selector::selects(&rule["labelSelector"], object::labels(object)));
        domains.retain(|_, pods| *pods + own - least <= rule["maxSkew"].as_i64().unwrap_or(1));
        allowed.push((rule, domains));
    }
    move |node| {
        allowed.iter().all(|(rule, open)| domain(node, rule).is_some_and(|name| open.contains_key(name)))
    }
}

/// Returns how many of the pods that a constraint selects are in each of its domains.
fn count_pods<'c>(
    world: &World,
    cache: &'c ControllerCache,
    object: &Value,
    rule: &Value,
) -> FxHashMap<&'c str, i64> {
    let mut on_nodes: FxHashMap<&str, i64> = FxHashMap::default();
    for other in world.store.list_in("pods", object::namespace(object)) {
        let labels = object::labels(other);
        let is_equal = |key: &str| object::labels(object).get(key).is_none_or(|own| labels[key] == *own);
        if label_selector::selects(&rule["labelSelector"], labels)
            && object::items(&rule["matchLabelKeys"]).filter_map(Value::as_str).all(is_equal)
            && !(object::terminating(other) || pod::finished(other))
        {
            *on_nodes.entry(pod::node(other)).or_default() += 1;
        }
    }

    // A real cluster adds this taint to a cordoned node. By default, tainted nodes count, although they take no pod.
    let cordon = json!({"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"});
    let mut domains = FxHashMap::default();
    for (name, node) in cache.sorted.iter().filter_map(|index| cache.node_at(*index)) {
        let is_tainted =
            untolerated(object, node, false) > 0 || (node.cordoned && !tolerates(object, &cordon));
        let counts = constraints(object).all(|rule| domain(node, rule).is_some())
            && (rule["nodeAffinityPolicy"] == "Ignore" || selects(object, node))
            && !(rule["nodeTaintsPolicy"] == "Honor" && is_tainted);
        if let Some(domain) = domain(node, rule).filter(|_| counts) {
            *domains.entry(domain).or_default() += on_nodes.get(name.as_str()).copied().unwrap_or(0);
        }
    }
    domains
}

fn domain<'n>(node: &'n NodeSummary, rule: &Value) -> Option<&'n str> {
    node.labels[object::text(rule, "topologyKey")].as_str()
}
