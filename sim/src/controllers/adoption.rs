//! A ReplicaSet releases a pod whose labels no longer match its selector, and adopts a matching pod that has no controller.
//! Source: kubernetes, pkg/controller/controller_ref_manager.go

use serde_json::{Value, json};

use crate::object;
use crate::object::label_selector::selects;
use crate::store::ObjectKey;
use crate::world::World;

/// Gives a pod whose labels have changed the right owner.
pub(super) fn reconcile(world: &mut World, (namespace, name): &ObjectKey) {
    let Some(object) = world.store.get("pods", namespace, name).cloned() else { return };
    let is_selected =
        |set: &Value| selects(object::field_in(set, "spec", "selector"), object::labels(&object));
    let mut sets = world.store.list_in("replicasets", namespace);
    let owners = match object::controller(&object) {
        Some(owner)
            if sets.any(|set| object::uid(set) == object::text(owner, "uid") && !is_selected(set)) =>
        {
            json!([])
        }
        None if !object::terminating(&object) => match sets.find(|set| is_selected(set)) {
            Some(set) => json!([object::owner_reference(set)]),
            None => return,
        },
        Some(_) | None => return,
    };
    drop(sets);
    world.store.update("pods", namespace, name, |object| object["metadata"]["ownerReferences"] = owners);
}
