//! Sets faults in a simulated cluster, and reports those that did not occur.
//!
//! To add a fault, add a row to the catalogue in `world/fault.rs`, and an arm to `setup_of` in `setups.rs`. If it occurs
//! later, call `fault_occurs` in the tool that it affects. Longer symptoms have a file in `node/symptoms/`. If it
//! changes the world, also undo this change in `repairs.rs`.
//!
//! Test its symptom in `tests.rs`, add it to `REACHED` in `operations/src/rehearsal/tests/every_fault.rs`,
//! and add its cause to `tests/recovery/causes/faults.txt`. A new fault occurs only with `--fault`, so
//! that each seed keeps its faults.

pub(crate) mod missed;
mod objects;
pub(crate) mod repairs;
mod setups;
#[cfg(test)]
mod tests;
mod workloads;

pub use crate::world::FaultKind;
use crate::world::{ActiveFault, Fault, World};

/// Sets the faults at their nodes. Must be called once, after all objects have been created. A fault whose
/// node does not exist never occurs.
pub(crate) fn activate(world: &mut World) {
    world.faults.clone().iter().for_each(|fault| set(world, fault));
}

/// Adds a fault to a cluster that is running. A fault that has occurred before can then occur again.
pub(crate) fn add(world: &mut World, fault: &Fault) {
    if let Some(node) = world.nodes.get_mut(&fault.node).filter(|_| !setups::exists_from_start(fault.kind)) {
        node.faults.retain(|active| active.kind != fault.kind);
    }
    if !world.faults.contains(fault) {
        world.faults.push(fault.clone());
    }
    set(world, fault);
    world.nodes_changed();
}

fn set(world: &mut World, Fault { kind, node: name }: &Fault) {
    let Some(node) = world.nodes.get_mut(name) else { return };
    // A random pair can contain the same fault twice.
    if node.faults.iter().all(|active| active.kind != *kind) {
        node.faults.push(ActiveFault { kind: *kind, occurrences: 0, since: None });
        setups::set_up(world, *kind, name);
    }
}
