//! Checks a stored playbook that may use former names.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use dsl::diagnostic::Severity;
use dsl::{CheckedProgram, former_names};

/// The texts of the user's files, by their paths.
type FileTexts = BTreeMap<String, String>;

/// A task that copies of std/kubeadm-minor 0.10.0 call. It now refuses a new plan.
const LOOP_VARIANT: &str = "upgrade control plane variant";

/// What that task has done.
const VARIANT_BODY: &str = "(; to: version) {
  if rollback_window > 0s { upgrade with rollback window to=to } else { upgrade control planes to=to }
}
";

/// Checks a stored playbook with `check`. It replaces only the former names that the checker refuses, so the user's own
/// parameters, variables and texts stay.
pub fn check_playbook(mut texts: FileTexts, check: impl Fn(&FileTexts) -> CheckedProgram) -> CheckedProgram {
    for text in texts.values_mut() {
        if text.contains(&format!("{LOOP_VARIANT} to=")) && !text.contains(&format!("task {LOOP_VARIANT}")) {
            text.push_str(&format!("\ntask {LOOP_VARIANT} {VARIANT_BODY}"));
        }
    }

    loop {
        let checked = check(&texts);
        let errors = checked.diagnostics.iter().filter(|found| found.severity == Severity::Error);
        let mut places = Vec::from_iter(errors.filter_map(|error| error.span));
        places.sort_by_key(|place| Reverse(place.start));

        // One error can hide the next, so the check is repeated.
        let mut has_changed = false;
        for place in places {
            let Some(text) = texts.get_mut(checked.sources.path(place.file)) else { continue };
            let start = place.start as usize;
            if let Some((former, current)) = text.get(start..).and_then(former_names::at_start)
                && former.len() <= checked.sources.slice(place).len()
            {
                text.replace_range(start..start + former.len(), current);
                has_changed = true;
            }
        }
        if !has_changed {
            return checked;
        }
    }
}
