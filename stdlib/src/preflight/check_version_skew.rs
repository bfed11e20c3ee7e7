//! `check version skew`: checks that the cluster can be upgraded to the target. An upgrade goes up by one minor
//! release at most and never down, and all components must stay within the limits of Kubernetes' version skew policy.

use dsl::value::{Minor, Version};
use engine::inventory::Inventory;
use engine::problem::{Advice, Failure, Finding, Note, Remedy};
use engine::version_skew::max_skew;
use jiff::civil::Date;
use runtime::action::Context;

use crate::args::{self, UpgradeRange, VerbArgs, VersionSkewArgs};
use crate::components::configuration::CLUSTER;
use crate::components::installers::is_kubeadm;
use crate::finding::{KUBELET_TOO_NEW, PRE_RELEASE, VERSION_SKEW};
use crate::kubeadm::{emulation, installer};
use crate::release::RELEASES;
use crate::release::component_versions::{apiservers, unknown_apiserver, versions};
use crate::verb::{Result, timestamp};
use crate::{api, inventory};

/// Implements `check version skew`.
pub(crate) async fn check(cx: &Context) -> Result<Note> {
    let target = args::version(cx, "to")?;
    let candidates = args::is(cx, "candidates", "allow");
    // Reads the current versions, because the run may have been paused for a day.
    let kube = api::client(&cx.ports)?;
    let all = inventory::current(&cx.ports, &cx.inventory).await?;
    let cluster = all.without(&cx.inventory.excluded);
    let today = timestamp(cx.ports.clock.wall()).to_zoned_datetime(jiff::tz::TimeZone::UTC).date();
    let is_patch = VersionSkewArgs::of(cx)?.within == UpgradeRange::Patch;
    if is_patch {
        same_minor(&cluster, &target).map_err(unacceptable)?;
    }
    let judged = judge(&cluster, &target, candidates, Some(today))?;
    let mut text = judged.text().to_string();
    let mut warnings = judged.warnings().to_vec();
    // A patch must not end the way back of an upgrade that is still on its way.
    let oldest = if is_patch { target.minor() } else { emulation::before(&target) };
    emulation::check_servers(&kube, &target, oldest).await?;
    // Only `kubeadm upgrade apply` fails because of an excluded node, and the plan checks that step.
    for name in &cluster.excluded {
        let kubelet = all.nodes.get(name).and_then(|node| node.kubelet.as_ref());
        if let Some(late) = kubelet.and_then(|kubelet| too_old(name, &kubelet.release(), &target.release())) {
            text.push_str(&format!("; note: {late}, and {name} is excluded"));
        }
    }
    if is_kubeadm(&cluster)
        && let Some(kept) = CLUSTER.find(&kube).await?
        && let Some(configured) = kept.version()
    {
        warnings.extend(old_configuration(&cluster, &configured, &target)?);
    }
    if let Some(candidate) = RELEASES.of(target.minor()).and_then(|release| release.candidate.as_ref()) {
        warnings.push(format!(
            "kup knows {} only up to {candidate}, so its checks can miss problems",
            target.minor()
        ));
    }
    warnings.extend(installer::warnings(&cx.inventory, &target));
    Ok(Note::from(text).with_warnings(warnings))
}

/// Compares the version in kubeadm's configuration with the apiservers. Another tool may have upgraded only them. Fails if
/// the kubeadm of the target refuses the configuration, and otherwise returns a warning or nothing.
/// <https://github.com/kubernetes-sigs/kubespray/issues/12880>
fn old_configuration(cluster: &Inventory, configured: &Version, target: &Version) -> Result<Option<String>> {
    let oldest = apiservers(cluster).into_iter().map(|(_, version)| version).min();
    let Some(runs) = oldest.filter(|runs| configured.minor() < runs.minor()) else { return Ok(None) };
    let text =
        format!("the kubeadm-config ConfigMap has version {configured}, but the API servers run {runs}");
    let hint = format!(
        "set `kubernetesVersion: {runs}` with `kubectl -n kube-system edit configmap kubeadm-config`"
    );
    if configured.minor() < emulation::before(target) {
        let text = format!("{text}: kubeadm {target} rejects a configuration this old");
        return Err(VERSION_SKEW.failure(text, hint));
    }
    Ok(Some(format!("{text}. Fix: {hint}")))
}

/// Marks a failure as a finding that the user cannot accept.
fn unacceptable(failure: Failure) -> Failure {
    Failure { findings: vec![VERSION_SKEW.here(failure.message.clone())], ..failure }
}

/// Checks that the target has the same minor release as every apiserver.
fn same_minor(cluster: &Inventory, target: &Version) -> Result<()> {
    let other = apiservers(cluster).into_iter().find(|(_, version)| version.minor() != target.minor());
    let Some((node, version)) = other else { return Ok(()) };
    let text = format!(
        "kube-apiserver on {node} is {version}: {target} is not a patch release of {}",
        version.minor()
    );
    let upgrade = Remedy::run("std/kubeadm-minor", &[("target", &target.to_string())]);
    Err(Failure::last(text).with_hint(Advice::new("for a minor upgrade: ", upgrade, "")))
}

fn judge(cluster: &Inventory, target: &Version, candidates: bool, today: Option<Date>) -> Result<Note> {
    // Vendor suffixes do not count in comparisons.
    let to = target.release();
    let apiservers = apiservers(cluster);
    let kubelets = versions(cluster, |node| node.kubelet.as_ref());
    let low = apiservers.iter().min_by_key(|(_, version)| version).ok_or_else(unknown_apiserver)?;
    let high = apiservers.iter().max_by_key(|(_, version)| version).ok_or_else(unknown_apiserver)?;
    let unfinished = unfinished(&apiservers, &high.1);
    apart(low, high).map_err(unacceptable)?;
    upward(&low.1, &unfinished, &to).map_err(unacceptable)?;
    not_newer(cluster, "kube-apiserver", &apiservers, target).map_err(unacceptable)?;
    not_newer(cluster, "kubelet", &kubelets, target).map_err(unacceptable)?;
    not_too_old(cluster, &high.1, &to).map_err(unacceptable)?;
    // Findings that the user can accept come last, after all other rules have passed.
    let mut found = Vec::new();
    if to.is_prerelease() && !candidates {
        let hint = Advice::new(
            "use a stable release, or add ",
            Remedy::set("candidates", "allow"),
            " for a disposable cluster",
        );
        found.push(PRE_RELEASE.here(format!("{target} is a pre-release")).with_hint(hint));
    }
    let advice = advice(cluster, &kubelets, &low.1, &high.1);
    let newer = kubelets.iter().filter_map(|(node, kubelet)| too_new(cluster, node, kubelet, &high.1));
    found.extend(newer.map(|finding| finding.with_hint(&advice)));
    if !found.is_empty() {
        return Err(Failure::of(found));
    }
    if apiservers.iter().chain(&kubelets).all(|(_, version)| *version == to) {
        return Ok(format!("already {target}").into());
    }
    let (_, low) = low;
    let old = low.minor();
    let hop = if old == to.minor() { "a patch upgrade" } else { "a minor upgrade" };
    let notes: String =
        notes(cluster, low, &to, today).iter().map(|note| format!("; note: {note}")).collect();
    // These kubelets are not newer than the target, so the upgrade of the control plane ends this skew.
    let is_late = kubelets.iter().any(|(node, kubelet)| too_new(cluster, node, kubelet, low).is_some());
    let warning = format!(
        "the control plane on {unfinished} is still {old}, older than the workers' kubelets; upgrade it first"
    );
    Ok(Note::from(format!("{low} to {target}, {hop}{notes}")).with_warnings(is_late.then_some(warning)))
}

/// Checks that no node has a newer version of a component than the target.
fn not_newer(cluster: &Inventory, what: &str, all: &[(&str, Version)], to: &Version) -> Result<()> {
    let Some((node, version)) = all.iter().find(|(_, version)| *version > to.release()) else {
        return Ok(());
    };
    let back = "; to downgrade, see `kup doc std/rollback-control-plane.kup`";
    let hint = format!("specify the same or a newer version{}", if is_kubeadm(cluster) { back } else { "" });
    Err(Failure::last(format!("{what} on {node} is {version}, newer than {to}")).with_hint(hint))
}

/// Checks that the apiservers are at most one minor release apart.
fn apart((first, low): &(&str, Version), (last, high): &(&str, Version)) -> Result<()> {
    if high.major == low.major && high.minor - low.minor <= 1 {
        return Ok(());
    }
    let text =
        format!("kube-apiserver is {low} on {first} and {high} on {last}: more than one minor version apart");
    Err(Failure::last(text).with_hint("upgrade the older one first"))
}

/// Returns the nodes whose apiserver has an older minor release than the newest one, separated by commas. An earlier
/// upgrade has left them out.
fn unfinished(apiservers: &[(&str, Version)], newest: &Version) -> String {
    let old = apiservers.iter().filter(|(_, version)| version.minor() < newest.minor());
    old.map(|(node, _)| *node).collect::<Vec<&str>>().join(", ")
}

/// Checks that each apiserver goes up by one minor release at most.
fn upward(low: &Version, unfinished: &str, to: &Version) -> Result<()> {
    if to.major != low.major {
        return Err(Failure::last(format!("{low} to {to} is not a supported upgrade")));
    }
    if to.minor > low.minor + 1 {
        let next = Minor { minor: low.minor + 1, ..low.minor() };
        let (on, first) = match unfinished {
            "" => (String::new(), format!("upgrade to the newest {next} first")),
            nodes => (format!(" on {nodes}"), format!("finish the upgrade of {nodes} to {next} first")),
        };
        let hint =
            format!("{first}, then continue; for a kubeadm cluster, std/kubeadm-hops does all of this");
        return Err(Failure::last(format!("{low} to {to} skips {next}{on}")).with_hint(hint));
    }
    Ok(())
}

/// Returns a text about a kubelet that is too old for an apiserver of the version `to`, or `None` if it is not.
fn too_old(node: &str, kubelet: &Version, to: &Version) -> Option<String> {
    let allowed = max_skew(kubelet.minor);
    (to.minor.saturating_sub(kubelet.minor) > allowed).then(|| {
        format!("kubelet on {node} is {kubelet}: too old for {to}, which allows a skew of {allowed} minor versions")
    })
}

/// Checks that no kubelet is too old for the target. `newest` is the version of the newest apiserver.
fn not_too_old(cluster: &Inventory, newest: &Version, to: &Version) -> Result<()> {
    let kubelets = versions(cluster, |node| node.kubelet.as_ref());
    let old_for = |version: &Version| -> (Vec<&str>, Vec<String>) {
        kubelets.iter().filter_map(|(node, kubelet)| Some((*node, too_old(node, kubelet, version)?))).unzip()
    };
    let (nodes, texts) = old_for(to);
    let Some(mut text) = texts.into_iter().next() else { return Ok(()) };
    if nodes.len() > 1 {
        text.push_str(&format!("; also too old: {}", nodes[1..].join(", ")));
    }
    // Every playbook that upgrades kubelets refuses one that is already too old for the control plane. Only a new node helps.
    let (too_late, _) = old_for(newest);
    let newest = cluster.newest_patch(newest);
    let (what, command) = match too_late.first() {
        Some(node) => (
            format!("replace these nodes with new ones ({})", too_late.join(", ")),
            Remedy::run("std/node-replace", &[("old", node)]),
        ),
        None => (
            format!("upgrade these kubelets to {newest} first"),
            Remedy::run("std/kubeadm-minor", &[("target", &newest.to_string())]),
        ),
    };
    let hint = if is_kubeadm(cluster) { Advice::new(&format!("{what}: "), command, "") } else { what.into() };
    Err(Failure::last(text).with_hint(hint))
}

/// Returns a finding if the kubelet of a worker is newer than `apiserver`. The kubelet of a control plane node is only
/// compared with the apiserver on the same node: after an interrupted upgrade, it can be newer than the other apiservers.
fn too_new(cluster: &Inventory, node: &str, kubelet: &Version, apiserver: &Version) -> Option<Finding> {
    let own = cluster.nodes.get(node).and_then(|node| node.apiserver.as_ref()).map(Version::release);
    let bound = own.as_ref().unwrap_or(apiserver);
    let text = format!("kubelet on {node} is {kubelet}, newer than the API server ({bound})");
    (kubelet.minor() > bound.minor()).then(|| KUBELET_TOO_NEW.at(node, text))
}

/// Returns what to do about kubelets that are newer than the newest apiserver. If this includes all workers, the control
/// plane was probably restored or rolled back, and the kubelets are not the mistake.
fn advice(cluster: &Inventory, kubelets: &[(&str, Version)], oldest: &Version, newest: &Version) -> String {
    let is_too_new = |(node, kubelet): &&(&str, Version)| too_new(cluster, node, kubelet, newest).is_some();
    let is_server =
        |(node, _): &&(&str, Version)| cluster.nodes.get(*node).is_some_and(|node| node.control_plane);
    let (servers, workers) = kubelets.iter().partition::<Vec<_>, _>(is_server);
    if workers.is_empty() || !workers.iter().all(is_too_new) {
        let hint =
            "drain the node, downgrade the kubelet to the API server's minor version, and hold its packages";
        return hint.to_string();
    }
    // `std/rollback-worker` leaves control plane nodes as they are.
    let playbook = if servers.iter().any(is_too_new) { "rollback-control-plane" } else { "rollback-worker" };
    let (such_as, back) = match is_kubeadm(cluster) {
        true => (", such as std/kubeadm-minor", format!(": `kup run std/{playbook} --set to={oldest}`")),
        false => ("", format!(", reinstall {oldest} on their nodes")),
    };
    format!(
        "the control plane is older than all workers, for example because it was restored: to upgrade it, accept this in an \
         upgrade of the whole cluster{such_as}; to downgrade the kubelets{back}"
    )
}

/// Returns notes for the user that do not stop the upgrade.
fn notes(cluster: &Inventory, low: &Version, to: &Version, today: Option<Date>) -> Vec<String> {
    let Some(release) = RELEASES.of(to.minor()) else {
        return vec![format!("kup's release data ends before {} ({})", to.minor(), RELEASES.known_until)];
    };
    let mut notes = Vec::new();
    if let Some(eol) = release.eol.filter(|eol| today.is_some_and(|today| today > *eol)) {
        notes.push(format!("{} reached end of life on {eol}", to.minor()));
    }
    // kubeadm does not upgrade an etcd that it did not set up.
    let stacked = cluster.nodes.values().any(|node| node.stacked() && node.apiserver.is_some());
    let from = RELEASES.of(low.minor()).filter(|from| stacked && from.etcd_minor() != release.etcd_minor());
    notes.extend(
        from.map(|from| format!("etcd is upgraded from {} to {}", from.etcd_minor(), release.etcd_minor())),
    );
    notes
}

#[cfg(test)]
mod tests {
    use dsl::value::Value;
    use engine::inventory::Node;

    use super::*;
    use crate::testing::{Cluster, context};

    /// Judges nodes that are written as `name apiserver kubelet`, with `-` for no apiserver.
    fn judged(nodes: &[&str], to: &str, candidates: bool) -> Result<String> {
        let mut cluster = Inventory::default();
        for node in nodes {
            let words: Vec<&str> = node.split_whitespace().collect();
            let node = Node {
                name: words[0].into(),
                control_plane: words[1] != "-",
                etcd: words[1] != "-" && words.last() != Some(&"external"),
                apiserver: words[1].parse().ok(),
                kubelet: words[2].parse().ok(),
                ..Node::default()
            };
            cluster.nodes.insert(words[0].into(), node);
        }
        cluster.version = cluster.nodes.values().filter_map(|node| node.apiserver.clone()).min();
        let today = "2026-03-01".parse().ok();
        judge(&cluster, &to.parse().unwrap(), candidates, today).map(|note| note.to_string())
    }

    fn check(nodes: &[&str], to: &str, candidates: bool) -> String {
        match judged(nodes, to, candidates) {
            Ok(text) => text,
            Err(failure) => {
                assert_eq!(failure.class, engine::problem::FailureClass::Final);
                format!("no: {}", failure.message)
            }
        }
    }

    #[test]
    fn accepts_one_minor_up() {
        let nodes = ["cp1 v1.34.4 v1.34.4", "w1 - v1.33.4"];
        assert_eq!(check(&nodes, "v1.35.2", false), "v1.34.4 to v1.35.2, a minor upgrade");
        assert_eq!(check(&nodes, "v1.34.6", false), "v1.34.4 to v1.34.6, a patch upgrade");
        assert_eq!(check(&nodes, "v1.36.0", false), "no: v1.34.4 to v1.36.0 skips v1.35");
    }

    #[test]
    fn refuses_to_go_down() {
        let nodes = ["cp1 v1.34.4 v1.34.4", "w1 - v1.34.4"];
        assert_eq!(
            check(&nodes, "v1.34.2", false),
            "no: kube-apiserver on cp1 is v1.34.4, newer than v1.34.2"
        );
        assert!(check(&nodes, "v1.33.9", false).starts_with("no: "));
        assert_eq!(check(&nodes, "v1.34.4", false), "already v1.34.4");
        assert_eq!(check(&["cp1 v1.34.4+k3s1 v1.34.4+k3s1"], "v1.34.4", false), "already v1.34.4");
    }

    #[test]
    fn release_candidates_must_be_allowed() {
        let nodes = ["cp1 v1.34.4 v1.34.4"];
        assert_eq!(check(&nodes, "v1.35.0-rc.1", false), "no: v1.35.0-rc.1 is a pre-release");
        assert_eq!(check(&nodes, "v1.35.0-rc.1", true), "v1.34.4 to v1.35.0-rc.1, a minor upgrade");
    }

    #[test]
    fn refuses_old_kubelets() {
        let check = |kubelet: &str| check(&["cp1 v1.34.4 v1.34.4", kubelet], "v1.35.0", false);
        assert_eq!(check("w1 - v1.32.0"), "v1.34.4 to v1.35.0, a minor upgrade");
        assert_eq!(
            check("w1 - v1.31.9"),
            "no: kubelet on w1 is v1.31.9: too old for v1.35.0, which allows a skew of 3 minor versions"
        );
        let old = self::check(&["cp1 v1.26.1 v1.26.1", "w1 - v1.24.0"], "v1.27.0", false);
        assert!(old.contains("allows a skew of 2 minor versions"), "{old}");
    }

    #[test]
    fn the_hint_for_old_kubelets_names_a_playbook_that_accepts_them() {
        let old = |to: &str, workers: &str| {
            let [old1, old2] = ["old1", "old2"].map(|node| format!("{node} - {workers}"));
            judged(&["cp1 v1.33.4 v1.33.4", &old1, &old2], to, false).unwrap_err()
        };
        let replace =
            "replace these nodes with new ones (old1, old2): `kup run std/node-replace --set old=old1`";
        let failure = old("v1.33.4", "v1.29.4");
        assert_eq!(
            failure.message,
            "kubelet on old1 is v1.29.4: too old for v1.33.4, which allows a skew of 3 minor versions; also too old: old2"
        );
        assert_eq!(failure.hint, replace);
        assert_eq!(old("v1.34.2", "v1.29.4").hint, replace);
        // The control plane still accepts these kubelets.
        let upgrade =
            "upgrade these kubelets to v1.33.4 first: `kup run std/kubeadm-minor --set target=v1.33.4`";
        assert_eq!(old("v1.34.2", "v1.30.4").hint, upgrade);
        assert!(judged(&["cp1 v1.33.4 v1.33.4", "old1 - v1.30.4"], "v1.33.4", false).is_ok());
    }

    #[test]
    fn refuses_a_kubelet_newer_than_the_apiserver() {
        let text = check(&["cp1 v1.33.4 v1.33.4", "w1 - v1.34.4"], "v1.34.4", false);
        assert_eq!(text, "no: kubelet on w1 is v1.34.4, newer than the API server (v1.33.4)");
    }

    #[test]
    fn the_control_plane_may_be_the_mistake_if_all_workers_are_newer() {
        let hint = |nodes: &[&str]| judged(nodes, "v1.34.4", false).unwrap_err().hint;
        let one = hint(&["cp1 v1.33.4 v1.33.4", "w1 - v1.34.4", "w2 - v1.33.4"]);
        assert!(one.starts_with("drain the node, downgrade the kubelet"), "{one}");
        let workers = hint(&["cp1 v1.33.4 v1.33.4", "w1 - v1.34.4", "w2 - v1.34.2"]);
        assert!(workers.starts_with("the control plane is older than all workers"), "{workers}");
        assert!(workers.ends_with("`kup run std/rollback-worker --set to=v1.33.4`"), "{workers}");
        let all = hint(&["cp1 v1.33.4 v1.34.4", "w1 - v1.34.4"]);
        assert!(all.ends_with("`kup run std/rollback-control-plane --set to=v1.33.4`"), "{all}");
    }

    #[test]
    fn playbooks_for_kubeadm_are_not_proposed_for_other_clusters() {
        for vendor in ["+k3s1", "+rke2r1"] {
            let hint = |kubelet: &str, to: &str| {
                let server = format!("cp1 v1.33.7{vendor} v1.33.7{vendor}");
                judged(&[&server, &format!("w1 - {kubelet}{vendor}")], to, false).unwrap_err().hint
            };
            let older = hint("v1.34.3", "v1.34.4");
            assert!(older.starts_with("the control plane is older than all workers"), "{older}");
            assert!(older.ends_with("reinstall v1.33.7 on their nodes"), "{older}");
            assert!(!older.contains("std/"), "{older}");
            assert_eq!(hint("v1.33.7", "v1.33.6"), "specify the same or a newer version");
        }
    }

    #[test]
    fn accepts_an_interrupted_upgrade() {
        let nodes = ["cp1 v1.34.4 v1.34.4", "cp2 v1.33.4 v1.33.4", "w1 - v1.33.4"];
        assert_eq!(
            check(&nodes, "v1.34.4", false),
            "v1.33.4 to v1.34.4, a minor upgrade; note: etcd is upgraded from 3.5 to 3.6"
        );
        let external = ["cp1 v1.33.4 v1.33.4 external"];
        assert_eq!(check(&external, "v1.34.4", false), "v1.33.4 to v1.34.4, a minor upgrade");
        let excluded = ["cp1 v1.33.4 v1.33.4", "cp2 v1.32.4 v1.32.4"];
        assert_eq!(check(&excluded, "v1.34.4", false), "no: v1.32.4 to v1.34.4 skips v1.33 on cp2");
        let two = ["cp1 v1.33.4 v1.33.4", "cp2 v1.32.4 v1.32.4", "cp3 v1.32.13 v1.32.13"];
        assert_eq!(check(&two, "v1.34.4", false), "no: v1.32.4 to v1.34.4 skips v1.33 on cp2, cp3");
        let torn = ["cp1 v1.34.4 v1.34.4", "cp2 v1.32.4 v1.32.4"];
        assert!(check(&torn, "v1.34.4", false).contains("more than one minor version apart"));
    }

    #[test]
    fn an_old_apiserver_is_the_cause_if_workers_are_newer() {
        let nodes = ["cp1 v1.33.4 v1.33.4", "cp2 v1.32.13 v1.32.13", "cp3 v1.33.4 v1.33.4", "w1 - v1.33.4"];
        assert_eq!(
            check(&nodes, "v1.33.4", false),
            "v1.32.13 to v1.33.4, a minor upgrade; warning: the control plane on cp2 is still v1.32, older \
             than the workers' kubelets; upgrade it first"
        );
    }

    #[test]
    fn an_unknown_release_is_a_note() {
        let new = check(&["cp1 v1.38.0 v1.38.0"], "v1.39.0", false);
        assert_eq!(
            new,
            "v1.38.0 to v1.39.0, a minor upgrade; note: kup's release data ends before v1.39 (2027-01-03)"
        );
        let old = check(&["cp1 v1.30.0 v1.30.0"], "v1.31.2", false);
        assert_eq!(old, "v1.30.0 to v1.31.2, a minor upgrade; note: v1.31 reached end of life on 2025-11-11");
    }

    #[tokio::test]
    async fn reads_the_versions_from_the_cluster() {
        let cluster = Cluster::new();
        cluster.node("cp1", "v1.33.4", true);
        cluster.control_plane("cp1", "v1.33.4");
        let to = Value::Version("v1.33.5".parse().unwrap());
        let cx = context(&cluster, "", &[("to", to), ("within", Value::Word("minor".into()))]).await;
        let text = super::check(&cx).await.unwrap();
        assert_eq!(
            text,
            "v1.33.4 to v1.33.5, a patch upgrade; note: v1.33 reached end of life on 2026-06-28"
        );
    }

    #[tokio::test]
    async fn compares_the_configuration_of_kubeadm_with_the_apiservers() {
        let check = async |configured: &str, to: &str| {
            let cluster = Cluster::new();
            cluster.node("cp1", "v1.33.4", true);
            cluster.control_plane("cp1", "v1.33.4");
            let text = format!("kind: ClusterConfiguration\nkubernetesVersion: {configured}\n");
            let map = serde_json::json!({ "metadata": { "name": "kubeadm-config" }, "data": { "ClusterConfiguration": text } });
            cluster.put("/api/v1/namespaces/kube-system/configmaps/kubeadm-config", map);
            super::check(
                &context(
                    &cluster,
                    "",
                    &[("to", Value::Version(to.parse().unwrap())), ("within", Value::Word("minor".into()))],
                )
                .await,
            )
            .await
        };
        let failure = check("v1.32.9", "v1.34.2").await.unwrap_err();
        assert!(
            failure.message.contains("has version v1.32.9, but the API servers run v1.33.4"),
            "{failure:?}"
        );
        assert!(failure.hint.starts_with("set `kubernetesVersion: v1.33.4`"), "{failure:?}");
        assert!(check("v1.32.9", "v1.33.5").await.unwrap().contains("warning: the kubeadm-config ConfigMap"));
        for configured in ["v1.33.1", "v1.34.2", "stable"] {
            assert!(!check(configured, "v1.34.2").await.unwrap().contains("warning"), "{configured}");
        }
    }
}
