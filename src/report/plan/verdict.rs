//! The verdict of the checks and its reasons, for people.

use dsl::wording::first_of;
use indexmap::IndexSet;
use operations::one_line;
use operations::plan::issue::Topic;
use operations::plan::verdict::PlanIssues;

use crate::style::{GREEN, RED, RESET, YELLOW};

/// How many checks the verdict names.
const NAMED: usize = 3;

/// Returns the verdict with the checks that are responsible for it, on one line.
pub(crate) fn verdict_line(issues: &PlanIssues) -> String {
    let mut reasons = if issues.is_blocked() { issues.blockers() } else { issues.warnings() };
    let decisive = [Topic::Overrun, Topic::FailsNow].into_iter().find(|topic| issues.warns_of(*topic));
    if let Some(topic) = decisive.filter(|_| !issues.is_blocked()) {
        reasons.retain(|reason| reason.topic == topic);
    }

    let names: IndexSet<String> = reasons.iter().map(|reason| one_line(&reason.about)).collect();
    let names = first_of(&Vec::from_iter(names), NAMED);
    let because = if reasons.is_empty() { "" } else { ": " };
    format!("preflight: {}{}{RESET}{because}{names}", color(issues), issues.verdict())
}

/// Returns the color of a verdict.
pub(super) fn color(issues: &PlanIssues) -> &'static str {
    if issues.is_blocked() || issues.warns_of(Topic::Overrun) {
        RED
    } else if issues.has_warnings() {
        YELLOW
    } else {
        GREEN
    }
}

#[cfg(test)]
mod tests {
    use operations::plan::issue::{Level, PlanIssue};

    use super::*;

    fn of(level: Level, names: &[&str]) -> Vec<PlanIssue> {
        names.iter().map(|name| PlanIssue { level, ..PlanIssue::new(Topic::Other, *name, *name) }).collect()
    }

    #[test]
    fn a_verdict_is_one_of_three_and_names_the_checks() {
        let verdict = |blockers: &[&str], warnings: &[&str], fails_now: usize| {
            let mut verdict =
                PlanIssues([of(Level::Warning, warnings), of(Level::Blocker, blockers)].concat());
            for warning in &mut verdict.0[..fails_now] {
                warning.topic = Topic::FailsNow;
            }
            let line = [RED, YELLOW, GREEN, RESET]
                .iter()
                .fold(verdict_line(&verdict), |line, code| line.replace(code, ""));
            (verdict.verdict_word(), line)
        };
        assert_eq!(verdict(&[], &[], 0), ("ready", "preflight: ready".to_string()));
        let warned = verdict(&[], &["check etcd", "check etcd", "check flags"], 0);
        assert_eq!(warned.0, "ready_with_warnings");
        assert_eq!(warned.1, "preflight: ready with warnings: check etcd, check flags");
        let blocked = verdict(&["a", "b", "c", "d", "e"], &["f"], 1);
        assert_eq!(blocked, ("not_ready", "preflight: not ready: a, b, c and 2 more".to_string()));
        let fails_now = verdict(&[], &["check etcd", "check flags"], 1);
        assert_eq!(fails_now.0, "ready_with_warnings");
        assert_eq!(fails_now.1, "preflight: not ready yet; checked again during the run: check etcd");
    }
}
