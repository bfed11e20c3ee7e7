//! The verdict of the checks and its reasons, for people.

use indexmap::IndexSet;
use operations::one_line;
use operations::plan::laws;
use operations::plan::verdict::{Concern, PlanVerdict, Topic};

use crate::style::{GREEN, RED, RESET, YELLOW};

/// How many checks the verdict names.
const NAMED: usize = 3;

/// Returns the verdict with the checks that are responsible for it, on one line.
pub(crate) fn verdict_line(verdict: &PlanVerdict) -> String {
    let color = color(verdict);
    let fails_now = verdict.warnings_about(Topic::FailsNow);
    let reasons: Vec<&Concern> = if verdict.is_blocked() {
        verdict.blockers.iter().collect()
    } else if verdict.overrun.is_some() {
        verdict.warnings_about(Topic::Overrun)
    } else if fails_now.is_empty() {
        verdict.warnings.iter().collect()
    } else {
        fails_now
    };

    let names: IndexSet<String> = reasons.iter().map(|reason| one_line(&reason.about)).collect();
    let names = laws::shortened(names.into_iter(), NAMED);
    let because = if reasons.is_empty() { "" } else { ": " };
    format!("preflight: {color}{}{RESET}{because}{names}", verdict.text())
}

/// Returns the color of a verdict.
pub(super) fn color(verdict: &PlanVerdict) -> &'static str {
    if verdict.is_blocked() || verdict.overrun.is_some() {
        RED
    } else if verdict.warnings.is_empty() {
        GREEN
    } else {
        YELLOW
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(names: &[&str]) -> Vec<Concern> {
        names.iter().map(|name| Concern { about: name.to_string(), ..Concern::default() }).collect()
    }

    #[test]
    fn a_verdict_is_one_of_three_and_names_the_checks() {
        let verdict = |blockers: &[&str], warnings: &[&str], fails_now: usize| {
            let mut verdict =
                PlanVerdict { blockers: of(blockers), warnings: of(warnings), ..PlanVerdict::default() };
            for warning in &mut verdict.warnings[..fails_now] {
                warning.topic = Topic::FailsNow;
            }
            let line = [RED, YELLOW, GREEN, RESET]
                .iter()
                .fold(verdict_line(&verdict), |line, code| line.replace(code, ""));
            (verdict.word(), line)
        };
        assert_eq!(verdict(&[], &[], 0), ("ready", "preflight: ready".to_string()));
        let warned = verdict(&[], &["check etcd", "check etcd", "check flags"], 0);
        assert_eq!(warned.0, "ready_with_warnings");
        assert_eq!(warned.1, "preflight: ready with warnings: check etcd, check flags");
        let blocked = verdict(&["a", "b", "c", "d", "e"], &["f"], 1);
        assert_eq!(blocked, ("not_ready", "preflight: not ready: a, b, c, 2 more".to_string()));
        let fails_now = verdict(&[], &["check etcd", "check flags"], 1);
        assert_eq!(fails_now.0, "ready_with_warnings");
        assert_eq!(fails_now.1, "preflight: not ready yet; checked again during the run: check etcd");
    }
}
