//! The kinds of findings that checks report. The user can accept a finding by name: `disk-space@w3`. If a
//! check has no names for its findings, the user accepts them all by the name of the check: `check-gpus`.

use engine::claim::ClaimName;
use engine::inventory::{Inventory, Node};
use engine::plan::{Plan, Step};
use engine::problem::{Advice, Failure, Finding};

/// A kind of finding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Kind {
    /// The part before the `@`.
    pub name: String,
    /// The meaning of the part after the `@`.
    pub place: FindingSubject,
    /// Why the finding cannot be accepted; empty if it can.
    pub never: &'static str,
}

/// The subject of a kind of finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FindingSubject {
    /// The cluster as a whole. The name has no `@`.
    Cluster,
    /// A node.
    Node,
    /// An object of the cluster, or anything else that has a name.
    Object,
    /// A workload. Without the `@`, the name stands for all of them.
    Workloads,
}

/// A kind of finding, as the checks use it.
#[derive(Clone, Copy, Debug)]
pub struct FindingKind {
    name: &'static str,
    place: FindingSubject,
    never: &'static str,
}

/// The place of a warning that each node of a larger cluster has.
pub const ALL_MACHINES: &str = "all machines";

/// Stands in for a kind until a finding gets the name of its check.
pub(crate) const UNNAMED: FindingKind = FindingKind { name: "", place: FindingSubject::Cluster, never: "" };

macro_rules! kinds {
    ($($(#[$doc:meta])* $id:ident: $name:literal, $place:ident $(, never $never:literal)?;)*) => {
        $($(#[$doc])* pub const $id: FindingKind = FindingKind {
            name: $name,
            place: FindingSubject::$place,
            never: concat!($($never)?),
        };)*
        const ALL: &[FindingKind] = &[$($id),*];
    };
}

kinds! {
    /// A node is not Ready or is under pressure.
    NODE_NOT_READY: "node-not-ready", Node;
    /// The running version cannot be upgraded to the target, or the version skew between components would be too large.
    VERSION_SKEW: "version-skew", Cluster, never "Kubernetes does not support it, and kubeadm rejects it";
    /// The target is a release candidate.
    PRE_RELEASE: "pre-release", Cluster;
    /// A kubelet is newer than the apiserver on the same node, or than all apiservers.
    KUBELET_TOO_NEW: "kubelet-too-new", Node;
    /// kup does not know any etcd host.
    ETCD_UNKNOWN: "etcd-unknown", Cluster;
    /// kup does not know the hosts of all etcd members.
    ETCD_MEMBERS: "etcd-members", Cluster;
    /// The API servers have a list of etcd members that is not true.
    ETCD_SERVERS: "etcd-servers", Cluster;
    /// etcd has an alarm or an unhealthy member.
    ETCD_BROKEN: "etcd-broken", Cluster, never "if another member stops, etcd can lose quorum";
    /// A restore would use the snapshot of another cluster.
    FOREIGN_SNAPSHOT: "foreign-snapshot", Cluster;
    /// A release of etcd can lose data, or cannot be upgraded safely to the next one.
    ETCD_RELEASE: "etcd-release", Cluster;
    /// The kubeconfig points to a different cluster than the one that the provider's command would upgrade.
    OTHER_CLUSTER: "other-cluster", Cluster, never "the checks read one cluster, and the upgrade would change the other";
    /// kup cannot confirm that the kubeconfig points to the cluster that the provider's command would upgrade.
    UNPROVEN_CLUSTER: "unproven-cluster", Cluster;
    /// Another tool keeps its own record of the version, and would undo the change.
    OTHER_TOOL: "other-tool", Cluster;
    /// Nodes of a managed cluster still have the old version after its upgrade.
    OLD_NODES: "old-nodes", Cluster;
    /// The repository of a node does not have the packages.
    NO_PACKAGES: "no-packages", Node, never "the node cannot be upgraded without the packages";
    /// The repository of a node cannot be read.
    PACKAGES_UNKNOWN: "packages-unknown", Node;
    /// The kubelet of a node was not installed from a package.
    UNPACKAGED_KUBELET: "unpackaged-kubelet", Node, never "a package would install a second kubelet next to the running one";
    /// dpkg has not finished the installation of a Kubernetes package.
    INTERRUPTED_DPKG: "interrupted-dpkg", Node, never "kup cannot tell which version a rollback would have to restore";
    /// The signing key of a repository has expired.
    EXPIRED_KEY: "expired-key", Node, never "the package manager rejects packages signed with an expired key";
    /// A release has known serious bugs.
    BAD_RELEASE: "bad-release", Object;
    /// A disk of a node is nearly full.
    DISK_SPACE: "disk-space", Node;
    /// A disk of a node has almost no free inodes.
    DISK_INODES: "disk-inodes", Node;
    /// The disk has no space for the copy of etcd's data that kubeadm makes.
    ETCD_COPY: "etcd-copy", Node;
    /// Swap is on or returns with a reboot, and the kubelet does not start with it.
    SWAP: "swap", Node;
    /// A service that a node needs runs now, but would not start again.
    NOT_ENABLED: "not-enabled", Node;
    /// The kubelet or the container runtime cannot start again with its configuration file.
    BROKEN_CONFIGURATION: "broken-configuration", Node;
    /// A disk or a setting of a node is different after a reboot.
    LOST_AT_BOOT: "lost-at-boot", Node;
    /// An upgrade of the operating system would also change packages of Kubernetes.
    UNHELD_PACKAGES: "unheld-packages", Node;
    /// A node has Amazon Linux, and the upgrade of the operating system names no release.
    OS_RELEASE: "os-release", Node, never "the run would install no updates";
    /// An undo would not find the installed package of a node.
    NO_OLD_PACKAGE: "no-old-package", Node;
    /// A package that the playbook names cannot be installed or removed.
    PACKAGE: "package", Object;
    /// The container runtime of a node does not fit the target. The place can also be a step between two releases.
    RUNTIME: "runtime", Object;
    /// A new container runtime ignores a setting of the user. The place is the setting, so it is the same for all nodes.
    IGNORED_SETTING: "ignored-setting", Object;
    /// The target does not run with cgroups v1.
    CGROUPS: "cgroups", Node;
    /// A node lacks a program that an upgrade or its way back needs.
    MISSING_TOOL: "missing-tool", Node;
    /// The range of IDs for the user namespaces of pods is too large for the target.
    ID_RANGE: "id-range", Node;
    /// The clock of a node differs from the others.
    CLOCK: "clock", Node;
    /// An image registry does not have the images, or images come from a different registry than the one that is wanted.
    IMAGE_REGISTRY: "image-registry", Object;
    /// A component has a flag, a feature gate, a plugin or a configuration that the target does not accept.
    REMOVED_FLAG: "removed-flag", Node;
    /// The target treats a static pod, a setting or a role differently. The place is a node or an object.
    CHANGED_BEHAVIOR: "changed-behavior", Object;
    /// The kubeadm of the target does not accept the ClusterConfiguration.
    KUBEADM_CONFIGURATION: "kubeadm-configuration", Cluster;
    /// A node fails the preflight of the target's kubeadm.
    KUBEADM_PREFLIGHT: "kubeadm-preflight", Node;
    /// Another kubeadm on the PATH of a node hides the one that the upgrade installs.
    KUBEADM_PATH: "kubeadm-path", Node;
    /// An upgrade overwrites a manual edit on a node.
    LOST_FLAG: "lost-flag", Node;
    /// An upgrade loses a setting without which the cluster loses data, or stops working.
    DANGEROUS_LOSS: "dangerous-loss", Node, never "the cluster would lose data or stop working";
    /// The kubeconfig of a kubelet has a certificate that has expired, or that belongs to another user.
    KUBELET_CERTIFICATE: "kubelet-certificate", Node;
    /// A control plane certificate expires soon, or before the upgrade renews it.
    CERTIFICATE_EXPIRY: "certificate-expiry", Node;
    /// The static pod folder of a node has a second file for the same pod.
    STRAY_MANIFEST: "stray-manifest", Node;
    /// A folder of patches for kubeadm is missing on a node, or differs between nodes.
    PATCHES: "patches", Node;
    /// A control plane node lacks a file that kubeadm needs for an external etcd.
    ETCD_FILES: "etcd-files", Node, never "the API server would not start without the file";
    /// A client or a manifest uses an API that the target does not serve.
    REMOVED_API: "removed-api", Object;
    /// The metrics of an apiserver do not show which APIs are in use.
    NO_METRICS: "no-metrics", Node;
    /// Objects are stored in a version that their CRD no longer has.
    STORED_VERSION: "stored-version", Object;
    /// A release that Helm stores uses an API that the target does not serve.
    HELM_RELEASE: "helm-release", Object;
    /// An add-on was not tested with the target.
    ADDON: "addon", Object;
    /// The upgrade reinstalls an add-on that the user removed.
    REMOVED_ADDON: "removed-addon", Object;
    /// kube-proxy or CoreDNS differs from what kubeadm would write.
    CHANGED_ADDON: "changed-addon", Object;
    /// A required admission webhook does not answer.
    WEBHOOK: "webhook", Object;
    /// The API server refuses the pods that would replace evicted ones.
    ADMISSION: "admission", Object;
    /// The registry no longer has an image of a workload's only pod.
    MISSING_IMAGE: "missing-image", Object;
    /// A certificate request waits for approval.
    CERTIFICATE_REQUEST: "certificate-request", Object;
    /// A component has only one replica or node.
    SINGLE_POINT: "single-point", Object;
    /// A disruption budget can never be met.
    DISRUPTION_BUDGET: "disruption-budget", Object;
    /// Several disruption budgets select the same pods.
    SHARED_BUDGET: "shared-budget", Object;
    /// No other node can run the pods of a disruption budget.
    NO_OTHER_NODE: "no-other-node", Object;
    /// A workload stops because several of its nodes are drained together.
    BATCH_TOO_LARGE: "batch-too-large", Object;
    /// A drain deletes the data of a workload.
    DATA_LOSS: "data-loss", Workloads;
    /// A workload, a node or the object of an operator is not as healthy as before a drain.
    NOT_RECOVERED: "not-recovered", Object;
    /// A node has lost something that it had before its change. The place names the loss, so it is the same for all nodes.
    NODE_TEST: "node-test", Object;
    /// An aggregated API or a cluster-wide test worked before the run, and fails now.
    CLUSTER_REGRESSION: "cluster-regression", Object;
    /// An earlier run has taken something from a node or from the cluster, and has not returned it.
    LEFTOVER: "leftover", Object;
    /// The forecast is certain that the run pauses for a workload.
    PREDICTED_PAUSE: "predicted-pause", Object;
    /// One of kup's verbs fails in the rehearsal, and the real nodes are in the same state, or a script fails before any request.
    /// The place is the verb.
    REHEARSAL_FAILURE: "rehearsal-failure", Object;
    /// The rehearsal of a plan could not judge some of its steps.
    UNJUDGED_STEPS: "unjudged-steps", Cluster;
}

/// Returns every kind of finding that the user can accept by name. `verbs` are the names of all verbs.
pub fn kinds<'v>(verbs: impl Iterator<Item = &'v str>) -> Vec<Kind> {
    let named =
        ALL.iter().map(|kind| Kind { name: kind.name.to_string(), place: kind.place, never: kind.never });
    let checks = verbs.filter(|verb| verb.starts_with("check "));
    named
        .chain(checks.map(|verb| Kind { name: whole(verb), place: FindingSubject::Cluster, never: "" }))
        .collect()
}

/// Returns whether a finding names budgets that never release a pod. Its place is one budget, or their namespace.
pub fn blocks_drains(finding: &Finding) -> bool {
    DISRUPTION_BUDGET.is(finding) || SHARED_BUDGET.is(finding)
}

/// Returns whether a finding of the check of the budgets is about this one, which is named `NAMESPACE/NAME`.
pub fn is_about_budget(finding: &Finding, budget: &str) -> bool {
    let place = if SHARED_BUDGET.is(finding) { budget.split('/').next().unwrap_or_default() } else { budget };
    blocks_drains(finding) && finding.places.iter().any(|own| own == place)
}

/// Returns whether a step that has work is certain to fail because of a finding, so that accepting it would not help.
pub fn fails_later(finding: &Finding, plan: &Plan, inventory: &Inventory) -> bool {
    let wanted = || plan.steps.iter().filter(|step| step.work.is_wanted());
    let mut drained =
        wanted().filter(|step| step.drains()).filter_map(|step| inventory.nodes.get(step.node.as_ref()?));

    if REHEARSAL_FAILURE.is(finding) {
        return true;
    }

    // A snapshot or a renewal needs every member, and so does taking one out of service, unless it leaves for good.
    if finding.kind == "check-etcd" {
        let ensures = |name: ClaimName| wanted().any(|step| name.is_in(&step.ensures));
        return ensures(ClaimName::Snapshot)
            || renews_certificates(plan)
            || (drained.any(|node| node.etcd) && !ensures(ClaimName::Deleted));
    }

    // A silent kubelet terminates no pod, and health waits need the whole control plane.
    let is_down = |node: &Node| {
        let is_silent = node.taints.iter().any(|taint| taint.starts_with("node.kubernetes.io/unreachable="));
        !node.ready && (is_silent || node.control_plane)
    };
    let is_named = |node: &Node| finding.places.contains(&node.name) && is_down(node);
    let stops_renewal = renews_certificates(plan)
        && inventory.nodes.values().any(|node| node.control_plane && is_named(node));
    NODE_NOT_READY.is(finding) && (stops_renewal || drained.any(is_named))
}

/// Returns whether a plan renews kubeadm's certificates.
pub fn renews_certificates(plan: &Plan) -> bool {
    plan.steps.iter().any(is_renewal)
}

/// Returns whether a step does so.
pub fn is_renewal(step: &Step) -> bool {
    step.action == "certs renew"
}

/// Returns the place in `node-test@w1:dns`, which accepts a regression on one node.
pub(crate) fn on_one_node(node: &str, regression: &str) -> String {
    format!("{node}:{regression}")
}

/// Returns each name that accepts a part of a finding.
pub fn accepting_names(finding: &Finding, node: Option<&str>) -> Vec<String> {
    let mut places = finding.places.clone();
    if let Some(node) = node
        && NODE_TEST.is(finding)
    {
        places.extend(finding.places.iter().map(|place| on_one_node(node, place)));
    }
    places.iter().map(|place| engine::problem::named(&finding.kind, place)).collect()
}

/// Returns the name with which the user accepts all findings of a check.
pub(crate) fn whole(verb: &str) -> String {
    verb.replace(' ', "-")
}

impl FindingKind {
    /// Returns whether a finding is of this kind.
    pub fn is(self, finding: &Finding) -> bool {
        finding.kind == self.name
    }

    /// Creates a finding about a place. Messages put the place before the text.
    pub(crate) fn on(self, place: &str, text: impl Into<String>) -> Finding {
        Finding { leads: true, ..self.at(place, text) }
    }

    /// Creates a finding whose text already names the place.
    pub fn at(self, place: &str, text: impl Into<String>) -> Finding {
        Finding {
            kind: self.name.to_string(),
            // When the user accepts findings, commas separate the places.
            places: vec![place.replace([',', ' '], "-")],
            text: text.into(),
            leads: false,
            never: self.never.to_string(),
            hint: Advice::default(),
        }
    }

    /// Creates a finding about the whole cluster.
    pub fn here(self, text: impl Into<String>) -> Finding {
        self.at("", text)
    }

    /// Returns the failure of a check whose only finding is about the whole cluster.
    pub(crate) fn failure(self, text: impl Into<String>, hint: impl Into<Advice>) -> Failure {
        Failure::of(vec![self.here(text).with_hint(hint)])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documentation_explains_every_finding() {
        let page = include_str!("../../docs/findings.md");
        for FindingKind { name, never, .. } in ALL {
            let row = page.lines().find(|line| line.starts_with(&format!("| `{name}` |")));
            let row = row.unwrap_or_else(|| panic!("docs/findings.md does not explain `{name}`"));
            assert_eq!(row.contains("**no**"), !never.is_empty(), "whether it can be accepted: {row}");
        }
    }

    #[test]
    fn every_kind_has_a_unique_name() {
        let mut names: Vec<String> =
            kinds(crate::actions().names()).into_iter().map(|kind| kind.name).collect();
        assert!(names.contains(&"check-gpus".to_string()));
        let all = names.len();
        names.sort();
        names.dedup();
        assert_eq!(names.len(), all);
        assert!(
            names
                .iter()
                .all(|name| name.bytes().all(|b| b.is_ascii_lowercase() || b == b'-' || b.is_ascii_digit()))
        );
    }
}
