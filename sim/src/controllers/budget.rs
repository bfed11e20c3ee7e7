//! The disruption controller, which updates the status of every PodDisruptionBudget.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use indexmap::IndexMap;
use serde_json::{Value, json};

use super::workload::{is_observed, resource_of};
use super::{ControllerRound, NewPod};
use crate::object::label_selector::{required_labels, selects};
use crate::object::{self, pod};
use crate::store::{ChangeKind, ObjectChange, ObjectKey, ObjectStore};
use crate::world::World;

/// The pods that each budget selects, by namespace. They are counted incrementally, because a budget can select thousands
/// of pods and is updated after each of them changes.
#[derive(Default)]
pub(super) struct BudgetIndex(BTreeMap<String, NamespaceBudgets>);

/// The budgets of a namespace. There can be thousands, so a pod is compared only with those for its labels.
#[derive(Default)]
struct NamespaceBudgets {
    /// A budget keeps its index. A deleted one selects nothing.
    by_name: IndexMap<String, SelectedPods>,
    /// The indexes of the budgets by the values of their [`required_labels`]. Budgets without any have the empty value.
    by_label: HashMap<String, BTreeSet<usize>>,
}

/// The pods that one budget selects.
#[derive(Default)]
struct SelectedPods {
    selector: Value,
    pods: HashMap<String, BudgetMember>,
    healthy: i64,
    /// The number of pods of each workload, by resource and name.
    owners: BTreeMap<(&'static str, String), i64>,
}

struct BudgetMember {
    healthy: bool,
    owner: Option<(&'static str, String)>,
}

impl BudgetIndex {
    /// Applies a change of a pod. If the change matters, adds the budgets that select the pod to `queue`.
    pub(super) fn pod_changed(
        &mut self,
        change: &ObjectChange,
        matters: bool,
        queue: &mut BTreeSet<ObjectKey>,
    ) {
        let object = change.object();
        let namespace = object::namespace(object);
        let has_new_labels = change.before.is_none_or(|before| !before.had_same_labels);
        let Some(budgets) = self.0.get_mut(namespace).filter(|_| matters || has_new_labels) else { return };
        let candidates = match has_new_labels && change.before.is_some() {
            // The old labels are not known, but they rarely change.
            true => (0..budgets.by_name.len()).collect(),
            false => budgets.candidates(object::labels(object)),
        };
        for index in candidates {
            let Some((name, selected)) = budgets.by_name.get_index_mut(index) else { continue };
            if selected.take(object, change.kind != ChangeKind::Deleted, has_new_labels) && matters {
                queue.insert((namespace.to_string(), name.clone()));
            }
        }
    }

    /// Applies the creation of a pod, in the same way.
    pub(super) fn pod_created(&mut self, new: &NewPod, queue: &mut BTreeSet<ObjectKey>) {
        let namespace = object::namespace(&new.owner);
        let owner = object::name(&new.owner);
        let labels = object::labels(object::field_in(&new.owner, "spec", "template"));
        let Some(budgets) = self.0.get_mut(namespace) else { return };
        for index in budgets.candidates(labels) {
            let Some((name, selected)) = budgets.by_name.get_index_mut(index) else { continue };
            if selects(&selected.selector, labels) {
                let owner = Some(("replicasets", owner.to_string()));
                selected.insert(&new.name, BudgetMember { healthy: new.pod.ready, owner });
                queue.insert((namespace.to_string(), name.clone()));
            }
        }
    }

    /// Applies a change of a budget. The stored pods can be newer than this change. That is safe, because
    /// counting them again later gives the same result.
    pub(super) fn budget_changed(&mut self, store: &ObjectStore, change: &ObjectChange) {
        let (namespace, name) = object::key(change.object());
        let exists = change.kind != ChangeKind::Deleted;
        let selector = if exists { &change.object()["spec"]["selector"] } else { &Value::Null };
        let budgets = self.0.entry(namespace.clone()).or_default();
        let entry = budgets.by_name.entry(name);
        let index = entry.index();
        let selected = entry.or_default();
        if selected.selector == *selector {
            return;
        }
        *selected = SelectedPods { selector: selector.clone(), ..SelectedPods::default() };
        let labels = required_labels(selector);
        if labels.is_empty() && exists {
            budgets.by_label.entry(String::new()).or_default().insert(index);
            store.read_in("pods", &namespace).for_each(|pod| _ = selected.take(&pod, true, true));
        }
        for (key, value) in labels {
            budgets.by_label.entry(value.to_string()).or_default().insert(index);
            let label = format!("{key}={value}");
            store.read_pods_with(&namespace, &label).for_each(|pod| _ = selected.take(&pod, true, true));
        }
    }
}

impl NamespaceBudgets {
    /// Returns the indexes of the budgets that can select a pod with these labels. An index can occur twice.
    fn candidates(&self, labels: &Value) -> Vec<usize> {
        let values = object::fields(labels).filter_map(|(_, value)| value.as_str()).chain([""]);
        values.filter_map(|value| self.by_label.get(value)).flatten().copied().collect()
    }
}

impl SelectedPods {
    /// Counts a pod in its current state. Returns whether the budget selects the pod now or did before.
    fn take(&mut self, object: &Value, exists: bool, has_new_labels: bool) -> bool {
        let old = self.pods.remove(object::name(object));
        let selected =
            if has_new_labels { selects(&self.selector, object::labels(object)) } else { old.is_some() };
        if let Some(old) = &old {
            self.count(old, -1);
        }
        if selected && exists {
            let healthy = pod::ready(object) && !object::terminating(object) && !pod::finished(object);
            let owner = object::controller(object).unwrap_or(&Value::Null);
            let owner =
                resource_of(object::text(owner, "kind")).zip(owner["name"].as_str().map(str::to_string));
            self.insert(object::name(object), BudgetMember { healthy, owner });
        }
        selected || old.is_some()
    }

    /// Counts a selected pod, and forgets its last state.
    fn insert(&mut self, name: &str, new: BudgetMember) {
        self.count(&new, 1);
        if let Some(old) = self.pods.insert(name.to_string(), new) {
            self.count(&old, -1);
        }
    }

    fn count(&mut self, member: &BudgetMember, by: i64) {
        self.healthy += if member.healthy { by } else { 0 };
        if let Some(owner) = &member.owner {
            let pods = self.owners.entry(owner.clone()).or_default();
            *pods += by;
            if *pods == 0 {
                self.owners.remove(owner);
            }
        }
    }

    /// Returns how many pods should exist. If `minAvailable` is a number, these are all selected pods. Otherwise, this
    /// is the sum of the owners' replicas, so pods without an owner do not count. A budget that sets no limit expects no
    /// pods (kubernetes: pkg/controller/disruption).
    fn expected(&self, spec: &Value, world: &World, namespace: &str) -> i64 {
        if spec["maxUnavailable"].is_null() && spec["minAvailable"].is_null() {
            return 0;
        }
        if spec["maxUnavailable"].is_null() && spec["minAvailable"].is_number() {
            return self.pods.len() as i64;
        }
        let scale = |(resource, name): &(&str, String)| {
            let owner = world.store.get(resource, namespace, name);
            owner.map_or(0, |o| o["spec"]["replicas"].as_i64().unwrap_or(1))
        };
        self.owners.keys().map(scale).sum()
    }
}

/// Updates the status of a budget. Returns whether it is late.
pub(super) fn reconcile(
    world: &mut World,
    round: &ControllerRound,
    index: &BudgetIndex,
    key: &ObjectKey,
) -> bool {
    let (namespace, name) = key;
    let Some(selected) = index.0.get(namespace).and_then(|budgets| budgets.by_name.get(name)) else {
        return false;
    };
    let Some(budget) = world.store.get("poddisruptionbudgets", namespace, name).cloned() else {
        return false;
    };
    let expected = selected.expected(&budget["spec"], world, namespace);
    let healthy = selected.healthy;
    let desired = desired(&budget["spec"], expected);
    // The real controller allows no eviction if it expects no pods.
    let allowed = if expected > 0 { (healthy - desired).max(0) } else { 0 };
    if round.can_be_late && is_safe(&budget, allowed) {
        return true;
    }
    let now = world.clock.stamp();
    world.store.update_status("poddisruptionbudgets", &budget, |state| {
        state["observedGeneration"] = budget["metadata"]["generation"].clone();
        state["currentHealthy"] = json!(healthy);
        state["desiredHealthy"] = json!(desired);
        state["expectedPods"] = json!(expected);
        state["disruptionsAllowed"] = json!(allowed);
        // Pods that are terminating or deleted are already counted, so they leave the list of disrupted pods.
        if let Some(disrupted) = state["disruptedPods"].as_object_mut() {
            disrupted.retain(|pod, _| round.cache.pod(namespace, pod).is_some_and(|pod| pod.active()));
        }
        let (status, reason) =
            if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
        object::set_condition_in(state, ("DisruptionAllowed", status, reason, ""), &now);
    });
    false
}

/// Returns whether the status of a budget can be written later. Each eviction lowers the number of allowed disruptions itself, so
/// the old number is mostly too low. It must never be too high, and there must be enough left for other evictions.
fn is_safe(budget: &Value, allowed: i64) -> bool {
    let old = object::count(budget, "disruptionsAllowed");
    // Each eviction also adds its pod to this list, which the real server limits.
    let disrupted =
        object::field_in(budget, "status", "disruptedPods").as_object().map_or(0, |all| all.len());
    is_observed(budget) && old > 0 && (old..=2 * old).contains(&allowed) && disrupted < 20
}

/// Returns how many pods must be healthy. Rounds percentages up, as the real controller does.
fn desired(spec: &Value, expected: i64) -> i64 {
    let scaled = |value: &Value| {
        let percent = value.as_str().and_then(|t| t.strip_suffix('%')).and_then(|t| t.parse::<i64>().ok());
        percent.map_or(value.as_i64(), |p| Some((p * expected + 99) / 100))
    };
    if let Some(unavailable) = scaled(&spec["maxUnavailable"]) {
        return (expected - unavailable).max(0);
    }
    scaled(&spec["minAvailable"]).unwrap_or(0)
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::world::lock;
    use crate::{Cluster, Shape, runtime};

    #[test]
    fn pods_without_a_controller_are_expected_only_if_min_available_is_a_number() {
        let mut shape = "version = \"v1.33.4\"\ncontrol_plane = 1\n[[pool]]\nname = \"w\"\ncount = 2\n\
            [[workload]]\nname = \"a\"\nkind = \"Pod\"\n[[workload]]\nname = \"b\"\nkind = \"Pod\"\n\
            [[workload]]\nname = \"web\"\nreplicas = 2\n"
            .to_string();
        // The expected, healthy and needed pods, and the allowed evictions.
        let budgets = [
            ("['a', 'b']", "max_unavailable = 1", [0, 2, 0, 0]),
            ("['a', 'b']", "min_available = '50%'", [0, 2, 0, 0]),
            ("['a', 'b']", "min_available = 1", [2, 2, 1, 1]),
            ("['a', 'web']", "max_unavailable = 1", [2, 3, 1, 2]),
            ("['a', 'web']", "min_available = '100%'", [2, 3, 2, 1]),
            ("['a', 'web']", "min_available = 1", [3, 3, 1, 2]),
        ];
        for (index, (workloads, limit, _)) in budgets.iter().enumerate() {
            shape.push_str(&format!("[[budget]]\nname = \"b{index}\"\nworkloads = {workloads}\n{limit}\n"));
        }
        runtime().block_on(async {
            let cluster = Cluster::start(Shape::from_toml(&shape).unwrap(), 7, Vec::new());
            let world = lock(&cluster.world);
            for (index, (workloads, limit, counts)) in budgets.into_iter().enumerate() {
                let budget =
                    world.store.get("poddisruptionbudgets", "default", &format!("b{index}")).unwrap();
                let fields = ["expectedPods", "currentHealthy", "desiredHealthy", "disruptionsAllowed"];
                let found = fields.map(|field| budget["status"][field].as_i64().unwrap());
                assert_eq!(found, counts, "{workloads}: {limit}");
            }
        });
    }

    #[test]
    fn budgets_follow_new_labels_and_selectors() {
        runtime().block_on(async {
            let cluster = Cluster::start(Shape::parse("1+2@v1.33.4").unwrap(), 7, Vec::new());
            let healthy = async || {
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
                let world = lock(&cluster.world);
                let budget = |name| world.store.get("poddisruptionbudgets", "shop", name).unwrap();
                ["db", "web"].map(|name| object::count(budget(name), "currentHealthy"))
            };
            let select = |selector: Value| {
                let change = |budget: &mut Value| budget["spec"]["selector"] = selector;
                lock(&cluster.world).store.update("poddisruptionbudgets", "shop", "db", change);
            };
            assert_eq!(healthy().await, [3, 4]);
            lock(&cluster.world).store.update("pods", "shop", "db-0", |pod| {
                pod["metadata"]["labels"]["app"] = json!("web");
                pod["metadata"]["labels"]["controller-revision-hash"] = json!("");
            });
            assert_eq!(healthy().await, [2, 5]);
            select(json!({"matchExpressions": [{"key": "app", "operator": "In", "values": ["db", "api"]}]}));
            assert_eq!(healthy().await, [4, 5]);
            select(json!({}));
            assert_eq!(healthy().await, [10, 5]);
            crate::world::deletion::delete_pod(&mut lock(&cluster.world), "shop", "db-1");
            assert_eq!(healthy().await, [9, 5]);
        });
    }

    #[test]
    fn percentages_are_rounded_up() {
        assert_eq!(desired(&json!({"minAvailable": "75%"}), 5), 4);
        assert_eq!(desired(&json!({"maxUnavailable": "25%"}), 5), 3);
        assert_eq!(desired(&json!({"maxUnavailable": 1}), 3), 2);
        assert_eq!(desired(&json!({"maxUnavailable": 0}), 1), 1);
    }

    #[test]
    fn a_status_that_allows_too_much_or_nothing_is_written_at_once() {
        let is_safe = |generation: u64, old: i64, allowed: i64, disrupted: usize| {
            let disrupted: BTreeMap<String, &str> = (0..disrupted).map(|pod| (pod.to_string(), "")).collect();
            let status =
                json!({"observedGeneration": 1, "disruptionsAllowed": old, "disruptedPods": disrupted});
            is_safe(&json!({"metadata": {"generation": generation}, "status": status}), allowed)
        };
        assert!(is_safe(1, 5, 5, 0) && is_safe(1, 5, 10, 19));
        assert!(!is_safe(1, 5, 4, 0), "too much is allowed");
        assert!(!is_safe(1, 5, 11, 0), "much more could be allowed");
        assert!(!is_safe(1, 0, 0, 0) && !is_safe(1, 0, 1, 0), "nothing is allowed");
        assert!(!is_safe(1, 5, 5, 20), "many pods are listed");
        assert!(!is_safe(2, 5, 5, 0), "the budget has changed");
    }
}
