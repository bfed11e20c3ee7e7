//! Reads the steps of a stored plan. Those of kup 0.1.0 and 0.2.0 have no kind, so this file has the verbs of these versions
//! that had a special role. It is the only place where the engine knows verbs by name. Do not add new verbs.

use dsl::program::Kind;
use serde::{Deserialize, Deserializer};

use super::{Step, Undo};

/// Reads the steps, and adds the kinds that an older version has not stored.
pub(super) fn read_steps<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Step>, D::Error> {
    let mut steps = Vec::<Step>::deserialize(deserializer)?;
    for step in &mut steps {
        step.kind = old_kind(&step.action).unwrap_or(step.kind);
        let Undo::Steps(block) = &mut step.undo else { continue };
        for undo in block {
            let Some(claims) = &mut undo.claims else { continue };
            claims.kind = old_kind(&undo.action).unwrap_or(claims.kind);
        }
    }
    Ok(steps)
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
