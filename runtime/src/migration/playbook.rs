//! Checks a stored playbook that may use former names.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use dsl::diagnostic::Severity;
use dsl::{CheckedProgram, former_names};

/// The texts of the user's files, by their paths.
type Texts = BTreeMap<String, String>;

/// Checks a stored playbook with `check`. It replaces only the former names that the checker refuses, so the user's own
/// parameters, variables and texts stay.
pub fn check_playbook(mut texts: Texts, check: impl Fn(&Texts) -> CheckedProgram) -> CheckedProgram {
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
