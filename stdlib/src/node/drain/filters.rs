//! Decides which pods of a node a drain evicts, which ones stay, and which ones block it. The filters and their order
//! are those of kubectl. The first filter that decides not to delete a pod ends the chain.

use std::collections::BTreeSet;
use std::sync::Arc;

use engine::problem::{Advice, Remedy};

use super::kubevirt;
use super::pods::{DrainedPod, daemon_sets, pods_on};
use crate::api::ListSource;
use crate::verb::Result;

/// The additional evictions that the playbook allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct AllowedEvictions {
    /// Pods with an emptyDir, whose data is lost.
    pub(crate) emptydir: bool,
    /// Pods without a controller, which are not created again.
    pub(crate) unmanaged: bool,
}

impl AllowedEvictions {
    /// Allows all evictions.
    pub(crate) const ALL: AllowedEvictions = AllowedEvictions { emptydir: true, unmanaged: true };
}

/// The pods of a node, sorted by what a drain does with them.
#[derive(Debug, Default)]
pub(crate) struct SortedPods {
    /// The pods that must leave.
    pub(crate) evict: Vec<DrainedPod>,
    /// The pods that stay: pods of a DaemonSet, and static pods.
    pub(crate) stay: Vec<DrainedPod>,
    pub(super) daemon_sets: BTreeSet<String>,
}

const LOCAL_STORAGE: &str = "these pods have emptyDir data";
const UNMANAGED: &str = "these pods have no controller";

/// Returns the advice that allows the eviction of pods with an emptyDir.
pub fn allow_emptydir() -> Advice {
    Advice::new(
        "",
        Remedy::offer("emptydir", "delete", "Delete the data in these emptyDirs?"),
        " deletes their data",
    )
}

/// Returns the advice that allows the eviction of pods without a controller.
pub(crate) fn allow_unmanaged() -> Advice {
    Advice::new("", Remedy::set("unmanaged", "delete"), " deletes pods that nothing will recreate")
}

/// The decision of a drain about a pod.
pub(crate) enum PodAction {
    /// It evicts the pod.
    Evict,
    /// It leaves the pod on the node.
    Stay,
    /// It fails for this reason, and evicts no pod at all.
    Refuse(String),
}

impl PodAction {
    /// Returns why the drain fails, if it does.
    pub(crate) fn refusal(self) -> Option<String> {
        if let PodAction::Refuse(why) = self { Some(why) } else { None }
    }
}

impl SortedPods {
    /// Sorts the pods of a node. `daemon_sets` has the `namespace/name` of all existing DaemonSets.
    pub(crate) fn new(pods: Vec<DrainedPod>, daemon_sets: BTreeSet<String>) -> SortedPods {
        let stays =
            |pod: &DrainedPod| matches!(verdict(pod, &daemon_sets, AllowedEvictions::ALL), PodAction::Stay);
        let (stay, evict) = pods.into_iter().partition(stays);
        SortedPods { evict, stay, daemon_sets }
    }
}

/// Lists the pods of a node and sorts them.
pub(crate) async fn sort_pods(kube: &kube::Client, node: &str, source: ListSource) -> Result<SortedPods> {
    let (pods, daemon_sets) = futures::try_join!(pods_on(kube, node, source), daemon_sets(kube))?;
    let mut pods = Arc::unwrap_or_clone(pods);
    kubevirt::describe(kube, &mut pods).await?;
    Ok(SortedPods::new(pods, daemon_sets))
}

/// Decides what a drain does with a pod. `daemon_sets` has the `namespace/name` of all existing DaemonSets.
pub(crate) fn verdict(
    pod: &DrainedPod,
    daemon_sets: &BTreeSet<String>,
    allow: AllowedEvictions,
) -> PodAction {
    let owner = pod.owner.as_ref();
    let finished = pod.is_finished;
    // This only applies to DaemonSets in the API group `apps`, because other operators have kinds with the same name.
    let daemon_set =
        owner.filter(|owner| owner.kind == "DaemonSet" && owner.api_version.starts_with("apps/"));
    if !finished && let Some(owner) = daemon_set {
        if daemon_sets.contains(&format!("{}/{}", pod.target.namespace, owner.name)) {
            return PodAction::Stay;
        }
        if !allow.unmanaged {
            return PodAction::Refuse(format!("daemonsets.apps \"{}\" not found", owner.name));
        }
    }
    if pod.is_static {
        return PodAction::Stay;
    }
    if !finished
        && !allow.emptydir
        && !pod.has_only_scratch
        && pod.volumes.iter().any(|volume| volume.empty_dir.is_some())
    {
        return PodAction::Refuse(LOCAL_STORAGE.to_string());
    }
    if !finished && !allow.unmanaged && owner.is_none() && pod.replaced.is_none() {
        return PodAction::Refuse(UNMANAGED.to_string());
    }
    PodAction::Evict
}

#[cfg(test)]
mod tests {
    use engine::problem::Failure;
    use serde_json::{Value as Json, json};

    use super::*;

    const BOTH: AllowedEvictions = AllowedEvictions { emptydir: true, unmanaged: true };

    fn pod(owner: &str, phase: &str, emptydir: bool, mirror: bool) -> DrainedPod {
        let owners = match owner {
            "" => json!([]),
            kind => {
                json!([{ "apiVersion": "apps/v1", "kind": kind, "name": "web", "uid": "u", "controller": true }])
            }
        };
        let volumes = if emptydir { json!([{ "name": "tmp", "emptyDir": {} }]) } else { json!([]) };
        let annotations = if mirror { json!({ "kubernetes.io/config.mirror": "h" }) } else { json!({}) };
        let pod: Json = json!({
            "metadata": { "namespace": "shop", "name": "web-1", "ownerReferences": owners, "annotations": annotations },
            "spec": { "volumes": volumes, "containers": [] },
            "status": { "phase": phase },
        });
        serde_json::from_str(&pod.to_string()).unwrap()
    }

    fn judge(pod: DrainedPod, allow: AllowedEvictions) -> String {
        match verdict(&pod, &BTreeSet::from(["shop/web".to_string()]), allow) {
            PodAction::Evict => "evict".to_string(),
            PodAction::Stay => "stay".to_string(),
            PodAction::Refuse(why) => why,
        }
    }

    fn refusal(pod: DrainedPod) -> Failure {
        SortedPods::new(vec![pod], BTreeSet::new()).allowed_losses("w1", &Default::default()).unwrap_err()
    }

    #[test]
    fn the_filters_are_those_of_kubectl() {
        let none = AllowedEvictions::default();
        assert_eq!(judge(pod("ReplicaSet", "Running", false, false), none), "evict");
        assert_eq!(judge(pod("DaemonSet", "Running", true, false), none), "stay");
        assert_eq!(judge(pod("DaemonSet", "Failed", true, false), none), "evict");
        assert_eq!(judge(pod("", "Running", true, true), none), "stay");
        assert_eq!(judge(pod("", "Running", false, false), none), UNMANAGED);
        assert_eq!(judge(pod("ReplicaSet", "Running", true, false), none), LOCAL_STORAGE);
        assert_eq!(judge(pod("", "Succeeded", true, false), none), "evict");
        assert_eq!(judge(pod("", "Running", true, false), BOTH), "evict");
    }

    #[test]
    fn one_refusal_names_all_permissions_that_a_pod_needs() {
        let failure = refusal(pod("", "Running", true, false));
        let text =
            "a drain would delete the emptyDir data of shop/web-1, and pods without a controller: shop/web-1";
        assert_eq!(failure.message, text);
        assert!(failure.certain, "no step before it changes that");
        let values = Vec::from_iter(failure.hint.values());
        assert_eq!(values, [("emptydir", "delete"), ("unmanaged", "delete")]);
        assert_eq!(refusal(pod("", "Running", false, false)).hint, allow_unmanaged());
    }

    #[test]
    fn a_pod_of_a_deleted_daemon_set_is_refused_or_evicted() {
        let orphan = pod("DaemonSet", "Running", false, false);
        assert!(matches!(verdict(&orphan, &BTreeSet::new(), BOTH), PodAction::Evict));
        assert_eq!(refusal(orphan).message, "a drain would delete pods without a controller: shop/web-1");
    }
}
