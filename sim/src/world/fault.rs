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
pub(crate) enum Place {
    /// Each machine, also a host without a cluster.
    Host,
    /// Each machine of a cluster.
    Node,
    /// Only a control plane node or a member of etcd.
    ControlPlane,
}

/// Defines `FaultKind` and its properties. A row has a name, the code in the fault catalogue, how often the fault
/// occurs, its [`Place`], and a description in one line.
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
            pub(crate) fn place(self) -> Place {
                match self { $(FaultKind::$kind => Place::$place),* }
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
    HeldPackage, "F01", 1, Node, "another tool holds the Kubernetes packages again when kup has released them; once";
    DpkgLock, "F02", ALWAYS, Host, "unattended-upgrades holds the locks of apt and dpkg for 60 s when kup first needs them";
    OldMirror, "F03", ALWAYS, Node, "the node's package mirror does not have newer minor versions: 404";
    MovedMirror, "F04", ALWAYS, Node, "the node's package mirror answers 403, because the repository has moved";
    NewKubelet, "F05", ALWAYS, Node, "an automatic update has already installed and started the kubelet of the next minor version";
    OtherKubeadm, "F06", ALWAYS, Node, "a copy of the old kubeadm in /usr/local/bin comes first on the PATH";
    OldNode, "F07", ALWAYS, Node, "the last upgrade to another minor version has left out this node";
    HealthJob, "F08", 1, ControlPlane, "the test job of kubeadm's preflight checks does not finish in time; once, up to 1.34";
    Corefile, "F09", ALWAYS, Node, "the configuration of CoreDNS has a plugin that kubeadm cannot migrate";
    ImagePull, "F10", 2, Node, "the registry denies kubeadm's image pull twice";
    // The kubelet ignores the new manifest. kubeadm waits for five minutes and then restores the old manifests.
    PodHash, "F11", 1, ControlPlane, "the hash of the apiserver's static pod does not change in five minutes, and kubeadm restores its manifests; once";
    StaticPodFile, "F12", ALWAYS, ControlPlane, "the manifest directory contains a copy of the apiserver's manifest, and the kubelet runs it too";
    // A static pod exits while its manifest has a flag that kubeadm itself does not set. A systemd unit exits
    // only after an upgrade to another minor version.
    ComponentFlag, "F13", ALWAYS, ControlPlane, "the apiserver does not support a flag that was added, and exits at once";
    DiskFull, "F14", ALWAYS, Host, "the disk of the node is nearly full";
    SlowMember, "F15", 1, ControlPlane, "the etcd member does not answer for 100 s after its upgrade; once";
    // It loses power while the etcd member of this node restarts. Of three members only one is left for a while.
    SecondControlPlane, "F16", 1, ControlPlane, "another control plane loses power while this one is upgraded, and stays off";
    FullEtcd, "F17", ALWAYS, ControlPlane, "the etcd member has used up its space quota, and etcd refuses all writes";
    Learner, "F18", ALWAYS, ControlPlane, "the etcd member is still a learner";
    OldStore, "F19", ALWAYS, ControlPlane, "the etcd member has custom data of the v2 API, with which etcd 3.6 exits at once";
    SlowApi, "F20", ALWAYS, ControlPlane, "requests to the apiserver hang while the etcd member on its node is down";
    OldConnection, "F21", 1, Node, "when an apiserver stops, the kubelet keeps its old connection for 15 minutes, and the node is NotReady; once";
    OldApi, "F22", ALWAYS, Node, "new pods do not start while the kubelet is newer than one of the apiservers";
    KubeletFlag, "F23", ALWAYS, Node, "a kubelet of another minor version does not support one of its flags, and exits at once";
    CopiedKubelet, "F24", ALWAYS, Node, "the unit of the kubelet runs a copy of the binary, which packages do not replace";
    LostPlugin, "F25", 1, Node, "the new kubelet package removes the network plugin, and new pods do not start until flannel has restarted; once";
    Budget, "F26", ALWAYS, Node, "a pod on the node has a disruption budget that never allows its eviction";
    TwoBudgets, "F27", ALWAYS, Node, "a pod on the node has two disruption budgets, with which no eviction is possible";
    LonePod, "F28", ALWAYS, Node, "a pod on the node has no controller, and data in an emptyDir";
    StuckPod, "F29", ALWAYS, Node, "a pod on the node has a finalizer that nobody removes, and stays in Terminating";
    AttachedVolume, "F30", ALWAYS, Node, "the volume of a pod stays attached to the node for six minutes after its eviction";
    FullCluster, "F31", ALWAYS, Node, "no other node has room for the pods of this node";
    // It refuses only the pods that kup creates, and not those of controllers.
    Webhook, "F32", ALWAYS, Node, "a required admission webhook has no ready endpoints";
    RemovedApi, "F33", ALWAYS, ControlPlane, "a client of this apiserver uses an API that a later minor version removes";
    ProxyGate, "F34", ALWAYS, Node, "the kube-proxy of a newer minor version does not know a feature gate in its configuration, and exits at once";
    DnsMemory, "F35", ALWAYS, Node, "a newer CoreDNS needs more memory than its limit, and is killed";
    AdminRights, "F36", ALWAYS, ControlPlane, "the admin.conf of this control plane has no rights any more";
    // The role that the first control plane has just written has not reached every apiserver.
    KubeletConfig, "F37", 2, Node, "`kubeadm upgrade node` is not allowed to read kubelet-config; twice";
    // The kubelets, the controllers and etcd continue with expired certificates.
    ShortCertificates, "F38", ALWAYS, ControlPlane, "the certificates of this control plane expire one hour after the start, and then clients refuse its apiserver";
    ClockSkew, "F39", ALWAYS, Host, "the clock of the node is five minutes slow";
    // It breaks during the first command that changes the node for more than a second or starts a background job.
    LostConnection, "F40", 1, Host, "the ssh connection breaks once during a command, which continues";
    Reboot, "F41", 1, Host, "the node reboots during its kubeadm step or its operating system upgrade; once";
    // It occurs only if something can continue the run: see `Cluster::on_crash`.
    Crash, "F42", 1, Node, "the machine with kup crashes during a change of the node, and `kup resume` must continue the run; once";
    CertificateRequest, "F43", ALWAYS, Node, "a certificate request of the node's kubelet is not approved";
    GpuDriver, "F44", ALWAYS, Node, "the GPU driver does not load after a restart of the kubelet, and the node offers no GPU";
    PinnedEtcd, "F45", ALWAYS, Node, "the ClusterConfiguration keeps etcd at its old version";
    MirrorPod, "F46", 1, ControlPlane, "the API does not show the apiserver's pod for two minutes after a restart of the kubelet; once";
    ApiService, "F47", ALWAYS, Node, "the API of metrics-server does not answer";
    NewInstance, "F48", ALWAYS, Node, "the new instance for this node of an EKS node group does not join the cluster";
    LostAnswer, "F49", 1, Node, "the provider of a managed cluster starts an upgrade, but its answer gets lost; once";
    OtherMachine, "F50", ALWAYS, Node, "ssh reaches another machine than the node";
    DeniedEviction, "F51", ALWAYS, Node, "an admission webhook denies the eviction of a pod on the node";
    PodImage, "F52", ALWAYS, Node, "the registry denies the node the images of new pods";
    Swap, "F53", ALWAYS, Node, "swap is on, but the kubelet notices it only at its next start";
    RemovedGate, "F54", ALWAYS, Node, "the apiserver has a feature gate that a later minor version removes; on a worker, the kubelet has one that it locks";
    OldAddon, "F55", ALWAYS, Node, "an add-on is too old for the cluster";
    LostHost, "F56", 1, Host, "the host is lost at its first change, but its Node object stays";
    RemovedNode, "F57", 1, Node, "an autoscaler removes the node at its first change";
    OldKey, "F58", ALWAYS, Node, "the key with which apt or dnf verifies the package repository has expired";
    MissingImage, "F59", ALWAYS, Node, "the node's registry does not have the images of newer versions";
    SlowMirror, "F60", ALWAYS, Node, "the node's package mirror is so slow that a download takes hours";
    BusyMirror, "F61", ALWAYS, Node, "the node's package mirror answers 503 for two minutes";
    PatchedFlag, "F62", ALWAYS, ControlPlane, "the apiserver has a flag that came with kubeadm's --patches=/etc/kubernetes/patches";
    Cordoned, "F63", ALWAYS, Node, "a person has cordoned the node";
    OperatorBudget, "F64", ALWAYS, Node, "a disruption budget of Longhorn forbids the eviction of a pod on the node, until Longhorn removes it after a minute";
    NoCrictl, "F65", ALWAYS, Node, "the node has no crictl";
    Renamed, "F66", ALWAYS, Node, "the node was renamed, and the API still has a node with its old name, which is not Ready";
    // The member starts again when its host reboots.
    SilentMember, "F67", 1, ControlPlane, "the etcd member stops between two steps, and its pod stays Ready for 50 s, because its kubelet cannot report this; once";
    SilentNode, "F68", 1, Node, "the node loses power between two steps, and stays Ready for 50 s; once";
    Firewall, "F69", 1, Node, "from the next start of the kubelet on, a firewall drops the packets of pods, which stay Ready";
    BrokenRuntime, "F70", 1, Node, "from the next start of the kubelet on, the runtime starts no new pod, and the node stays Ready";
    OpenFiles, "F71", 1, Node, "from the next start of the kubelet on, new pods may open only 1024 files";
    LostMount, "F72", 1, Node, "from the next start of the kubelet on, the disk of the container runtime is not mounted";
    FailedService, "F73", 1, Node, "from the next start of the kubelet on, the service iscsid has failed";
    ExpiredWebhook, "F74", ALWAYS, Node, "a required webhook is Ready, but its certificate has expired, so a pod on the node cannot be replaced";
    DeletedImage, "F75", ALWAYS, Node, "the registry has deleted the image of a pod, and only this node has a copy";
    Injector, "F76", ALWAYS, Node, "the node runs the only pod of a sidecar injector that fails open, and a pod that needs the sidecar";
    LostApi, "F77", ALWAYS, Node, "from the first new apiserver on, an aggregated API is unavailable, and its pod on the node stays Ready";
    OperatorCrash, "F78", ALWAYS, Node, "from the first new apiserver on, an operator on the node crash-loops";
    LostServices, "F79", ALWAYS, Node, "from the first new apiserver on, Services work on no node, and all pods stay Ready";
    IdleScheduler, "F80", ALWAYS, Node, "from the first new apiserver on, the scheduler holds its lease, but places no pod";
    PodSecurity, "F81", ALWAYS, Node, "Pod Security of the next minor version refuses the replacement of a pod on the node";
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
        if self.kind.place() == Place::Host {
            return Ok(());
        }
        let of_hosts = FaultKind::all().filter(|kind| kind.place() == Place::Host);
        let others = of_hosts.map(FaultKind::code).collect::<Vec<_>>().join(", ");
        Err(format!("{} needs a cluster; hosts without one can have {others}", self.kind.code()))
    }

    /// Parses a fault such as `F26@w1`. The code can be in lower case.
    pub fn parse(text: &str) -> Result<Fault, String> {
        let Some((wanted, node)) = text.split_once('@').filter(|(_, node)| !node.is_empty()) else {
            return Err(format!("`{text}` is not a fault: write it like `F26@w1`"));
        };
        let Some(kind) = FaultKind::all().find(|kind| kind.code().eq_ignore_ascii_case(wanted)) else {
            let rows = FaultKind::all().map(|kind| format!("\n  {}  {}", kind.code(), kind.meaning()));
            return Err(format!("no fault `{wanted}`; there are{}", rows.collect::<String>()));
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
