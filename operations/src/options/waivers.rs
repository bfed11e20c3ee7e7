//! Names the protections that a command gives up, so that users see them before they copy a proposed command.

use dsl::wording::first_of;

use super::{RunOptions, split_setting};
use crate::one_line;

/// How many accepted findings a description names. The command after it has all of them.
const MOST_FINDINGS: usize = 20;

/// Stands for each value that lists something.
const ANY: &str = "";

/// The settings that give up a protection, each with the value that does so and its effect.
const SETTINGS: [(&str, &str, &str); 15] = [
    ("bypass_pdbs", ANY, "bypass PDBs"),
    ("emptydir", "delete", "delete the emptyDir data of all workloads"),
    ("unmanaged", "delete", "delete pods that have no controller"),
    ("health", "warn", "stop waiting for workloads"),
    ("surge", "true", "briefly run two pods of single-replica Deployments"),
    ("in_place", "true", "skip the drains"),
    ("conflicts", "take", "overwrite fields that others manage"),
    ("overwrite_edits", "allow", "overwrite manual edits"),
    ("omitted", "remove", "remove the entries that the file omits"),
    ("unsaved", "allow", "do without a backup"),
    ("tested", "false", "leave the snapshot untested"),
    ("rollback_window", "0s", "do without a rollback window"),
    ("candidates", "allow", "install a release candidate"),
    ("ignore_preflight_errors", ANY, "ignore kubeadm's preflight errors"),
    ("turn_off", ANY, "turn off safety steps"),
];

/// Describes what some settings and accepted findings permit, as in `accept swap@w1 and bypass PDBs (bypass_pdbs=shop/db)`.
/// Returns `None` if they give up nothing.
pub fn describe<'a>(set: impl IntoIterator<Item = (&'a str, &'a str)>, accept: &[String]) -> Option<String> {
    let mut parts = Vec::new();
    if !accept.is_empty() {
        parts.push(format!("accept {}", first_of(accept, MOST_FINDINGS)));
    }

    for (name, value) in set {
        let is_listed = !["", "[]", "none"].contains(&value);
        for (setting, risky, effect) in SETTINGS {
            if name == setting && (value == risky || risky == ANY) && is_listed {
                parts.push(format!("{effect} ({name}={value})"));
            }
        }
    }
    (!parts.is_empty()).then(|| parts.join(" and "))
}

impl RunOptions {
    /// Describes what these options permit.
    pub fn permissions(&self) -> Option<String> {
        describe(self.set.iter().filter_map(|pair| split_setting(pair)), &self.accept)
    }

    /// Returns the label of a proposed command with these options. It is only `next` if they permit no more than `typed`.
    pub fn label(&self, typed: &RunOptions) -> String {
        let permissions = self.permissions().filter(|all| Some(all) != typed.permissions().as_ref());
        label(permissions, self.accept.len() > typed.accept.len())
    }
}

/// Returns a command's label in plain output. Scripts look for `next`, so it stays unless the user must fill in a reason.
pub(crate) fn label(permissions: Option<String>, needs_reason: bool) -> String {
    match permissions.as_deref().map(one_line) {
        Some(permissions) if needs_reason => format!("to {permissions}"),
        Some(permissions) => format!("note: the next command will {permissions}\nnext"),
        None => "next".to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_risky_value_of_a_setting_is_named() {
        let harmless =
            [("batch", "3"), ("emptydir", "refuse"), ("turn_off", "[]"), ("rollback_window", "7d")];
        assert_eq!(describe(harmless, &[]), None);
        assert_eq!(
            describe(
                [("overwrite_edits", "allow"), ("bypass_pdbs", "a/b")],
                &["swap@w1".into(), "clock@w2".into()]
            )
            .unwrap(),
            "accept swap@w1, clock@w2 and overwrite manual edits (overwrite_edits=allow) and bypass PDBs (bypass_pdbs=a/b)"
        );
    }

    #[test]
    fn each_shared_setting_that_refuses_by_default_is_listed() {
        let shared = crate::library::settings::shared().params.iter();
        let refusing: Vec<_> = shared.filter(|param| param.ty.to_string().starts_with("refuse |")).collect();
        assert!(refusing.len() > 5);
        for param in refusing {
            assert!(SETTINGS.iter().any(|(name, ..)| *name == param.name), "{}", param.name);
        }
    }
}
