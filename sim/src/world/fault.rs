//! The catalogue of faults, and how often each of them has occurred at a node. `faults/mod.rs` says how to add one.

use std::fmt;
use std::time::Duration;

use super::World;
use super::node::Node;

/// A fault at a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The kind of fault.
    pub kind: FaultKind,
    /// The name of the affected node.
    pub node: String,
}

/// A fault that is set at a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ActiveFault {
    /// The kind of fault.
    pub kind: FaultKind,
    /// How often the fault has occurred.
    pub occurrences: u32,
    /// When the fault began, since the start of the cluster.
    pub since: Option<Duration>,
}

/// The machines that can have a fault.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum FaultPlace {
    /// Each machine, also a host without a cluster.
    Host,
    /// Each machine of a cluster.
    Node,
    /// Only a control plane node or a member of etcd.
    ControlPlane,
}

/// Defines `FaultKind` and its properties. A row has a name, the code in the fault catalogue, how often the fault
/// occurs, its [`FaultPlace`], and a description in one line.
macro_rules! catalogue {
    ($($kind:ident, $code:literal, $times:expr, $place:ident, $meaning:literal;)*) => {
        /// The kinds of fault.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum FaultKind {
            $(#[doc = $meaning] $kind),*
        }

        impl FaultKind {
            /// Returns all kinds of faults.
            pub fn all() -> impl Iterator<Item = FaultKind> {
                [$(FaultKind::$kind),*].into_iter()
            }

            /// Returns the code, such as `F26`.
            pub(crate) fn code(self) -> &'static str {
                match self { $(FaultKind::$kind => $code),* }
            }

            /// Returns how often the fault can occur.
            fn times(self) -> u32 {
                match self { $(FaultKind::$kind => $times),* }
            }

            /// Returns which machines can have the fault.
            pub(crate) fn place(self) -> FaultPlace {
                match self { $(FaultKind::$kind => FaultPlace::$place),* }
            }

            /// Returns what happens, in one line.
            pub fn meaning(self) -> &'static str {
                match self { $(FaultKind::$kind => $meaning),* }
            }
        }
    };
}

const ALWAYS: u32 = u32::MAX;

catalogue! {
    HeldPackage, "F01", 1, Node, "another tool puts the Kubernetes packages back on hold after kup unholds them (once)";
    DpkgLock, "F02", ALWAYS, Host, "unattended-upgrades holds the apt and dpkg locks for 60 s when kup first needs them";
    OldMirror, "F03", ALWAYS, Node, "the node's package mirror returns 404 for newer minor versions";
    MovedMirror, "F04", ALWAYS, Node, "the node's package mirror returns 403, because the repository has moved";
    NewKubelet, "F05", ALWAYS, Node, "an automatic update has already installed and started the next minor version's kubelet";
    OtherKubeadm, "F06", ALWAYS, Node, "a copy of the old kubeadm in /usr/local/bin comes first on the PATH";
    OldNode, "F07", ALWAYS, Node, "the node was skipped by the last minor upgrade";
    HealthJob, "F08", 1, ControlPlane, "kubeadm's preflight health check Job times out (once, up to 1.34)";
    Corefile, "F09", ALWAYS, Node, "the CoreDNS Corefile has a plugin that kubeadm cannot migrate";
    ImagePull, "F10", 2, Node, "the registry denies kubeadm's image pull twice";
    // The kubelet ignores the new manifest. kubeadm waits for five minutes and then restores the old manifests.
    PodHash, "F11", 1, ControlPlane, "the API server's static pod hash does not change within five minutes, so kubeadm restores its manifests (once)";
    StaticPodFile, "F12", ALWAYS, ControlPlane, "the manifests directory contains a copy of the API server manifest, which the kubelet also runs";
    // A static pod exits while its manifest has a flag that kubeadm itself does not set. A systemd unit exits
    // only after an upgrade to another minor version.
    ComponentFlag, "F13", ALWAYS, ControlPlane, "the API server exits on startup because of an unsupported custom flag";
    DiskFull, "F14", ALWAYS, Host, "the node's disk is nearly full";
    SlowMember, "F15", 1, ControlPlane, "the etcd member is unresponsive for 100 s after its upgrade (once)";
    // It loses power while the etcd member of this node restarts. Of three members only one is left for a while.
    SecondControlPlane, "F16", 1, ControlPlane, "another control plane node loses power while this one is being upgraded, and stays down";
    FullEtcd, "F17", ALWAYS, ControlPlane, "the etcd member has exceeded its space quota, so etcd rejects all writes";
    Learner, "F18", ALWAYS, ControlPlane, "the etcd member is still a learner";
    OldStore, "F19", ALWAYS, ControlPlane, "the etcd member has custom v2 API data, so etcd 3.6 exits on startup";
    SlowApi, "F20", ALWAYS, ControlPlane, "API server requests hang while the etcd member on the same node is down";
    OldConnection, "F21", 1, Node, "when an API server stops, the kubelet keeps its stale connection for 15 minutes, and the node goes NotReady (once)";
    OldApi, "F22", ALWAYS, Node, "new pods do not start while the kubelet is newer than an API server; on the control plane, only across v1.31";
    KubeletFlag, "F23", ALWAYS, Node, "after a minor version change, the kubelet exits on startup because of an unsupported flag";
    CopiedKubelet, "F24", ALWAYS, Node, "the kubelet's systemd unit runs a copy of the binary that packages do not update";
    LostPlugin, "F25", 1, Node, "the new kubelet package removes the CNI plugin, and new pods do not start until flannel restarts (once)";
    Budget, "F26", ALWAYS, Node, "a pod on the node has a PDB that never allows eviction";
    TwoBudgets, "F27", ALWAYS, Node, "a pod on the node matches two PDBs, so it cannot be evicted";
    LonePod, "F28", ALWAYS, Node, "a pod on the node has no controller and keeps data in an emptyDir";
    StuckPod, "F29", ALWAYS, Node, "a pod on the node is stuck in Terminating because of a finalizer";
    AttachedVolume, "F30", ALWAYS, Node, "a pod's volume stays attached to the node for six minutes after eviction";
    FullCluster, "F31", ALWAYS, Node, "no other node has capacity for this node's pods";
    // It refuses only the pods that kup creates, and not those of controllers.
    Webhook, "F32", ALWAYS, Node, "a required admission webhook has no ready endpoints";
    RemovedApi, "F33", ALWAYS, ControlPlane, "a client of this API server uses an API that a later minor version removes";
    ProxyGate, "F34", ALWAYS, Node, "after a minor upgrade, kube-proxy exits on startup because of an unknown feature gate";
    DnsMemory, "F35", ALWAYS, Node, "a newer CoreDNS exceeds its memory limit and is OOMKilled";
    AdminRights, "F36", ALWAYS, ControlPlane, "admin.conf on this control plane node has lost its permissions";
    // The role that the first control plane has just written has not reached every apiserver.
    KubeletConfig, "F37", 2, Node, "`kubeadm upgrade node` is not allowed to read kubelet-config (twice)";
    // The kubelets, the controllers and etcd continue with expired certificates.
    ShortCertificates, "F38", ALWAYS, ControlPlane, "this control plane node's certificates expire one hour into the simulation, and clients then reject its API server";
    ClockSkew, "F39", ALWAYS, Host, "the node's clock is five minutes slow";
    // It breaks during the first command that changes the node for more than a second or starts a background job.
    LostConnection, "F40", 1, Host, "the SSH connection drops during a command, which keeps running (once)";
    Reboot, "F41", 1, Host, "the node reboots during its kubeadm step or OS upgrade (once)";
    // It occurs only if something can continue the run: see `Cluster::on_crash`.
    Crash, "F42", 1, Node, "the machine running kup crashes while changing the node, and the run needs `kup resume` (once)";
    CertificateRequest, "F43", ALWAYS, Node, "a CSR from the node's kubelet is not approved";
    GpuDriver, "F44", ALWAYS, Node, "the GPU driver does not load after a kubelet restart, so the node advertises no GPUs";
    PinnedEtcd, "F45", ALWAYS, Node, "the ClusterConfiguration pins etcd to its old version";
    MirrorPod, "F46", 1, ControlPlane, "the API server's mirror pod is missing for two minutes after a kubelet restart (once)";
    ApiService, "F47", ALWAYS, Node, "the metrics-server APIService is unavailable";
    NewInstance, "F48", ALWAYS, Node, "this node's replacement instance in an EKS node group does not join the cluster";
    LostAnswer, "F49", 1, Node, "a managed cluster's provider starts an upgrade, but its response is lost (once)";
    OtherMachine, "F50", ALWAYS, Node, "SSH reaches the wrong machine";
    DeniedEviction, "F51", ALWAYS, Node, "an admission webhook denies the eviction of a pod on the node";
    PodImage, "F52", ALWAYS, Node, "the registry denies the node's image pulls for new pods";
    Swap, "F53", ALWAYS, Node, "swap is on, but the kubelet only notices at its next restart";
    RemovedGate, "F54", ALWAYS, Node, "the API server sets a feature gate that a later minor version removes; on a worker, the kubelet sets one that becomes locked";
    OldAddon, "F55", ALWAYS, Node, "an add-on is too old for the cluster";
    LostHost, "F56", 1, Host, "the host goes down at its first change, but its Node object remains";
    RemovedNode, "F57", 1, Node, "an autoscaler removes the node at its first change";
    OldKey, "F58", ALWAYS, Node, "the signing key for the apt or dnf repository has expired";
    MissingImage, "F59", ALWAYS, Node, "the node's registry has no images for newer versions";
    SlowMirror, "F60", ALWAYS, Node, "the node's package mirror is so slow that a download takes hours";
    BusyMirror, "F61", ALWAYS, Node, "the node's package mirror returns 503 for two minutes";
    PatchedFlag, "F62", ALWAYS, ControlPlane, "the API server has a flag from kubeadm's --patches=/etc/kubernetes/patches";
    Cordoned, "F63", ALWAYS, Node, "the node was cordoned manually";
    OperatorBudget, "F64", ALWAYS, Node, "a Longhorn PDB blocks the eviction of a pod on the node, until Longhorn removes it a minute later";
    NoCrictl, "F65", ALWAYS, Node, "the node has no crictl";
    Renamed, "F66", ALWAYS, Node, "the node was renamed, and a NotReady Node object with its old name remains";
    // The member starts again when its host reboots.
    SilentMember, "F67", 1, ControlPlane, "the etcd member stops between two steps, but its pod stays Ready for 50 s because the kubelet cannot report it (once)";
    SilentNode, "F68", 1, Node, "the node loses power between two steps, but stays Ready for 50 s (once)";
    Firewall, "F69", 1, Node, "after the next kubelet restart, a firewall drops pod traffic, but the pods stay Ready";
    BrokenRuntime, "F70", 1, Node, "after the next kubelet restart, the container runtime cannot start new pods, but the node stays Ready";
    OpenFiles, "F71", 1, Node, "after the next kubelet restart, new pods have an open-file limit of 1024";
    LostMount, "F72", 1, Node, "after the next kubelet restart, the container runtime's disk is not mounted";
    FailedService, "F73", 1, Node, "after the next kubelet restart, the iscsid service fails";
    ExpiredWebhook, "F74", ALWAYS, Node, "a required webhook is Ready, but its certificate has expired, so a pod on the node cannot be replaced";
    DeletedImage, "F75", ALWAYS, Node, "a pod's image was deleted from the registry, and only this node has it cached";
    Injector, "F76", ALWAYS, Node, "the node runs the only pod of a sidecar injector that fails open, and a pod that needs the sidecar";
    LostApi, "F77", ALWAYS, Node, "after the first API server upgrade, an aggregated API is unavailable, but its pod on the node stays Ready";
    OperatorCrash, "F78", ALWAYS, Node, "after the first API server upgrade, an operator on the node crash-loops";
    LostServices, "F79", ALWAYS, Node, "after the first API server upgrade, Services fail on every node, but all pods stay Ready";
    IdleScheduler, "F80", ALWAYS, Node, "after the first API server upgrade, the scheduler holds its lease but schedules no pods";
    PodSecurity, "F81", ALWAYS, Node, "Pod Security admission in the next minor version rejects the replacement for a pod on the node";
    WrongInterface, "F82", ALWAYS, Node, "if a manifest sets FLANNELD_IFACE, flannel stays Ready, but no pod traffic enters or leaves the node";
}

impl FaultKind {
    /// Returns the faults from which a seed chooses. Later ones need `--fault`, so that each seed keeps its faults.
    pub fn seeded() -> impl Iterator<Item = FaultKind> {
        FaultKind::all().take_while(|kind| *kind != FaultKind::ExpiredWebhook)
    }

    /// Returns whether the API shows an old report during this fault.
    pub fn leaves_stale_report(self) -> bool {
        matches!(self, FaultKind::SilentMember | FaultKind::SilentNode)
    }
}

impl Fault {
    /// Returns an error if this fault does not occur on a host without a cluster.
    pub fn check_host(&self) -> Result<(), String> {
        if self.kind.place() == FaultPlace::Host {
            return Ok(());
        }
        let of_hosts = FaultKind::all().filter(|kind| kind.place() == FaultPlace::Host);
        let others = of_hosts.map(FaultKind::code).collect::<Vec<_>>().join(", ");
        Err(format!("{} needs a cluster; hosts without one support {others}", self.kind.code()))
    }

    /// Parses a fault such as `F26@w1`. The code can be in lower case.
    pub fn parse(text: &str) -> Result<Fault, String> {
        let Some((wanted, node)) = text.split_once('@').filter(|(_, node)| !node.is_empty()) else {
            return Err(format!("`{text}` is not a valid fault; expected a value like `F26@w1`"));
        };
        let Some(kind) = FaultKind::all().find(|kind| kind.code().eq_ignore_ascii_case(wanted)) else {
            let rows = FaultKind::all().map(|kind| format!("\n  {}  {}", kind.code(), kind.meaning()));
            return Err(format!("unknown fault `{wanted}`; available faults:{}", rows.collect::<String>()));
        };
        Ok(Fault { kind, node: node.to_string() })
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.kind.code(), self.node)
    }
}

impl Node {
    /// Returns a fault that is set at this node.
    pub(crate) fn fault(&mut self, kind: FaultKind) -> Option<&mut ActiveFault> {
        self.faults.iter_mut().find(|fault| fault.kind == kind)
    }

    /// Returns whether a fault occurs now, and counts it.
    pub(crate) fn fault_occurs(&mut self, kind: FaultKind) -> bool {
        let fault = self.fault(kind).filter(|fault| fault.occurrences < kind.times());
        fault.map(|fault| fault.occurrences += 1).is_some()
    }

    /// Counts a fault that lasts for a while from the first call on. Returns how long it will still last.
    pub(crate) fn fault_lasts(&mut self, kind: FaultKind, now: Duration, time: Duration) -> Option<Duration> {
        let fault = self.fault(kind)?;
        fault.occurrences += 1;
        Some((*fault.since.get_or_insert(now) + time).saturating_sub(now))
    }

    /// Returns whether a fault occurs now, and records the time.
    pub(crate) fn fault_begins(&mut self, kind: FaultKind, now: Duration) -> bool {
        let begins = self.fault_occurs(kind);
        if begins && let Some(fault) = self.fault(kind) {
            fault.since = Some(now);
        }
        begins
    }
}

impl World {
    /// Returns whether a fault of a node occurs now, and counts it.
    pub(crate) fn fault_occurs(&mut self, node: &str, kind: FaultKind) -> bool {
        self.nodes.get_mut(node).is_some_and(|node| node.fault_occurs(kind))
    }
}
