//! `check bad releases`: checks that the target is not a release with known serious bugs.

use dsl::value::Version;
use engine::problem::Note;
use runtime::action::Context;

use crate::args;
use crate::checks::Findings;
use crate::finding::BAD_RELEASE;
use crate::release::FactWeight;
use crate::release::bad_releases::{TABLE, bugs_of};
use crate::verb::Result;

/// Implements `check bad releases`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    judge(&args::version(cx, "to")?)
}

fn judge(to: &Version) -> Result<Note> {
    let mut findings = Findings::default();
    let mut summary = format!("{to} has no known bugs that affect every cluster");
    for bad in bugs_of(to) {
        let text = format!("{to}: {} (fixed in {}); see {}", bad.what, bad.fixed, bad.source);
        let finding = BAD_RELEASE.at(&to.to_string(), &text).with_hint(format!("use {} or later", bad.fixed));
        // Without a fix in this minor version, a user can do nothing about a warning.
        if bad.weight != FactWeight::Refuse && bad.fixed.minor() != to.minor() {
            findings.note(text);
        } else {
            findings.put(bad.weight == FactWeight::Refuse, finding);
            summary = format!("{to} has known bugs");
        }
    }
    findings.notes.extend(TABLE.dated.note("bad releases", to.minor()));
    findings.conclude(summary, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(to: &str) -> Result<String, String> {
        judge(&to.parse().unwrap()).map(|note| note.to_string()).map_err(|failure| failure.message)
    }

    #[test]
    fn refuses_a_release_that_loses_data() {
        assert!(check("v1.23.4").unwrap_err().contains("may lose data"));
        assert!(check("v1.30.0").unwrap_err().contains("all kubelets with the defaults (fixed in v1.30.1)"));
        assert!(check("v1.30.1").is_ok());
        assert_eq!(check("v1.34.4").unwrap(), "v1.34.4 has no known bugs that affect every cluster");
        assert_eq!(
            check("v1.34.4+k3s1").unwrap(),
            "v1.34.4+k3s1 has no known bugs that affect every cluster"
        );
    }

    #[test]
    fn warns_of_a_regression_until_its_fix() {
        for (first, last, fixed, bug) in [
            ("v1.34.0", "v1.34.1", "v1.34.2", "restart of all StatefulSets"),
            ("v1.35.0", "v1.35.3", "v1.35.4", "podManagementPolicy"),
            ("v1.36.0", "v1.36.2", "v1.36.3", "leaks memory"),
        ] {
            for release in [first, last] {
                let text = check(release).unwrap();
                assert!(text.contains("has known bugs") && text.contains(bug), "{text}");
            }
            assert!(!check(fixed).unwrap().contains("warning"), "{fixed}");
        }
    }

    #[test]
    fn a_bug_for_some_users_is_a_warning() {
        assert!(
            check("v1.34.1")
                .unwrap()
                .contains("warning: v1.34.1: the status of a Job that was once suspended")
        );
        assert!(!check("v1.34.2").unwrap().contains("warning"));
        assert!(check("v1.35.12").unwrap().contains("; note: v1.35.12: the API server needs"));
        assert!(
            check("v1.39.0")
                .unwrap()
                .ends_with("note: kup's data table of bad releases does not cover v1.39 (2026-12-20)")
        );
    }
}
