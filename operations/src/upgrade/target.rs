//! Chooses the exact version and the playbook of an upgrade. The checks of the playbook decide whether it is possible.

use std::collections::BTreeSet;

use dsl::program::TARGET;
use dsl::value::{Minor, Version};
use dsl::written::WantedVersion;
use stdlib::packages::installable::CommonPatches;
use stdlib::release::patches::{DEFAULT_AGE, PatchChoice, PatchReleases};

use crate::environment::sudo;
use crate::library::shipped::{self, ShippedPlaybook};
use crate::options::stored::load_run_options;
use crate::options::{RunOptions, UpgradeRequest};
use crate::plan::intermediate_versions::unreadable_repository;
use crate::plan::params::today;
use crate::playbook::compile;
use crate::prepare::Connector;
use crate::record::key;
use crate::record::run_record::RunRecord;
use crate::run::open_run;
use crate::upgrade::cluster_kind::{ClusterKind, KnownCluster, read_cluster};
use crate::{Context, Error, Exit, Result};

/// A version with the playbook that leads to it.
pub struct UpgradeTarget {
    /// The playbook.
    pub playbook: ShippedPlaybook,
    /// The value of the parameter `target`.
    pub version: String,
    /// Why the version differs from what the user has written.
    pub reasons: Vec<String>,
    /// Why the version may lack fixes.
    pub warning: Option<String>,
}

/// Fails if a kubeadm cluster is too old to reach the first release in kup's tables.
pub fn must_be_supported(cluster: &KnownCluster) -> Result<()> {
    let Some(first) = cluster.inventory.releases.releases.first() else { return Ok(()) };
    let oldest = Minor { minor: first.minor.saturating_sub(1), ..first.minor() };
    if cluster.kind != ClusterKind::Kubeadm || cluster.version.minor() >= oldest {
        return Ok(());
    }
    let message = format!(
        "the cluster runs {}, but kup supports {oldest} and later; first upgrade it to {oldest} with kubeadm, one minor version at a time",
        cluster.version
    );
    Err(Error::new(Exit::Blocked, message))
}

impl UpgradeTarget {
    /// Chooses the target for a cluster.
    pub fn choose(cluster: &KnownCluster, wanted: &WantedVersion) -> Result<UpgradeTarget> {
        // An exact version within one hop needs no release table.
        if !matches!(wanted, WantedVersion::Patch(to) if to.minor <= cluster.version.minor + 1) {
            must_be_supported(cluster)?;
        }

        let mut reasons = Vec::new();
        let mut warning = None;
        let mut version = match (wanted, cluster.kind) {
            (WantedVersion::Patch(version), _) => version.clone(),
            // EKS chooses the patch itself.
            (WantedVersion::Minor(minor), ClusterKind::Eks) => {
                return Ok(UpgradeTarget::new("eks", minor.to_string()));
            }
            (WantedVersion::Minor(minor), ClusterKind::Gke) => {
                return Err(Error::usage(format!("GKE needs a full version, not just {minor}")).hint(
                    "list the versions with `gcloud container get-server-config --location LOCATION`",
                ));
            }
            (WantedVersion::Minor(minor), _) => {
                let good = latest_patch(cluster, *minor)?;
                let running =
                    cluster.versions().filter(|one| one.minor() == *minor).map(Version::release).max();
                let (version, reason) = match running.filter(|running| *running > good.version) {
                    Some(running) => {
                        (running, format!("already running in the cluster, and newer than {}", good.version))
                    }
                    None => (good.version, good.reason),
                };
                reasons.push(format!("{version} is {reason}"));
                warning = good.warning;
                version
            }
        };
        if let Some(build) = build(cluster, &version) {
            reasons.push(format!(
                "kup uses the build {version}{build}; for a different build, specify its full version"
            ));
            version.vendor = build;
        }
        Ok(UpgradeTarget {
            reasons,
            warning,
            ..UpgradeTarget::new(playbook(cluster, &version), version.to_string())
        })
    }

    /// Returns the target of a command that names no playbook. A run that the command continues keeps its own. Without a
    /// `connector`, kup logs in to no node, and its table decides the patch.
    pub fn resolve(
        cx: &Context,
        upgrade: &UpgradeRequest,
        key: Option<&str>,
        connector: Option<&mut Connector>,
    ) -> Result<UpgradeTarget> {
        let UpgradeRequest { release, options, .. } = upgrade;
        for (file, version) in of_earlier_runs(cx, options, key, release)? {
            if let Some(playbook) = shipped::at(file.as_ref()) {
                return Ok(UpgradeTarget::new(playbook.name, version));
            }
        }

        let mut cluster = read_cluster(cx, options)?;
        if let (WantedVersion::Minor(minor), Some(connector)) = (release, connector) {
            let closed = cluster.ask_nodes(cx, options, connector, &[*minor])?;
            if !closed.is_empty() {
                return Err(sudo::error(cx, closed));
            }
        }
        UpgradeTarget::choose(&cluster, release)
    }

    /// Returns the options of the run. Fails if its playbook has no parameter for an option such as `--rollback-window`.
    pub fn options(&self, upgrade: &UpgradeRequest) -> Result<RunOptions> {
        let UpgradeTarget { playbook: playbook @ ShippedPlaybook { name, .. }, version, .. } = self;
        if let Some(param) = upgrade.own_options.iter().find(|param| !compile::has_param(playbook, param)) {
            let option = param.replace('_', "-");
            let path = playbook.path();
            let message = format!("`--{option}` is not supported by std/{name}, the playbook for {version}");
            let hint = format!("remove it; see `kup doc {path}` for the parameters and rollback options");
            return Err(Error::usage(message).hint(hint));
        }
        Ok(upgrade.with(name, version))
    }

    fn new(playbook: &str, version: String) -> UpgradeTarget {
        // The tests of `kup upgrade` choose each of these playbooks.
        let playbook = shipped::all().find(|one| one.name == playbook).expect("kup ships the playbook");
        UpgradeTarget { playbook, version, reasons: Vec::new(), warning: None }
    }
}

/// Returns the latest usable patch of a minor version, by the nodes' repositories if they are known.
fn latest_patch(cluster: &KnownCluster, minor: Minor) -> Result<PatchChoice> {
    let patches = PatchReleases::known();
    let by_table = patches.latest_patch(minor, DEFAULT_AGE, today());
    let choice = match cluster.offered.get(&minor) {
        Some(CommonPatches::Found(offered)) => patches.latest_offered(minor, offered, DEFAULT_AGE, today()),
        Some(CommonPatches::Unknown(cause)) => match by_table {
            Ok(choice) => Ok(PatchChoice {
                reason: format!("{}, according to kup's table; {cause}", choice.reason),
                ..choice
            }),
            Err(why) => Err(format!("{why}; {cause}")),
        },
        Some(CommonPatches::Unreadable(cause)) => return Err(unreadable_repository(minor, cause)),
        None => by_table,
    };
    choice.map_err(|why| {
        Error::usage(why).hint("specify the patch version too; `kup upgrade` lists the available versions")
    })
}

/// Returns the playbook and the target of each run that a command may continue. The cluster and the newest patch have changed
/// since such a run started, but the same command must still mean the same version.
pub(super) fn of_earlier_runs(
    cx: &Context,
    args: &RunOptions,
    key: Option<&str>,
    wanted: &WantedVersion,
) -> Result<Vec<(String, String)>> {
    // For another version, `kup run` reports that the key is taken.
    if let Some(name) = key
        && let Some(saved) = key::open(cx, name)?
        && let Some(version) = matching_target(&saved, wanted)
    {
        return Ok(vec![(key::playbook_of(&saved.folder).unwrap_or_default(), version)]);
    }

    let mut found = Vec::new();
    for saved in open_run::find(cx, args) {
        let file = load_run_options(&saved.folder).and_then(|options| options.file).unwrap_or_default();
        found.extend(matching_target(&saved, wanted).map(|version| (file.display().to_string(), version)));
    }
    Ok(found)
}

/// Returns the target of a run, if it is the wanted one.
fn matching_target(saved: &RunRecord, wanted: &WantedVersion) -> Option<String> {
    let before = saved.plan().params.get(TARGET)?.to_string();
    let is_same = match (wanted, before.parse::<Version>()) {
        (WantedVersion::Patch(version), Ok(before)) => *version == before || *version == before.release(),
        (WantedVersion::Minor(minor), Ok(before)) => *minor == before.minor(),
        (_, Err(_)) => wanted.minor().to_string() == before,
    };
    is_same.then_some(before)
}

/// Returns the minor versions with a newer release than some part of the cluster has. Only kubeadm has a playbook for several.
pub fn reachable_minors(cluster: &KnownCluster) -> impl Iterator<Item = Minor> {
    let now = cluster.version.minor;
    let first = if cluster.kind == ClusterKind::Eks { now + 1 } else { now };
    let last = if cluster.kind == ClusterKind::Kubeadm { u32::MAX } else { now + 1 };
    let known = cluster.inventory.releases.releases.iter().map(|release| release.minor());
    let offered = cluster
        .offered
        .iter()
        .filter(|(_, one)| matches!(one, CommonPatches::Found(_)))
        .map(|(minor, _)| *minor);
    BTreeSet::from_iter(known.chain(offered))
        .into_iter()
        .filter(move |minor| (first..=last).contains(&minor.minor))
        .filter(|minor| {
            let target = UpgradeTarget::choose(cluster, &WantedVersion::Minor(*minor)).ok();
            let version = target.and_then(|target| target.version.parse::<Version>().ok());
            version.is_none_or(|version| cluster.versions().any(|one| one.release() < version.release()))
        })
}

/// Returns the suffix that a version of k3s or RKE2 lacks: the one that already runs, or that of the first build.
fn build(cluster: &KnownCluster, version: &Version) -> Option<String> {
    let first = [(ClusterKind::K3s, "+k3s1"), (ClusterKind::Rke2, "+rke2r1")];
    let (_, first) =
        first.into_iter().find(|(kind, _)| *kind == cluster.kind && version.vendor.is_empty())?;
    let kubelets = cluster.inventory.nodes.values().filter_map(|node| node.kubelet.as_ref());
    let running = kubelets.filter(|kubelet| kubelet.release() == *version).max();
    Some(running.map_or(first.to_string(), |running| running.vendor.clone()))
}

/// Returns the name of the playbook. Old kubelets count too: they can need a stop on the way, or be left from an earlier run.
fn playbook(cluster: &KnownCluster, to: &Version) -> &'static str {
    if cluster.kind != ClusterKind::Kubeadm {
        return cluster.kind.name();
    }
    let stops = cluster.inventory.releases.upgrade_path(&cluster.version, cluster.versions().min(), to);
    if cluster.versions().all(|version| version.minor() == to.minor()) {
        "kubeadm-patch"
    } else if to.minor.saturating_sub(cluster.version.minor) > 1 || stops.is_ok_and(|stops| stops.len() > 1) {
        "kubeadm-hops"
    } else {
        "kubeadm-minor"
    }
}
