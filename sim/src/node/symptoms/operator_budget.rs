//! F64: Longhorn's disruption budget allows no eviction. Longhorn removes it some time after the drain has begun.
//! The budgets of a shape that have an `operator` behave in the same way.

use std::time::Duration;

use serde_json::{Value, json};

use crate::object::label_selector::selects;
use crate::object::{self, pod};
use crate::world::{FaultKind, World};

/// The time from the first eviction until Longhorn has moved the data.
const MOVE_TIME: Duration = Duration::from_secs(60);

/// The name of the pod's controller, without the node.
pub(crate) const APP: &str = "storage";

/// The end of the label of a budget that an operator manages. Its domain comes before it.
pub(crate) const MANAGED: &str = "/managed";

/// The annotation of such a budget with the time of the first eviction, in seconds.
const ASKED: &str = "kup.dev/asked";

/// Removes the budget of a pod that is to be evicted, if its operator is ready.
pub(crate) fn lift(world: &mut World, object: &Value) {
    lift_of_shape(world, object);
    lift_of_csi(world, object);
    let now = world.now();
    let name = pod::node(object);
    let budget = format!("{APP}-{name}");
    let Some(node) = world.nodes.get_mut(name).filter(|_| object::name(object) == format!("{budget}-0"))
    else {
        return;
    };
    if node.fault_lasts(FaultKind::OperatorBudget, now, MOVE_TIME) == Some(Duration::ZERO) {
        world.store.remove("poddisruptionbudgets", "default", &budget);
    }
}

/// Longhorn keeps a pod of these two Deployments as long as a volume is attached (longhorn/longhorn#3304).
fn lift_of_csi(world: &mut World, object: &Value) {
    let app = object::text(object::labels(object), "app");
    let has_volume = |one: &Value| !pod::node(one).is_empty() && pod::claims(one).next().is_some();
    if matches!(app, "csi-attacher" | "csi-provisioner")
        && !world.store.list("pods").any(|one| has_volume(one))
    {
        world.store.remove("poddisruptionbudgets", "longhorn-system", app);
    }
}

/// Removes a budget of the shape that has an operator and never allows an eviction.
fn lift_of_shape(world: &mut World, object: &Value) {
    if world.shape.budgets.iter().all(|budget| budget.operator.is_none()) {
        return;
    }
    let now = world.now().as_secs();
    let namespace = object::namespace(object);
    let blocks = |budget: &Value| {
        object::fields(object::labels(budget)).any(|(label, _)| label.ends_with(MANAGED))
            && object::count(budget, "desiredHealthy") >= object::count(budget, "expectedPods")
            && selects(&budget["spec"]["selector"], object::labels(object))
    };
    let found = world.store.list_in("poddisruptionbudgets", namespace).find(|budget| blocks(budget)).cloned();
    let Some(budget) = found else { return };
    let name = object::name(&budget);
    match budget["metadata"]["annotations"][ASKED].as_str().and_then(|time| time.parse::<u64>().ok()) {
        Some(asked) if now >= asked + MOVE_TIME.as_secs() => {
            drop(world.store.remove("poddisruptionbudgets", namespace, name))
        }
        Some(_) => {}
        None => {
            let note = |budget: &mut Value| budget["metadata"]["annotations"][ASKED] = json!(now.to_string());
            world.store.update("poddisruptionbudgets", namespace, name, note);
        }
    }
}
