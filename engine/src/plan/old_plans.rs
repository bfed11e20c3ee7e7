//! Reads and writes the steps of a stored plan. Those of kup 0.1.0 and 0.2.0 have no kind, so this file has the verbs of these versions
//! that had a special role. It is the only place where the engine knows verbs by name. Do not add new verbs.

use dsl::program::Kind;
use serde::{Deserialize, Deserializer, Serializer};

use super::{Step, Undo};

/// Reads the steps, and adds the kinds that an older version has not stored.
pub(super) fn read_steps<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Step>, D::Error> {
    let mut steps = Vec::<Step>::deserialize(deserializer)?;
    steps.iter_mut().for_each(|step| replace_old_kinds(step, |kind| kind));
    Ok(steps)
}

/// Writes the steps without the kinds that [`read_steps`] adds, so that an old plan is written as it was read.
pub(super) fn write_steps<S: Serializer>(steps: &[Step], to: S) -> Result<S::Ok, S::Error> {
    to.collect_seq(steps.iter().cloned().map(|mut step| {
        replace_old_kinds(&mut step, |_| Kind::Ordinary);
        step
    }))
}

/// Sets the kind of a step and of its undo steps, if the table has their verb. `new` gets the kind from the table.
fn replace_old_kinds(step: &mut Step, new: fn(Kind) -> Kind) {
    step.kind = old_kind(&step.action).map_or(step.kind, new);
    let Undo::Steps(block) = &mut step.undo else { return };
    for undo in block {
        let Some(claims) = &mut undo.claims else { continue };
        claims.kind = old_kind(&undo.action).map_or(claims.kind, new);
    }
}

fn old_kind(verb: &str) -> Option<Kind> {
    Some(match verb {
        "restart kubelet" | "restart component" | "k3s restart" | "rke2 restart" => Kind::Restart,
        "run command" | "run script" => Kind::Command,
        "read command" | "wait until" => Kind::Query,
        "write file" => Kind::File,
        "apply manifest" | "helm upgrade" | "etcd move leader" => Kind::Object,
        "etcd restore" => Kind::Restore,
        "drain" => Kind::Drain,
        "soak" => Kind::Soak,
        "check disruption budgets" => Kind::DrainCheck,
        _ => return None,
    })
}
