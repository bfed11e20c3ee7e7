//! The releases of runtimes: the one that a setting means, the supported steps, and what Kubernetes needs.

use crate::finding::RUNTIME;
use crate::host::rancher;
use crate::host::runtimes::{self, Need, Runtime, Step, TABLE, Upgrade, Weight};
use crate::release::{Dated, numbers};
use crate::verb::*;

/// The setting that upgrades the runtime, and its value for the release that Kubernetes needs.
const SETTING: &str = "container_runtime";
const AUTO: &str = "auto";

/// The release that a node must have: an exact one such as `2.3.4`, or any patch of a minor version such as `2.3`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Goal(pub(super) String);

impl Goal {
    /// Returns the goal of a setting for a runtime that has the release `now`.
    pub(super) fn of(runtime: &Runtime, now: &str, setting: &str, to: Option<Minor>) -> Result<Goal> {
        let named = setting.trim_start_matches('v');
        let is_plain = named.chars().all(|c| c.is_ascii_alphanumeric() || ".~+-".contains(c));
        let is_release = is_plain && numbers(named).len() >= 2;

        match to {
            Some(to) if setting == AUTO => Ok(needed(runtime, now, to)),
            // The release is for the last hop of an upgrade.
            Some(to) if is_release && follows_kubernetes(runtime) && line(named) > line_of(to) => {
                Ok(needed(runtime, now, to))
            }
            _ if is_release => Ok(Goal(named.to_string())),
            _ => {
                let text = format!("`{}` is not a release of {}", failure::printable(setting), runtime.name);
                let hint = match to {
                    Some(_) => "write `auto`, a minor version such as 2.3, or a release such as 2.3.4",
                    None => "write a minor version such as 2.3, or a release such as 2.3.4",
                };
                Err(Failure::last(text).with_hint(hint).for_certain())
            }
        }
    }

    /// Returns the minor version of Kubernetes, unless the release `now` has it already, or a newer one.
    pub(super) fn at_least(now: &str, to: Minor) -> Goal {
        if line(now) >= line_of(to) {
            return Goal(now.to_string());
        }
        Goal(format!("{}.{}", to.major, to.minor))
    }

    pub(super) fn is_exact(&self) -> bool {
        numbers(&self.0).len() > 2
    }

    /// Returns whether a release is the wanted one. Debian adds a suffix such as `~ds1`, which a user need not write.
    pub(super) fn is_met_by(&self, release: &str) -> bool {
        let is_candidate = ["alpha", "beta", "rc"].iter().any(|word| release.contains(word));
        let has_suffix = self.0.contains(|c: char| !c.is_ascii_digit() && c != '.');
        release == self.0 || (!is_candidate && !has_suffix && numbers(release).starts_with(&numbers(&self.0)))
    }

    /// Returns whether a node with this release would go back.
    pub(super) fn is_below(&self, release: &str) -> bool {
        !self.is_met_by(release) && numbers(&self.0) < numbers(release)
    }
}

impl std::fmt::Display for Goal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

/// Returns the major and the minor number of a release.
pub(super) fn line(release: &str) -> Vec<u32> {
    numbers(release).into_iter().take(2).collect()
}

pub(super) fn line_of(minor: Minor) -> Vec<u32> {
    vec![minor.major, minor.minor]
}

pub(super) fn follows_kubernetes(runtime: &Runtime) -> bool {
    runtime.upgrade == Some(Upgrade::WithKubernetes)
}

/// Returns whether a release is older than another one. A text without a release is not older.
pub(super) fn is_older(release: &str, than: &str) -> bool {
    let release = numbers(release);
    !release.is_empty() && release < numbers(than)
}

/// Returns the row of the table for the minor version of a release.
pub(super) fn step_to(runtime: &str, release: &str) -> Option<&'static Step> {
    TABLE.step.iter().find(|step| step.runtime == runtime && line(&step.to) == line(release))
}

/// Returns the minor versions to which a release can go in one supported step, the oldest first.
pub(super) fn steps_from(runtime: &Runtime, now: &str) -> Vec<&'static str> {
    let mut found = Vec::new();
    for step in TABLE.step.iter().filter(|step| step.runtime == runtime.name) {
        if step.from.iter().any(|from| line(from) == line(now)) {
            found.push(step.to.as_str());
        }
    }
    found
}

/// Returns whether the makers of a runtime support an upgrade. The next minor version is always supported.
pub(super) fn is_supported(runtime: &Runtime, now: &str, goal: &Goal) -> bool {
    let is_near = match (line(now).as_slice(), line(&goal.0).as_slice()) {
        ([major, minor], [to_major, to_minor]) => major == to_major && *to_minor <= minor + 1,
        _ => true,
    };
    let is_listed = steps_from(runtime, now).into_iter().any(|to| line(to) == line(&goal.0));
    follows_kubernetes(runtime) || is_near || is_listed
}

/// Returns the release that a version of Kubernetes needs. A release that is new enough stays.
fn needed(runtime: &Runtime, now: &str, to: Minor) -> Goal {
    if follows_kubernetes(runtime) {
        return Goal::at_least(now, to);
    }
    let is_enough = |release: &str| unmet_need(&runtime.name, release, to, None).is_none();
    if is_enough(now) {
        return Goal(now.to_string());
    }

    // Without a supported step, `check runtime` names the one to the newest release.
    let in_one_step = steps_from(runtime, now).into_iter().rfind(|to| is_enough(to));
    let newest = TABLE.step.iter().rfind(|step| step.runtime == runtime.name).map(|step| step.to.as_str());
    Goal(in_one_step.or(newest).unwrap_or(now).to_string())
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
pub(super) fn misfit(node: &Node, release: &str, to: Minor) -> Option<(Weight, String)> {
    let (name, _) = runtimes::reported(&node.runtime);
    let is_other_minor = line(release).len() == 2 && line(release) != line_of(to);
    if Runtime::of(node).is_some_and(follows_kubernetes) && is_other_minor {
        let text = format!("{name} {release}: {to} needs the {name} of the same minor version");
        return Some((Weight::Warning, text));
    }

    let need = unmet_need(name, release, to, node.kubelet.as_ref().map(Version::minor))?;
    Some((need.weight, format!("{name} {release}: {}", need.what)))
}

/// Adds a finding with its weight.
pub(super) fn report(weight: Weight, finding: Finding, findings: &mut Findings) {
    match weight {
        Weight::Refuse => findings.refuse(finding),
        Weight::Warning => findings.warn(finding),
        Weight::Note if findings.notes.contains(&finding.text) => {}
        Weight::Note => findings.note(finding.text),
    }
}

/// Returns a note if the table does not know a version of Kubernetes yet.
pub(super) fn age_note(to: Minor) -> Option<String> {
    Dated { known_until: TABLE.known_until, newest: TABLE.newest }.note("container runtimes", to)
}

/// Reports a runtime that is too old for a version of Kubernetes, and offers its upgrade.
pub(crate) fn check_without_upgrade(node: &Node, to: Minor, findings: &mut Findings) {
    let (name, now) = runtimes::reported(&node.runtime);
    let Some((weight, text)) = misfit(node, now, to) else { return };
    let mut finding = RUNTIME.on(&node.name, text);

    // k3s and RKE2 contain their runtime.
    let runtime = Runtime::of(node).filter(|runtime| runtime.upgrade.is_some());
    if let Some(runtime) = runtime.filter(|_| rancher::distribution(node).is_none()) {
        let goal = needed(runtime, now, to);
        if !is_supported(runtime, now, &goal) {
            finding = finding.with_hint(step_hint(runtime, now));
        } else if !goal.is_met_by(now) {
            let question = format!("Upgrade {name} to {goal} in the same drain?");
            let hint = format!("add `--set {SETTING}={AUTO}`, which upgrades it in the same drain");
            finding = finding.with_hint(hint).with_offer(Offer::new(SETTING, AUTO, question));
        }
    }
    report(weight, finding, findings);
}

/// Returns the advice for a release from which no supported step leads to the goal.
pub(super) fn step_hint(runtime: &Runtime, now: &str) -> String {
    match steps_from(runtime, now).last() {
        Some(next) => format!("go to {next} first: `kup run std/containerd --set release={next}`"),
        None => "go to the next minor version first, with std/containerd".to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn goal(reported: &str, setting: &str, to: &str) -> String {
        let (name, now) = runtimes::reported(reported);
        match Goal::of(Runtime::named(name).unwrap(), now, setting, to.parse().ok()) {
            Ok(goal) => goal.0,
            Err(failure) => failure.message,
        }
    }

    #[test]
    fn auto_takes_the_newest_supported_step_and_keeps_a_release_that_is_new_enough() {
        assert_eq!(goal("containerd://1.7.27", "auto", "v1.37"), "2.3");
        assert_eq!(goal("containerd://2.1.4", "auto", "v1.37"), "2.2");
        assert_eq!(goal("containerd://2.2.3", "auto", "v1.37"), "2.2.3");
        assert_eq!(goal("containerd://1.7.27", "auto", "v1.35"), "1.7.27");
        assert_eq!(goal("containerd://1.7.27", "2", "v1.35"), "`2` is not a release of containerd");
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
        let is_met = |goal: &str, release: &str| Goal(goal.to_string()).is_met_by(release);

        assert!(is_met("2.3", "2.3.4") && is_met("1.6.20", "1.6.20~ds1"));
        assert!(!is_met("2.3", "2.30.1") && !is_met("2.3.1", "2.3.10") && !is_met("2.3", "2.3.0~rc.1"));
    }
}
