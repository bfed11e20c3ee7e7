//! The releases of runtimes: the one that a setting means, the supported steps, and what Kubernetes needs.

use dsl::value::{Minor, Version};
use engine::inventory::Node;
use engine::problem::{Advice, Failure, Finding, Remedy};

use crate::checks::Findings;
use crate::host::failure;
use crate::host::runtimes::{self, AgeSeverity, Need, Runtime, RuntimeHop, TABLE, UpgradeRule};
use crate::release::{TableDates, is_older, numbers};
use crate::verb::Result;

/// The setting that upgrades the runtime, and its value for the release that Kubernetes needs.
pub(super) const SETTING: &str = "container_runtime";
pub(super) const AUTO: &str = "auto";

/// The release that a node must have: an exact one such as `2.3.4`, or any patch of a minor version such as `2.3`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReleaseGoal(pub(super) String);

impl ReleaseGoal {
    /// Returns the goal of a setting for a runtime that has the release `now`. For `auto`, it is the least that Kubernetes needs,
    /// and [`ReleaseGoal::among`] then chooses the release.
    pub(super) fn of(runtime: &Runtime, now: &str, setting: &str, to: Option<Minor>) -> Result<ReleaseGoal> {
        let named = setting.trim_start_matches('v');
        let is_plain = named.chars().all(|c| c.is_ascii_alphanumeric() || ".~+-".contains(c));
        let is_release = is_plain && numbers(named).len() >= 2;

        match to {
            Some(to) if setting == AUTO => Ok(needed(runtime, now, to)),
            // The release is for the last hop of an upgrade.
            Some(to) if is_release && follows_kubernetes(runtime) && line(named) > line_of(to) => {
                Ok(needed(runtime, now, to))
            }
            _ if is_release => Ok(ReleaseGoal(named.to_string())),
            _ => {
                let text =
                    format!("`{}` is not a valid {} version", failure::printable(setting), runtime.name);
                let hint = match to {
                    Some(_) => "use `auto`, a minor version such as 2.3, or an exact version such as 2.3.4",
                    None => "use a minor version such as 2.3, or an exact version such as 2.3.4",
                };
                Err(Failure::last(text).with_hint(hint).for_certain())
            }
        }
    }

    /// Returns the goal of `auto` among the releases that a node can get, if one of them fits Kubernetes better than `now`.
    pub(super) fn among(runtime: &Runtime, now: &str, to: Minor, offered: &[String]) -> Option<ReleaseGoal> {
        let fit = |release: &str| {
            unmet_need(&runtime.name, release, to, None)
                .map_or((true, AgeSeverity::Note), |need| (false, need.weight))
        };
        let rank = |release: &&String| {
            let is_known = step_to(&runtime.name, release).is_some();
            (fit(release), is_supported(runtime, now, release), is_known, numbers(release))
        };

        let better = offered.iter().filter(|release| !is_candidate(release) && fit(release) > fit(now));
        match better.max_by_key(rank) {
            Some(best) => Some(ReleaseGoal(best.clone())),
            // A recommendation of its makers does not block the upgrade.
            None if fit(now).1 == AgeSeverity::Note => Some(ReleaseGoal(now.to_string())),
            None => None,
        }
    }

    /// Returns the minor version of Kubernetes, unless the release `now` has it already, or a newer one.
    pub(super) fn at_least(now: &str, to: Minor) -> ReleaseGoal {
        if line(now) >= line_of(to) {
            return ReleaseGoal(now.to_string());
        }
        ReleaseGoal(format!("{}.{}", to.major, to.minor))
    }

    pub(super) fn is_exact(&self) -> bool {
        numbers(&self.0).len() > 2
    }

    /// Returns whether a release is the wanted one. Debian adds a suffix such as `~ds1`, which a user need not write.
    pub(super) fn is_met_by(&self, release: &str) -> bool {
        let has_suffix = self.0.contains(|c: char| !c.is_ascii_digit() && c != '.');
        release == self.0
            || (!is_candidate(release) && !has_suffix && numbers(release).starts_with(&numbers(&self.0)))
    }

    /// Returns whether a node with this release would go back.
    pub(super) fn is_below(&self, release: &str) -> bool {
        !self.is_met_by(release) && numbers(&self.0) < numbers(release)
    }
}

impl std::fmt::Display for ReleaseGoal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

fn is_candidate(release: &str) -> bool {
    ["alpha", "beta", "rc"].iter().any(|word| release.contains(word))
}

/// Returns the major and the minor number of a release.
pub(super) fn line(release: &str) -> Vec<u32> {
    numbers(release).into_iter().take(2).collect()
}

pub(super) fn line_of(minor: Minor) -> Vec<u32> {
    vec![minor.major, minor.minor]
}

pub(super) fn follows_kubernetes(runtime: &Runtime) -> bool {
    runtime.upgrade == Some(UpgradeRule::WithKubernetes)
}

/// Returns the row of the table for the minor version of a release.
pub(super) fn step_to(runtime: &str, release: &str) -> Option<&'static RuntimeHop> {
    TABLE.step.iter().find(|step| step.runtime == runtime && line(&step.to) == line(release))
}

/// Returns the minor versions of a runtime that the table knows, the oldest first.
pub(super) fn known_minors(runtime: &Runtime) -> Vec<String> {
    TABLE.step.iter().filter(|step| step.runtime == runtime.name).map(|step| step.to.clone()).collect()
}

/// Returns whether the makers of a runtime support an upgrade. The next minor version is always supported.
pub(super) fn is_supported(runtime: &Runtime, now: &str, release: &str) -> bool {
    let is_near = match (line(now).as_slice(), line(release).as_slice()) {
        ([major, minor], [to_major, to_minor]) => major == to_major && *to_minor <= minor + 1,
        _ => true,
    };
    let is_listed = step_to(&runtime.name, release)
        .is_some_and(|step| step.from.iter().any(|from| line(from) == line(now)));
    follows_kubernetes(runtime) || is_near || is_listed
}

/// Returns the oldest minor version that a version of Kubernetes needs. A release that is new enough stays.
fn needed(runtime: &Runtime, now: &str, to: Minor) -> ReleaseGoal {
    if follows_kubernetes(runtime) {
        return ReleaseGoal::at_least(now, to);
    }
    let mut all = std::iter::once(now.to_string()).chain(known_minors(runtime));
    let enough = all.find(|release| unmet_need(&runtime.name, release, to, None).is_none());
    ReleaseGoal(enough.unwrap_or_else(|| now.to_string()))
}

/// Returns the most serious row of the table that a release does not meet.
fn unmet_need(runtime: &str, release: &str, to: Minor, kubelet: Option<Minor>) -> Option<&'static Need> {
    TABLE.need.iter().rfind(|need| {
        need.runtime == runtime
            && to >= need.from
            && need.kubelet_below.is_none_or(|below| kubelet.is_some_and(|kubelet| kubelet < below))
            && need.below.as_ref().is_none_or(|below| is_older(release, below))
    })
}

/// Returns why a release of a node's runtime does not fit a version of Kubernetes.
pub(super) fn misfit(node: &Node, release: &str, to: Minor) -> Option<(AgeSeverity, String)> {
    let (name, _) = runtimes::reported(&node.runtime);
    let is_other_minor = line(release).len() == 2 && line(release) != line_of(to);
    if Runtime::of(node).is_some_and(follows_kubernetes) && is_other_minor {
        let text = format!("{name} {release}: {to} needs the matching {name} minor version");
        return Some((AgeSeverity::Warning, text));
    }

    let need = unmet_need(name, release, to, node.kubelet.as_ref().map(Version::minor))?;
    Some((need.weight, format!("{name} {release}: {}", need.what)))
}

/// Adds a finding with its weight.
pub(super) fn report(weight: AgeSeverity, finding: Finding, findings: &mut Findings) {
    match weight {
        AgeSeverity::Refuse => findings.refuse(finding),
        AgeSeverity::Warning => findings.warn(finding),
        AgeSeverity::Note if findings.notes.contains(&finding.text) => {}
        AgeSeverity::Note => findings.note(finding.text),
    }
}

/// Returns a note if the table does not know a version of Kubernetes yet.
pub(super) fn age_note(to: Minor) -> Option<String> {
    TableDates { known_until: TABLE.known_until, newest: TABLE.newest }.note("container runtimes", to)
}

/// Returns the advice for a goal to which no supported step leads, if one of the offered releases helps.
pub(super) fn step_hint(
    runtime: &Runtime,
    now: &str,
    goal: &ReleaseGoal,
    offered: &[String],
) -> Option<Advice> {
    let helps = |release: &&String| {
        !is_candidate(release) && line(release) > line(now) && is_supported(runtime, now, release)
    };
    let best = offered.iter().filter(helps).max_by_key(|release| numbers(release))?;
    Some(if line(best) > line(&goal.0) {
        format!("use {best} instead, which is a supported upgrade path").into()
    } else {
        Advice::new(
            &format!("upgrade to {best} first: "),
            Remedy::run("std/containerd", &[("release", best)]),
            "",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn goal(reported: &str, setting: &str, to: &str) -> String {
        let (name, now) = runtimes::reported(reported);
        match ReleaseGoal::of(Runtime::named(name).unwrap(), now, setting, to.parse().ok()) {
            Ok(goal) => goal.0,
            Err(failure) => failure.message,
        }
    }

    #[test]
    fn auto_keeps_a_release_that_is_new_enough() {
        assert_eq!(goal("containerd://1.7.27", "auto", "v1.37"), "2.2");
        assert_eq!(goal("containerd://2.2.3", "auto", "v1.37"), "2.2.3");
        assert_eq!(goal("containerd://1.7.27", "auto", "v1.35"), "1.7.27");
        assert_eq!(goal("containerd://1.7.27", "2", "v1.35"), "`2` is not a valid containerd version");
    }

    #[test]
    fn auto_takes_the_best_offered_release() {
        let containerd = Runtime::named("containerd").unwrap();
        for (now, offered, chosen) in [
            ("1.7.28", "2.4.0 2.3.6 2.3.5 2.2.7 1.7.28", Some("2.3.6")),
            ("1.7.28", "2.2.1 1.7.12", Some("2.2.1")),
            ("1.7.28", "2.4.0 2.2.1 2.0.11", Some("2.2.1")),
            ("1.7.28", "2.4.0", Some("2.4.0")),
            ("1.7.28", "2.1.5 2.3.0~rc.1", Some("2.1.5")),
            ("1.7.28", "1.7.30", None),
            ("2.1.4", "2.3.6 2.2.7", Some("2.2.7")),
            ("2.1.4", "2.1.5", Some("2.1.4")),
        ] {
            let offered: Vec<String> = offered.split(' ').map(String::from).collect();
            let goal = ReleaseGoal::among(containerd, now, "v1.36".parse().unwrap(), &offered);
            assert_eq!(goal.map(|goal| goal.0).as_deref(), chosen, "{now} {offered:?}");
        }
    }

    #[test]
    fn a_hint_names_only_offered_releases() {
        let hint = |now: &str, goal: &str, offered: &[&str]| {
            let offered: Vec<String> = offered.iter().map(ToString::to_string).collect();
            step_hint(Runtime::named("containerd").unwrap(), now, &ReleaseGoal(goal.into()), &offered)
                .map(|hint| hint.to_string())
        };
        assert_eq!(hint("1.7.28", "2.2", &["2.2.1", "1.7.12"]), None);
        assert!(hint("1.7.28", "2.2", &["2.3.6", "2.2.1"]).unwrap().starts_with("use 2.3.6 instead"));
        assert!(hint("1.6.20", "2.3", &["2.3.6", "1.7.28"]).unwrap().starts_with("upgrade to 1.7.28 first"));
    }

    #[test]
    fn crio_follows_each_hop() {
        assert_eq!(goal("cri-o://1.34.2", "auto", "v1.36"), "1.36");
        assert_eq!(goal("cri-o://1.34.2", "1.37.1", "v1.36"), "1.36");
        assert_eq!(goal("cri-o://1.36.0", "1.37.1", "v1.37"), "1.37.1");
        assert_eq!(goal("cri-o://1.37.0", "auto", "v1.36"), "1.37.0");
    }

    #[test]
    fn a_goal_matches_whole_numbers_and_no_candidate() {
        let is_met = |goal: &str, release: &str| ReleaseGoal(goal.to_string()).is_met_by(release);

        assert!(is_met("2.3", "2.3.4") && is_met("1.6.20", "1.6.20~ds1"));
        assert!(!is_met("2.3", "2.30.1") && !is_met("2.3.1", "2.3.10") && !is_met("2.3", "2.3.0~rc.1"));
    }
}
