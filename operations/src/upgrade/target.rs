//! Chooses the exact version and the playbook of an upgrade. The checks of the playbook decide whether it is possible.

use dsl::value::{Minor, Version};
use dsl::written::Release;
use stdlib::release::patches::{DEFAULT_AGE, Patches};

use crate::library::shipped::{self, Shipped};
use crate::options::RunOptions;
use crate::options::stored::load_run_options;
use crate::plan::params::today;
use crate::record::key;
use crate::record::run_record::RunRecord;
use crate::run::open_run;
use crate::upgrade::cluster_kind::{ClusterKind, KnownCluster};
use crate::{Context, Error, Exit, Result};

/// A version with the playbook that leads to it.
pub struct Target {
    /// The playbook.
    pub playbook: Shipped,
    /// The value of the parameter `target`.
    pub version: String,
    /// Why the version differs from what the user has written.
    pub reasons: Vec<String>,
    /// Why the version may lack fixes.
    pub warning: Option<String>,
}

/// Reads the version on the command line.
pub fn parse(text: &str) -> Result<Release> {
    Release::read(text).map_err(|_| {
        let error = Error::usage(format!("`{text}` is not a version such as `v1.37` or `v1.37.4`"));
        match text.starts_with("std/") || text.ends_with(".kup") {
            true => error.hint(format!("to run a playbook: `kup run {text}`")),
            false => error.hint("`kup upgrade` lists the versions available for this cluster"),
        }
    })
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

impl Target {
    /// Chooses the target for a cluster.
    pub fn choose(cluster: &KnownCluster, wanted: &Release) -> Result<Target> {
        // An exact version within one hop needs no release table.
        if !matches!(wanted, Release::Patch(to) if to.minor <= cluster.version.minor + 1) {
            must_be_supported(cluster)?;
        }

        let mut reasons = Vec::new();
        let mut warning = None;
        let mut version = match (wanted, cluster.kind) {
            (Release::Patch(version), _) => version.clone(),
            // EKS chooses the patch itself.
            (Release::Minor(minor), ClusterKind::Eks) => return Ok(Target::new("eks", minor.to_string())),
            (Release::Minor(minor), ClusterKind::Gke) => {
                return Err(Error::usage(format!("GKE needs a full version, not just {minor}")).hint(
                    "list the versions with `gcloud container get-server-config --location LOCATION`",
                ));
            }
            (Release::Minor(minor), _) => {
                let good = Patches::known().newest_good(*minor, DEFAULT_AGE, today()).map_err(|why| {
                    Error::usage(why).hint(
                        "specify the patch version too; `kup upgrade` lists the versions that kup knows",
                    )
                })?;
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
        Ok(Target { reasons, warning, ..Target::new(playbook(cluster, &version), version.to_string()) })
    }

    /// Returns the target of the run with a key, if it has begun. The cluster and the newest patch have changed since then,
    /// and the same command must continue the same run.
    pub fn of_key(cx: &Context, name: Option<&str>, wanted: &Release) -> Result<Option<Target>> {
        let Some(saved) = name.map(|name| key::open(cx, name)).transpose()?.flatten() else {
            return Ok(None);
        };
        // For another version, `kup run` reports that the key is taken.
        Ok(Target::of_run(&saved, &key::playbook_of(&saved.folder).unwrap_or_default(), wanted))
    }

    /// Does the same for the open upgrade of the cluster.
    pub fn of_open_upgrade(cx: &Context, args: &RunOptions, wanted: &Release) -> Option<Target> {
        open_run::find(cx, args).iter().find_map(|saved| {
            let playbook = load_run_options(&saved.folder)?.file?;
            Target::of_run(saved, playbook.to_str()?, wanted)
        })
    }

    /// Returns the target of a run, if it is the wanted one, and the playbook with this name is a shipped one.
    fn of_run(saved: &RunRecord, name: &str, wanted: &Release) -> Option<Target> {
        let playbook = shipped::all().find(|playbook| name.strip_prefix("std/") == Some(playbook.name));
        let before = saved.plan().params.get("target").map(ToString::to_string).unwrap_or_default();
        let is_same = match (wanted, before.parse::<Version>()) {
            (Release::Patch(version), Ok(before)) => *version == before || *version == before.release(),
            (Release::Minor(minor), Ok(before)) => *minor == before.minor(),
            (Release::Patch(version), Err(_)) => version.minor().to_string() == before,
            (Release::Minor(minor), Err(_)) => minor.to_string() == before,
        };
        playbook.filter(|_| is_same).map(|playbook| Target::new(playbook.name, before))
    }

    fn new(playbook: &str, version: String) -> Target {
        // The tests of `kup upgrade` choose each of these playbooks.
        let playbook = shipped::all().find(|one| one.name == playbook).expect("kup ships the playbook");
        Target { playbook, version, reasons: Vec::new(), warning: None }
    }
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
