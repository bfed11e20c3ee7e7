//! Checks etcd releases with a table: releases that can lose data, and the minimum releases for an upgrade to the next minor version.

use std::cmp::Reverse;

use dsl::value::{Minor, Version};
use engine::problem::{Advice, Remedy};
use jiff::civil::Date;
use serde::Deserialize;

use crate::checks::{Findings, nameless};
use crate::dated_table::{DatedTable, table};
use crate::finding::ETCD_RELEASE;
use crate::release::{self, FactWeight, numbers};

#[derive(Deserialize)]
pub(crate) struct EtcdReleaseTable {
    known_until: Date,
    newest: String,
    bad: Vec<BadRelease>,
    started: Vec<OldestStarted>,
    floor: Vec<OldestUpgraded>,
    bundled: Vec<BundledMinor>,
}

/// A range of releases with the same bug.
#[derive(Deserialize)]
struct BadRelease {
    from: String,
    fixed: String,
    weight: FactWeight,
    what: String,
    source: String,
}

/// The oldest etcd release that kubeadm can start, from a certain minor release of kubeadm on.
#[derive(Deserialize)]
struct OldestStarted {
    by: Minor,
    at_least: String,
    what: String,
    source: String,
}

/// The oldest release from which members can be upgraded to a minor version.
#[derive(Deserialize)]
struct OldestUpgraded {
    to: String,
    at_least: String,
    weight: FactWeight,
    #[serde(default)]
    alone: bool,
    what: String,
    source: String,
}

/// A minor version of the etcd in k3s and RKE2, and their releases from which servers can be upgraded to it.
#[derive(Deserialize)]
struct BundledMinor {
    etcd: String,
    since: String,
    at_least: String,
    ready: Vec<String>,
    weight: FactWeight,
    what: String,
    hint: String,
    source: String,
}

pub(crate) static TABLE: DatedTable<EtcdReleaseTable> = table!("releases.toml");

/// The setting that installs patches of etcd.
pub const SETTING: &str = "etcd_patch";

/// The hint for a finding of this table that no patch settles, if kubeadm upgrades etcd.
pub(crate) const HINT: &str =
    "upgrade Kubernetes one minor version at a time, so that kubeadm upgrades etcd too";

/// The hint for an etcd that kubeadm did not set up.
pub(crate) const OTHER_TOOL: &str =
    "first install a newer etcd patch release with the tool that installed etcd";

/// The hint for a tag that is too old.
pub(crate) const UNPIN: &str = "remove `etcd.local.imageTag` from the ClusterConfiguration: `kubectl -n kube-system edit configmap kubeadm-config`; kubeadm \
    then upgrades etcd with the control plane";

/// How kubeadm will upgrade etcd.
#[derive(Clone, Copy, Default)]
pub(crate) struct EtcdUpgrade<'a> {
    /// The target version of the cluster.
    pub(crate) to: Option<&'a Version>,
    /// The image tag that the ClusterConfiguration pins, such as `3.5.24-0`.
    pub(crate) pinned: Option<&'a str>,
    /// The version at which the run ends, if more upgrades follow.
    pub(crate) last: Option<&'a Version>,
    /// The intermediate versions that differ from kup's table.
    pub(crate) stops: &'a [Version],
    /// The patches that the run installs before its upgrades; `None` if kup cannot patch this etcd.
    pub(crate) patches: Option<&'a [Version]>,
}

impl EtcdUpgrade<'_> {
    /// Returns the release that a member has after its patch.
    fn patched(&self, release: &str) -> String {
        let now = numbers(release);
        let mut patches = self.patches.unwrap_or_default().iter().map(|patch| patch.release().bare());
        let patch = patches.find(|patch| is_same_minor(patch, release) && numbers(patch) > now);
        patch.unwrap_or_else(|| release.to_string())
    }
}

/// A known problem of a release.
struct KnownProblem {
    weight: FactWeight,
    text: String,
    /// The patch that fixes it, if there is one.
    patch: Option<&'static str>,
}

/// Returns the release of etcd that the kubeadm of a version installs, if it is known.
pub(crate) fn of_kubeadm(version: &Version) -> Option<Version> {
    let tag: Version = release::RELEASES.of(version.minor())?.etcd_of(version).parse().ok()?;
    Some(tag.release())
}

fn is_same_minor(one: &str, other: &str) -> bool {
    numbers(one).iter().take(2).eq(numbers(other).iter().take(2))
}

/// Checks the version of the oldest member, and whether kubeadm can upgrade etcd to the release that comes with the target.
pub(crate) fn judge(findings: &mut Findings, oldest: &str, members: usize, upgrade: EtcdUpgrade<'_>) {
    let mut now = upgrade.patched(oldest);
    let mut flaws = bugs(&now);
    if numbers(&TABLE.newest).iter().lt(numbers(oldest).iter().take(2)) {
        findings.note(format!(
            "kup's etcd data table only covers versions up to {} ({})",
            TABLE.newest, TABLE.known_until
        ));
    }

    if let Some(to) = upgrade.to {
        judge_pin(findings, to.minor(), upgrade.pinned);

        let mut versions = vec![to.clone()];
        if let Some(last) = upgrade.last.filter(|last| *last > to && upgrade.pinned.is_none()) {
            versions.extend(release::stops(upgrade.stops, to, last));
        }
        for version in &versions {
            let own = of_kubeadm(version).map(|release| release.bare());
            let Some(next) = upgrade.pinned.map(str::to_string).or(own) else { break };
            flaws.extend(too_old(&now, &next, members));
            if numbers(&next) > numbers(&now) {
                now = upgrade.patched(&next);
            }
        }
    }

    let offer = upgrade.patches.and_then(|patches| offer(&flaws, patches));
    for flaw in flaws {
        let mut finding = ETCD_RELEASE.here(flaw.text);
        if let Some(offer) = offer.as_ref().filter(|_| flaw.patch.is_some()) {
            let hint = Advice::new("upgrade with ", offer.clone(), ", which patches etcd first");
            // The setting is refused while the tag is there.
            finding.hint = if upgrade.pinned.is_none() { hint } else { hint.to_string().into() };
        }
        findings.put(flaw.weight == FactWeight::Refuse, finding);
    }
}

/// Returns the known bugs of a release. Their patch is the first one without any.
fn bugs(release: &str) -> Vec<KnownProblem> {
    let has = |bad: &BadRelease, release: &str| {
        (numbers(&bad.from)..numbers(&bad.fixed)).contains(&numbers(release))
    };
    let mut flaws = Vec::new();
    for bad in TABLE.bad.iter().filter(|bad| has(bad, release)) {
        let mut patch = bad.fixed.as_str();
        while let Some(next) = TABLE.bad.iter().find(|next| has(next, patch)) {
            patch = next.fixed.as_str();
        }
        let text = format!("etcd {release}: {} (fixed in {}); see {}", bad.what, bad.fixed, bad.source);
        flaws.push(KnownProblem { weight: bad.weight, text, patch: Some(patch) });
    }
    flaws
}

/// Returns why members cannot go from one release to another.
fn too_old(now: &str, next: &str, members: usize) -> Option<KnownProblem> {
    if is_same_minor(now, next) {
        return None;
    }
    let mut floors: Vec<&'static OldestUpgraded> = Vec::new();
    for floor in &TABLE.floor {
        if is_same_minor(&floor.to, next)
            && (members > 1 || floor.alone)
            && numbers(now) < numbers(&floor.at_least)
        {
            floors.push(floor);
        }
    }

    // The first entry has the lowest release and the most serious problem. The last one satisfies all.
    let first = *floors.first()?;
    let last = *floors.last()?;
    let text = format!(
        "etcd {now} will be upgraded to {}, but its members should be at {} first: {}; see {}",
        first.to, first.at_least, first.what, first.source
    );
    let patch = if is_same_minor(&last.at_least, now) { Some(last.at_least.as_str()) } else { None };
    Some(KnownProblem { weight: first.weight, text, patch })
}

/// Returns the value of the setting that fixes all flaws: the newest patch for each minor version.
fn offer(flaws: &[KnownProblem], given: &[Version]) -> Option<Remedy> {
    let mut patches: Vec<String> = flaws.iter().filter_map(|flaw| flaw.patch).map(str::to_string).collect();
    if patches.is_empty() {
        return None;
    }

    patches.extend(given.iter().map(|patch| patch.release().bare()));
    patches.sort_by_key(|patch| Reverse(numbers(patch)));
    patches.dedup_by(|older, newer| is_same_minor(older, newer));
    patches.reverse();
    let question = format!("Patch etcd to {} first, one member at a time?", patches.join(" and "));
    Some(Remedy::offer(SETTING, patches.join(","), question))
}

/// Checks whether the kubeadm of the target can start the etcd that the ClusterConfiguration pins.
fn judge_pin(findings: &mut Findings, to: Minor, pinned: Option<&str>) {
    let known = release::RELEASES.of(to);
    let Some(pin) = pinned else {
        if known.is_none() {
            findings.note(format!(
                "kup does not know which etcd version {to} ships ({})",
                release::RELEASES.known_until
            ));
        }
        return;
    };

    let too_old = |row: &&OldestStarted| row.by <= to && numbers(pin) < numbers(&row.at_least);
    if let Some(row) = TABLE.started.iter().rfind(too_old) {
        let text = format!(
            "the ClusterConfiguration pins etcd to {pin}, but kubeadm requires {} since {}: {}; see {}",
            row.at_least, row.by, row.what, row.source
        );
        findings.refuse(nameless(text).with_hint(UNPIN));
    } else if let Some(release) = known.filter(|release| numbers(pin) < numbers(release.etcd_minor())) {
        let text = format!("the ClusterConfiguration pins etcd to {pin}, but {to} ships {}", release.etcd);
        findings.warn(nameless(text).with_hint(UNPIN));
    }
}

/// Checks whether the etcd of k3s or RKE2 servers can be upgraded to the etcd of the target. `mark` is the ending of the
/// distribution's versions, without their number.
pub fn judge_bundled(findings: &mut Findings, servers: &[&Version], to: &Version, mark: &str) {
    for BundledMinor { etcd, since, at_least, ready, weight, what, hint, source } in &TABLE.bundled {
        let has_it = |release: &Version| numbers(&release.to_string()) >= numbers(since);
        let ready = ready.iter().filter(|release| release.contains(mark));
        let ready: Vec<Version> = ready.filter_map(|release| release.parse().ok()).collect();
        // A newer minor release of Kubernetes can have an older etcd, so the oldest server is not enough.
        let behind = servers.iter().filter(|server| !has_it(server)).filter_map(|server| {
            let first = ready.iter().find(|release| release.minor() >= server.minor())?;
            (*server < first).then_some((server, first))
        });
        let Some((server, first)) = behind.max().filter(|_| has_it(to)) else { continue };
        let text = format!(
            "the servers run {server}, and should be upgraded to {first} before {to}, which ships etcd \
             {etcd}: without etcd {at_least} first, {what}; see {source}"
        );
        let hint = Advice::new("upgrade with ", Remedy::set("target", first), &format!(" first. {hint}"));
        let forbids = *weight == FactWeight::Refuse && servers.len() > 1;
        findings.put(forbids, ETCD_RELEASE.here(text).with_hint(hint));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verb::Result;

    fn check(oldest: &str, members: usize, to: &str) -> Result<String, String> {
        let mut findings = Findings::default();
        let to: Option<Version> = to.parse().ok();
        judge(&mut findings, oldest, members, EtcdUpgrade { to: to.as_ref(), ..EtcdUpgrade::default() });
        findings
            .conclude("well".to_string(), HINT)
            .map(|note| note.to_string())
            .map_err(|failure| failure.message)
    }

    fn pinned(oldest: &str, tag: &str, to: &str) -> Result<String, String> {
        let mut findings = Findings::default();
        let to: Version = to.parse().unwrap();
        judge(
            &mut findings,
            oldest,
            3,
            EtcdUpgrade { to: Some(&to), pinned: Some(tag), ..EtcdUpgrade::default() },
        );
        findings
            .conclude("well".to_string(), HINT)
            .map(|note| note.to_string())
            .map_err(|failure| failure.message)
    }

    #[test]
    fn reports_a_pinned_release_that_kubeadm_cannot_start() {
        assert_eq!(pinned("3.5.24", "3.5.24-0", "v1.33.4").unwrap(), "well");
        assert!(pinned("3.5.24", "3.5.24-0", "v1.35.4").unwrap().contains("but v1.35 ships 3.6"));
        let text = pinned("3.5.24", "3.5.24-0", "v1.36.1").unwrap_err();
        assert!(
            text.starts_with(
                "the ClusterConfiguration pins etcd to 3.5.24-0, but kubeadm requires 3.6.0 since v1.36"
            ),
            "{text}"
        );
        assert!(
            pinned("3.5.10", "3.5.10-0", "v1.31.2")
                .unwrap_err()
                .contains("kubeadm requires 3.5.11 since v1.31")
        );
        assert!(pinned("3.5.16", "3.6.5-0", "v1.34.2").unwrap_err().contains("should be at 3.5.20"));
    }

    #[test]
    fn a_single_member_cannot_skip_a_minor_either() {
        assert!(
            check("3.5.24", 1, "v1.37.1")
                .unwrap_err()
                .contains("etcd must be upgraded one minor version at a time")
        );
        assert_eq!(check("3.6.8", 1, "v1.37.1").unwrap(), "well");
    }

    #[test]
    fn refuses_releases_that_lose_data() {
        assert!(check("3.5.2", 1, "").unwrap_err().starts_with("etcd 3.5.2: it may lose data"));
        assert!(check("3.5.4", 1, "").unwrap().starts_with("well; warning: etcd 3.5.4: a member that stops"));
        assert_eq!(check("3.5.24", 3, "").unwrap(), "well");
        assert_eq!(check("3.4.23", 3, "v1.33.2").unwrap(), "well");
        assert!(
            check("3.8.0", 1, "").unwrap().contains("kup's etcd data table only covers versions up to 3.7")
        );
    }

    #[test]
    fn several_members_need_a_minimum_release() {
        assert!(check("3.5.16", 3, "v1.34.2").unwrap_err().contains("should be at 3.5.20"));
        let note = check("3.5.24", 3, "v1.34.2").unwrap();
        assert!(
            note.starts_with(
                "well; warning: etcd 3.5.24 will be upgraded to 3.6, but its members should be at 3.5.32"
            ),
            "{note}"
        );
        assert!(check("3.6.8", 3, "v1.37.0").unwrap().contains("should be at 3.6.11"));
        for (oldest, members, to) in
            [("3.5.24", 1, "v1.34.2"), ("3.5.32", 3, "v1.34.2"), ("3.6.5", 3, "v1.34.2")]
        {
            assert_eq!(check(oldest, members, to).unwrap(), "well", "{oldest} {members} {to}");
        }
    }

    /// Judges three servers of k3s and of RKE2, and returns the answer for k3s. `+` stands for the mark of the distribution.
    fn bundled(servers: [&str; 3], to: &str) -> Result<String, String> {
        let [k3s, rke2] = ["+k3s", "+rke2r"].map(|mark| {
            let version = |text: &str| text.replace('+', mark).parse::<Version>().unwrap();
            let mut findings = Findings::default();
            judge_bundled(&mut findings, &servers.map(version).each_ref(), &version(to), mark);
            findings
                .conclude("well".to_string(), "")
                .map(|note| note.to_string())
                .map_err(|f| format!("{}; {}", f.message, f.hint))
        });
        assert_eq!(format!("{k3s:?}"), format!("{rke2:?}").replace("+rke2r", "+k3s"));
        k3s
    }

    #[test]
    fn k3s_and_rke2_servers_need_etcd_3_5_26_before_any_release_with_etcd_3_6() {
        for (from, to, first) in [
            ("v1.33.7+1", "v1.34.3+1", "v1.33.7+k3s3"),
            ("v1.33.4+1", "v1.33.13+1", "v1.33.7+k3s3"),
            ("v1.33.4+1", "v1.33.11+1", "v1.33.7+k3s3"),
            ("v1.32.4+1", "v1.33.13+2", "v1.32.11+k3s3"),
            ("v1.32.11+1", "v1.33.12+1", "v1.32.11+k3s3"),
        ] {
            let text = bundled([from; 3], to).unwrap_err();
            assert!(text.contains(&format!("should be upgraded to {first} before")), "{text}");
            assert!(text.contains(&format!("`--set target={first}`")), "{text}");
            assert!(text.contains("up to v1.33.10"), "{text}");
        }
        for (from, to) in [
            ("v1.33.7+3", "v1.34.3+1"),
            ("v1.33.4+1", "v1.33.7+3"),
            ("v1.33.4+1", "v1.33.10+3"),
            ("v1.32.4+1", "v1.33.10+1"),
            ("v1.32.11+3", "v1.33.13+1"),
            ("v1.32.13+1", "v1.33.11+1"),
            ("v1.33.11+1", "v1.34.2+1"),
            ("v1.34.1+1", "v1.35.0+1"),
            ("v1.36.2+1", "v1.37.1+1"),
        ] {
            assert_eq!(bundled([from; 3], to).unwrap(), "well", "{from} {to}");
        }
    }

    #[test]
    fn a_newer_server_can_have_the_older_etcd() {
        let text = bundled(["v1.32.13+1", "v1.33.4+1", "v1.32.4+1"], "v1.33.13+1").unwrap_err();
        assert!(
            text.starts_with("the servers run v1.33.4+k3s1, and should be upgraded to v1.33.7+k3s3"),
            "{text}"
        );
    }

    #[test]
    fn k3s_and_rke2_servers_get_a_warning_before_etcd_3_7() {
        let text = bundled(["v1.36.1+1"; 3], "v1.37.1+1").unwrap();
        assert!(
            text.contains("warning: the servers run v1.36.1+k3s1, and should be upgraded to v1.36.2+k3s1"),
            "{text}"
        );
    }

    #[test]
    fn every_entry_has_a_source_and_the_lowest_release_is_first() {
        for bad in &TABLE.bad {
            assert!(
                numbers(&bad.from) < numbers(&bad.fixed) && bad.source.starts_with("https://"),
                "{}",
                bad.what
            );
        }
        for pair in TABLE.floor.windows(2).filter(|pair| pair[0].to == pair[1].to) {
            assert!(numbers(&pair[0].at_least) < numbers(&pair[1].at_least));
        }
        assert!(TABLE.floor.iter().all(|floor| floor.source.starts_with("https://")));
        assert!(TABLE.started.is_sorted_by_key(|row| row.by));
        assert!(TABLE.started.iter().all(|row| row.source.starts_with("https://")));
    }
}
