//! The arguments of the verbs whose steps other code inspects. The verb, its checks and the forecast all read the same struct.
//!
//! A field has a default for the verbs in `SHARED_WITH`, and for a plan in which its value is a step's result.

use std::collections::BTreeMap;
use std::time::Duration;

use dsl::value::{Value, Version};
use engine::plan::{Plan, Step, StepId};
use serde::{Deserialize, Serialize};

use super::typed::{ArgsStruct, VerbArgs};

/// All structs of this file.
pub const ARGS_STRUCTS: &[ArgsStruct] = &[
    ArgsStruct::of::<DrainArgs>(),
    ArgsStruct::of::<NodeGroupArgs>(),
    ArgsStruct::of::<EksNodeGroupArgs>(),
    ArgsStruct::of::<TryNodeArgs>(),
    ArgsStruct::of::<TryNewNodeArgs>(),
    ArgsStruct::of::<RebootArgs>(),
    ArgsStruct::of::<WaitHealthyArgs>(),
    ArgsStruct::of::<WaitRolloutArgs>(),
    ArgsStruct::of::<EtcdSnapshotArgs>(),
    ArgsStruct::of::<RancherSnapshotArgs>(),
    ArgsStruct::of::<SoakArgs>(),
    ArgsStruct::of::<EnsurePackagesArgs>(),
    ArgsStruct::of::<OsUpgradeArgs>(),
    ArgsStruct::of::<HelmUpgradeArgs>(),
    ArgsStruct::of::<LeaveServiceArgs>(),
    ArgsStruct::of::<KubeadmUpgradeArgs>(),
    ArgsStruct::of::<KubeadmApplyArgs>(),
    ArgsStruct::of::<OverwriteEditsArgs>(),
    ArgsStruct::of::<KubeletRestartArgs>(),
    ArgsStruct::of::<RestartComponentArgs>(),
    ArgsStruct::of::<InstallRuntimeArgs>(),
    ArgsStruct::of::<K3sArgs>(),
    ArgsStruct::of::<EmulationArgs>(),
    ArgsStruct::of::<VersionSkewArgs>(),
];

/// The default of a switch that only `turn_off` disables.
fn on() -> bool {
    true
}

/// The policy for a pod whose eviction loses data or work.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EvictionPermission {
    /// It fails before the first eviction.
    #[default]
    Refuse,
    /// It evicts the pod.
    Delete,
}

/// The arguments of `drain`. A permission that is not known refuses.
#[derive(Clone, Debug, Default, Deserialize)]
pub struct DrainArgs {
    /// Overrides the pods' grace periods.
    pub grace: Option<Duration>,
    /// For pods with data in an emptyDir.
    #[serde(default)]
    pub emptydir: EvictionPermission,
    /// For pods without a controller.
    #[serde(default)]
    pub unmanaged: EvictionPermission,
    /// Whether a Deployment with one replica gets its new pod first.
    #[serde(default)]
    pub surge: bool,
    /// How long to wait after the node has left the load balancers.
    #[serde(default)]
    pub balancer_wait: Duration,
    /// Whether a node with a silent kubelet gets only one round of evictions.
    #[serde(default)]
    pub repairs_kubelet: bool,
    /// How long to wait for Jobs and for pods without a controller.
    pub job_wait: Option<Duration>,
    /// The labels of the pods to wait for.
    pub job_selector: Option<String>,
    /// The PDBs whose pods are deleted if their eviction is refused. `None` if the drain cannot do this.
    pub bypass_pdbs: Option<Vec<String>>,
    /// Whether the node is excluded from load balancers.
    #[serde(default = "on")]
    pub marks_for_balancers: bool,
    /// Whether the node is protected from scale-down.
    #[serde(default = "on")]
    pub marks_for_autoscalers: bool,
    /// Whether a dry run tests that evicted pods can be recreated.
    #[serde(default)]
    pub tests_admission: bool,
    /// Whether the images of a workload's only pod are pulled first.
    #[serde(default)]
    pub pulls_images: bool,
    /// Whether evictions are ordered around the webhooks that new pods need.
    #[serde(default)]
    pub orders_injectors: bool,
}

impl VerbArgs for DrainArgs {
    const VERBS: &'static [&'static str] = &["drain"];
    const SHARED_WITH: &'static [&'static str] = &["check drains", "check evictions"];
}

impl DrainArgs {
    /// Returns how a step drains its nodes, whether kup, a provider or a command does it.
    pub fn of_planned(step: &Step) -> DrainArgs {
        let known = DrainArgs::of_step(step).or_else(|| NodeGroupArgs::of_step(step)?.drain());
        // A command of the user has its own options, and probably evicts all pods.
        known.unwrap_or(DrainArgs {
            emptydir: EvictionPermission::Delete,
            unmanaged: EvictionPermission::Delete,
            ..DrainArgs::default()
        })
    }

    /// Returns the PDBs that any drain of a plan bypasses, each with the first such step.
    pub fn bypassed_in(plan: &Plan) -> BTreeMap<String, StepId> {
        let mut all = BTreeMap::new();
        for (id, step) in plan.ids().zip(&plan.steps) {
            for drain in DrainArgs::with_undos(step) {
                for name in drain.bypass_pdbs.unwrap_or_default() {
                    all.entry(name).or_insert(id);
                }
            }
        }
        all
    }

    /// Returns `grace` as the Eviction API needs it.
    pub fn grace_seconds(&self) -> Option<u64> {
        self.grace.map(|grace| grace.as_secs() + u64::from(grace.subsec_nanos() > 0))
    }
}

/// The permissions for a provider's upgrade of a node group. A group without nodes has none.
#[derive(Clone, Debug, Deserialize)]
pub struct NodeGroupArgs {
    /// See [`DrainArgs::emptydir`].
    pub emptydir: Option<EvictionPermission>,
    /// See [`DrainArgs::unmanaged`].
    pub unmanaged: Option<EvictionPermission>,
}

impl VerbArgs for NodeGroupArgs {
    const VERBS: &'static [&'static str] =
        &["aks upgrade node pool", "eks upgrade node group", "gke upgrade node pool"];
    const SHARED_WITH: &'static [&'static str] =
        &["aks upgrade empty node pools", "eks upgrade empty node groups", "gke upgrade empty node pools"];
}

impl NodeGroupArgs {
    /// Returns the drain that has the same permissions.
    pub fn drain(&self) -> Option<DrainArgs> {
        Some(DrainArgs { emptydir: self.emptydir?, unmanaged: self.unmanaged?, ..DrainArgs::default() })
    }
}

/// Whether EKS may ignore PDBs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Force {
    /// The upgrade fails if a PDB blocks it.
    #[default]
    Refuse,
    /// EKS deletes the pods.
    Allow,
}

/// The arguments of `eks upgrade node group` that [`NodeGroupArgs`] lacks.
#[derive(Clone, Debug, Deserialize)]
pub struct EksNodeGroupArgs {
    /// Groups without nodes do not need it.
    #[serde(default)]
    pub force: Force,
}

impl VerbArgs for EksNodeGroupArgs {
    const VERBS: &'static [&'static str] = &["eks upgrade node group"];
    const SHARED_WITH: &'static [&'static str] = &["eks upgrade empty node groups"];
}

/// The arguments of `try node`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TryNodeArgs {
    /// Whether the node is tested at all.
    #[serde(default = "on")]
    pub tests: bool,
    /// Whether the test connects to NodePorts.
    #[serde(default)]
    pub tries_node_ports: bool,
}

impl VerbArgs for TryNodeArgs {
    const VERBS: &'static [&'static str] = &["try node"];
    const SHARED_WITH: &'static [&'static str] = &["release leftovers", "try new node"];
}

/// The arguments of `try new node`.
#[derive(Clone, Debug, Deserialize)]
pub struct TryNewNodeArgs {
    /// The node group.
    pub group: String,
    /// Whether the node is tested at all.
    pub tests: bool,
}

impl VerbArgs for TryNewNodeArgs {
    const VERBS: &'static [&'static str] = &["try new node"];
}

/// The arguments of `reboot`.
#[derive(Clone, Debug, Deserialize)]
pub struct RebootArgs {
    /// Whether the node reboots although no package asks for it.
    pub always: bool,
}

impl VerbArgs for RebootArgs {
    const VERBS: &'static [&'static str] = &["reboot"];
}

/// The scope of `wait healthy`.
#[derive(Clone, Copy, Debug, Serialize, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HealthScope {
    /// The node of the step.
    Node,
    /// The control plane.
    ControlPlane,
    /// All etcd members.
    Etcd,
    /// All nodes, and the system's rollouts.
    Cluster,
}

/// The arguments of `wait healthy`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct WaitHealthyArgs {
    /// The part of the cluster that must be healthy.
    pub scope: HealthScope,
    /// The node, if the step has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<String>,
}

impl VerbArgs for WaitHealthyArgs {
    const VERBS: &'static [&'static str] = &["wait healthy"];
}

/// The arguments of `wait rollout`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct WaitRolloutArgs {
    /// The kind of the workload, in lowercase.
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) namespace: String,
}

impl VerbArgs for WaitRolloutArgs {
    const VERBS: &'static [&'static str] = &["wait rollout"];
}

/// The arguments of `etcd snapshot` and `etcd backup`.
#[derive(Clone, Debug, Deserialize)]
pub struct EtcdSnapshotArgs {
    /// The local directory.
    pub into: String,
    /// The public age keys. Without any, the snapshot is not encrypted.
    pub encrypt_to: Vec<String>,
    /// Whether a restore is tried on the node.
    pub tested: bool,
}

impl VerbArgs for EtcdSnapshotArgs {
    const VERBS: &'static [&'static str] = &["etcd snapshot", "etcd backup"];
}

/// The arguments of the snapshots of k3s and RKE2.
#[derive(Clone, Debug, Deserialize)]
pub struct RancherSnapshotArgs {
    /// The local directory.
    pub into: String,
    /// The public age keys.
    pub encrypt_to: Vec<String>,
}

impl VerbArgs for RancherSnapshotArgs {
    const VERBS: &'static [&'static str] = &["k3s snapshot", "rke2 snapshot"];
}

/// Returns the local directory in which a step saves a snapshot.
pub fn snapshot_directory(step: &Step) -> Option<String> {
    let of_etcd = EtcdSnapshotArgs::of_step(step).map(|snapshot| snapshot.into);
    of_etcd.or_else(|| Some(RancherSnapshotArgs::of_step(step)?.into))
}

/// The arguments of `soak`.
#[derive(Clone, Debug, Deserialize)]
pub struct SoakArgs {
    /// How long to wait.
    pub time: Duration,
}

impl VerbArgs for SoakArgs {
    const VERBS: &'static [&'static str] = &["soak"];
}

/// The arguments of `ensure packages`.
#[derive(Clone, Debug, Deserialize)]
pub struct EnsurePackagesArgs {
    /// The packages.
    pub names: Vec<String>,
    /// Whether to install or to remove them.
    pub installed: bool,
}

impl VerbArgs for EnsurePackagesArgs {
    const VERBS: &'static [&'static str] = &["ensure packages"];
}

/// The arguments of `os upgrade`.
#[derive(Clone, Debug, Deserialize)]
pub struct OsUpgradeArgs {
    /// The local script that replaces the package manager's upgrade.
    pub script: Option<String>,
    /// The release of Amazon Linux.
    pub release: Option<String>,
}

impl VerbArgs for OsUpgradeArgs {
    const VERBS: &'static [&'static str] = &["os upgrade"];
    const SHARED_WITH: &'static [&'static str] = &["os updates"];
}

/// The release of `helm upgrade`.
#[derive(Clone, Debug, Deserialize)]
pub struct HelmUpgradeArgs {
    /// The name of the release.
    pub release: String,
    /// The namespace of the release.
    pub namespace: String,
    /// Whether the step fails instead of installing a missing release.
    #[serde(default)]
    pub must_exist: bool,
}

impl VerbArgs for HelmUpgradeArgs {
    const VERBS: &'static [&'static str] = &["helm upgrade"];
    const SHARED_WITH: &'static [&'static str] = &["check release"];
}

/// The switches of `leave service`.
#[derive(Clone, Debug, Deserialize)]
pub struct LeaveServiceArgs {
    /// Whether the VIP fails over first.
    #[serde(default = "on")]
    pub hands_over: bool,
    /// Whether etcd's leader moves away.
    #[serde(default = "on")]
    pub moves_leader: bool,
}

impl VerbArgs for LeaveServiceArgs {
    const VERBS: &'static [&'static str] = &["leave service"];
}

/// The switches of `kubeadm upgrade apply` and `kubeadm upgrade node`.
#[derive(Clone, Debug, Deserialize)]
pub struct KubeadmUpgradeArgs {
    /// Whether the API server uses all etcd members during the step.
    #[serde(default)]
    pub lists_members: bool,
    /// Whether kup kills an old API server that no longer listens.
    #[serde(default = "on")]
    pub ends_old_server: bool,
    /// The phases that the user lets kubeadm skip.
    pub skip_phases: Option<Vec<String>>,
}

impl VerbArgs for KubeadmUpgradeArgs {
    const VERBS: &'static [&'static str] = &["kubeadm upgrade apply", "kubeadm upgrade node"];
}

/// The arguments of `kubeadm upgrade apply` that decide whether kup closes the API port.
#[derive(Clone, Debug, Deserialize)]
pub struct KubeadmApplyArgs {
    /// The target version.
    pub to: Version,
    /// Whether the components emulate the previous minor version, and etcd stays.
    #[serde(default)]
    pub emulate: bool,
    /// Whether the only control plane node's API connections are rejected while its etcd restarts.
    #[serde(default)]
    pub closes_port: bool,
}

impl VerbArgs for KubeadmApplyArgs {
    const VERBS: &'static [&'static str] = &["kubeadm upgrade apply"];
}

/// The argument `overwrite_edits`.
#[derive(Clone, Debug, Deserialize)]
pub struct OverwriteEditsArgs {
    overwrite_edits: Option<String>,
}

impl VerbArgs for OverwriteEditsArgs {
    const VERBS: &'static [&'static str] =
        &["kubeadm upgrade apply", "kubeadm upgrade node", "check kubelet configuration"];
}

impl OverwriteEditsArgs {
    /// Returns whether the step may lose the edits that kup cannot keep.
    pub fn allows(&self) -> bool {
        self.overwrite_edits.as_deref() == Some("allow")
    }

    /// Returns the same for the steps of a plan that have no such argument.
    pub fn allowed_by(plan: &Plan) -> bool {
        plan.params.get("overwrite_edits").and_then(Value::as_text) == Some("allow")
            || plan.steps.iter().filter_map(Self::of_step).any(|args| args.allows())
    }
}

/// The switch of the verbs that restart a kubelet. `install` does so in its undo.
#[derive(Clone, Debug, Deserialize)]
pub struct KubeletRestartArgs {
    /// Whether the static pods are stopped before a new kubelet kills them.
    #[serde(default = "on")]
    pub stops_gracefully: bool,
}

impl VerbArgs for KubeletRestartArgs {
    const VERBS: &'static [&'static str] = &["restart kubelet", "install"];
}

/// The switch of `restart component`.
#[derive(Clone, Debug, Deserialize)]
pub struct RestartComponentArgs {
    /// Whether an API server's port is closed before it stops.
    #[serde(default = "on")]
    pub closes_port: bool,
}

impl VerbArgs for RestartComponentArgs {
    const VERBS: &'static [&'static str] = &["restart component"];
}

/// The switch of `install runtime`.
#[derive(Clone, Debug, Deserialize)]
pub struct InstallRuntimeArgs {
    /// Whether containers keep the open-file limit of the old runtime.
    #[serde(default = "on")]
    pub keeps_limits: bool,
}

impl VerbArgs for InstallRuntimeArgs {
    const VERBS: &'static [&'static str] = &["install runtime"];
    const SHARED_WITH: &'static [&'static str] = &["check containerd", "check runtime"];
}

/// The switch of the verbs that upgrade k3s.
#[derive(Clone, Debug, Deserialize)]
pub struct K3sArgs {
    /// Whether the node is patched without a drain.
    #[serde(default)]
    pub in_place: bool,
}

impl VerbArgs for K3sArgs {
    const VERBS: &'static [&'static str] = &["k3s install", "k3s restart"];
    const SHARED_WITH: &'static [&'static str] = &["rke2 install"];
}

/// The switch of the verbs that open a rollback window.
#[derive(Clone, Debug, Deserialize)]
pub struct EmulationArgs {
    /// Whether the new control plane emulates the previous minor version.
    #[serde(default)]
    pub emulate: bool,
}

impl VerbArgs for EmulationArgs {
    const VERBS: &'static [&'static str] =
        &["kubeadm upgrade apply", "kubeadm upgrade node", "gke upgrade control plane"];
}

/// How far a playbook can upgrade.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpgradeRange {
    /// To the next minor version.
    Minor,
    /// Only to another patch release.
    Patch,
}

/// The arguments of `check version skew` that describe its playbook.
#[derive(Clone, Debug, Deserialize)]
pub struct VersionSkewArgs {
    /// How far the playbook can upgrade.
    pub within: UpgradeRange,
}

impl VerbArgs for VersionSkewArgs {
    const VERBS: &'static [&'static str] = &["check version skew"];
}
