//! The versions of a whole cluster in one line, such as `control plane v1.37.4, 3 workers v1.36.8`. Every screen uses it.

use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::fmt;

use dsl::value::{Minor, Value, Version};
use dsl::written::WantedVersion;
use engine::claim::ClaimName;
use engine::event::Outcome;
use engine::inventory::Inventory;
use engine::plan::Step;
use engine::scheduler::StepState;
use engine::version_skew::{CLUSTER, is_combined};
use indexmap::IndexMap;
use stdlib::args::{EmulationArgs, VerbArgs};
use stdlib::preflight::of_plan::rehearsal::restarts_kubelet;

use crate::one_line;
use crate::record::node_progress::{self, NodeState};
use crate::record::run_record::RunRecord;
use crate::wording::count;

const UNKNOWN: &str = "(version unknown)";

/// The versions of all API servers and kubelets.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterSummary {
    /// By node. A provider's control plane has the name [`CLUSTER`].
    servers: IndexMap<String, Server>,
    kubelets: IndexMap<String, Option<Version>>,
    /// The machines whose versions kup has not read, each with a noun such as `excluded worker`.
    others: IndexMap<String, &'static str>,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Server {
    /// Only a minor version if the provider has chosen the patch.
    version: Option<WantedVersion>,
    is_emulating: bool,
    /// Whether a version change has started without a confirmed result.
    is_changing: bool,
}

impl ClusterSummary {
    /// Summarizes a cluster as kup has read it.
    pub fn of(inventory: &Inventory) -> ClusterSummary {
        let server = |version: Option<&Version>| Server {
            version: version.cloned().map(WantedVersion::Patch),
            ..Server::default()
        };
        let mut summary = ClusterSummary::default();
        if inventory.hides_control_plane() && inventory.nodes.values().all(|node| !node.control_plane) {
            summary.servers.insert(CLUSTER.to_string(), server(inventory.version.as_ref()));
        }

        // If no node shows the version of its API server, the one that has answered stands for all.
        let has_versions = inventory.nodes.values().any(|node| node.server_version().is_some());
        let answered = inventory.version.as_ref().filter(|_| !has_versions);
        for (name, node) in &inventory.nodes {
            if inventory.cluster.is_empty() || !node.has_kubernetes() {
                summary
                    .others
                    .insert(name.clone(), if node.control_plane { "control plane node" } else { "host" });
                continue;
            }
            if node.control_plane {
                let combined = node.kubelet.as_ref().filter(|kubelet| is_combined(kubelet));
                summary.servers.insert(name.clone(), server(combined.or(node.server_version()).or(answered)));
            }
            if !node.outside_cluster {
                summary.kubelets.insert(name.clone(), node.kubelet.clone());
            }
        }

        let noun = if inventory.cluster.is_empty() { "excluded host" } else { "excluded worker" };
        summary.others.extend(inventory.excluded.iter().map(|name| (name.clone(), noun)));
        summary
    }

    /// Summarizes the cluster as a run has left it so far, according to its journal. This includes the nodes outside the run.
    pub fn of_run(saved: &RunRecord) -> ClusterSummary {
        let mut summary = ClusterSummary::of(&saved.stored.inventory);
        summary.follow_servers(saved);
        for node in node_progress::of_run(saved) {
            if node.state == NodeState::Lost {
                summary.forget(&node.node, "lost node");
            } else if let Some(kubelet) = summary.kubelets.get_mut(&node.node) {
                *kubelet = node.version.and_then(|version| version.parse().ok());
            }
        }

        let mut installed = HashMap::new();
        for id in saved.plan().ids().filter(|id| saved.state().step(*id).state == StepState::Done) {
            let step = saved.plan().step(id);
            // A user's own restart, or a reboot, also starts the kubelet that the run has installed.
            if let Some(node) = ClaimName::KubeletInstalled.subject_in(&step.ensures)
                && let Some(WantedVersion::Patch(version)) = version_in(step)
            {
                installed.insert(node, version);
            } else if let Some(node) = step.node.as_deref().filter(|node| installed.contains_key(node))
                && restarts_kubelet(step, &saved.stored.playbook_dir)
                && let Some(kubelet) = summary.kubelets.get_mut(node)
            {
                *kubelet = installed.remove(node);
            }

            if let Some(node) = ClaimName::Deleted.subject_in(&step.ensures) {
                summary.forget(node, "deleted node");
            } else if let Some(node) = ClaimName::Deleted.subject_in(&step.follows) {
                summary.forget(node, "replaced node");
            }
        }
        for node in &saved.summary().joined {
            summary.forget(node, "new node");
        }
        summary
    }

    /// Applies the steps that change the version of an API server.
    fn follow_servers(&mut self, saved: &RunRecord) {
        // A step without a version, such as `kubeadm upgrade node`, starts the one that an earlier step has installed.
        let mut installed = HashMap::new();
        for id in saved.plan().ids() {
            let step = saved.plan().step(id);
            let own = version_in(step);
            if let Some(version) = &own {
                installed.extend(step.ensures.iter().map(|claim| (claim, version.clone())));
            }

            let is_emulating = EmulationArgs::of_step(step).is_some_and(|args| args.emulate);
            let emulator = is_emulating.then(|| step.node.as_deref().unwrap_or(CLUSTER));
            let name = ClaimName::ApiServer.subject_in(&step.ensures).or(emulator);
            let Some(server) = name.and_then(|name| self.servers.get_mut(name)) else { continue };
            let record = saved.state().step(id);
            if (!record.changed && !step.changes()) || record.has_failed_harmlessly() {
                continue;
            }

            match record.state {
                StepState::Waiting | StepState::Undone => {}
                StepState::Skipped => server.is_changing |= saved.summary().waived.contains_key(&id),
                // A restart has no undo. The undo of the installation starts the old version.
                StepState::Done if saved.outcome() == Some(Outcome::Compensated) => {}
                StepState::Done => {
                    let version = own.or_else(|| {
                        step.follows.iter().rev().find_map(|claim| installed.get(claim).cloned())
                    });
                    *server = Server {
                        version: version.or(server.version.take()),
                        is_emulating,
                        is_changing: false,
                    };
                }
                StepState::Running { .. }
                | StepState::BackingOff { .. }
                | StepState::Failed
                | StepState::Undoing
                | StepState::UndoFailed => server.is_changing = true,
            }
        }
    }

    fn forget(&mut self, node: &str, noun: &'static str) {
        self.servers.shift_remove(node);
        self.kubelets.shift_remove(node);
        self.others.insert(node.to_string(), noun);
    }

    /// Returns whether this is a Kubernetes cluster, and not a list of hosts.
    pub fn has_versions(&self) -> bool {
        !self.servers.is_empty() || !self.kubelets.is_empty()
    }

    /// Returns the summary if versions differ. Otherwise, a table needs only the one version.
    pub fn if_mixed(&self) -> Option<String> {
        let servers = self.servers.values().filter_map(Server::patch);
        let releases: BTreeSet<Version> =
            servers.chain(self.kubelets.values().flatten()).map(Version::release).collect();
        (releases.len() > 1).then(|| self.to_string())
    }

    /// Returns whether one version describes the whole cluster.
    pub fn is_uniform(&self) -> bool {
        let has_remark = self
            .servers
            .values()
            .any(|server| server.patch().is_none() || server.is_emulating || server.is_changing);
        !has_remark && self.others.is_empty() && self.if_mixed().is_none()
    }

    /// Returns the version of the newest API server, unless a provider manages it.
    pub(crate) fn newest_server(&self) -> Option<&Version> {
        self.servers
            .iter()
            .filter(|(name, _)| *name != CLUSTER)
            .filter_map(|(_, server)| server.patch())
            .max()
    }

    /// Returns the nodes whose kubelet is older than a version.
    pub(crate) fn behind(&self, version: &Version) -> Vec<String> {
        let is_older = |kubelet: &Version| kubelet.release() < version.release();
        let older = self.kubelets.iter().filter(|(_, kubelet)| kubelet.as_ref().is_some_and(is_older));
        older.map(|(name, _)| name.clone()).collect()
    }
}

impl Server {
    fn patch(&self) -> Option<&Version> {
        if let Some(WantedVersion::Patch(version)) = &self.version { Some(version) } else { None }
    }

    /// Returns for example `v1.37.4 (emulating v1.36, kubelet v1.36.8)`.
    fn describe(&self, kubelet: Option<&Version>) -> String {
        let (version, minor) = match &self.version {
            Some(WantedVersion::Patch(version)) => (version.to_string(), version.minor()),
            Some(WantedVersion::Minor(minor)) => (minor.to_string(), *minor),
            None => return UNKNOWN.to_string(),
        };

        let mut remarks = Vec::new();
        if self.is_changing {
            remarks.push("change unfinished".to_string());
        }
        if self.is_emulating {
            remarks.push(format!("emulating {}", Minor { minor: minor.minor.saturating_sub(1), ..minor }));
        }
        if let Some(kubelet) =
            kubelet.filter(|kubelet| Some(kubelet.release()) != self.patch().map(Version::release))
        {
            remarks.push(format!("kubelet {kubelet}"));
        }
        if remarks.is_empty() { version } else { format!("{version} ({})", remarks.join(", ")) }
    }
}

impl fmt::Display for ClusterSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut workers =
            Vec::from_iter(self.kubelets.iter().filter(|(name, _)| !self.servers.contains_key(*name)));
        workers.sort_by_key(|(_, kubelet)| Reverse(*kubelet));
        let is_single = self.servers.len() == 1
            && self.kubelets.len() == 1
            && workers.is_empty()
            && self.others.is_empty();

        let mut parts = Vec::new();
        let servers = tally(
            self.servers
                .iter()
                .map(|(name, server)| server.describe(self.kubelets.get(name).and_then(Option::as_ref))),
        );
        for (version, number) in &servers {
            parts.push(match servers.len() {
                1 if is_single => format!("single node {version}"),
                1 => format!("control plane {version}"),
                _ => format!("{} {version}", count(*number, "control plane node")),
            });
        }

        let kubelets = workers
            .iter()
            .map(|(_, kubelet)| kubelet.as_ref().map_or(UNKNOWN.to_string(), Version::to_string));
        for (version, number) in tally(kubelets) {
            parts.push(format!("{} {version}", count(number, "worker")));
        }
        for (noun, number) in tally(self.others.values().map(ToString::to_string)) {
            parts.push(count(number, &noun));
        }
        f.write_str(&one_line(&parts.join(", ")))
    }
}

fn tally(texts: impl Iterator<Item = String>) -> IndexMap<String, usize> {
    let mut numbers = IndexMap::new();
    for text in texts {
        *numbers.entry(text).or_default() += 1;
    }
    numbers
}

fn version_in(step: &Step) -> Option<WantedVersion> {
    step.args.values().find_map(|value| match value {
        Value::Version(version) => Some(WantedVersion::Patch(version.clone())),
        Value::Minor(minor) => Some(WantedVersion::Minor(*minor)),
        _ => None,
    })
}
