//! Decides which pods of a node a drain evicts, which ones stay, and which ones block it. The filters, their order
//! and their messages are those of kubectl. The first filter that decides not to delete a pod ends the chain.

use std::collections::{BTreeMap, BTreeSet};

use super::pods::DrainedPod;
use crate::verb::*;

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
    /// The pods to evict.
    pub(crate) evict: Vec<DrainedPod>,
    /// The pods that stay: pods of a DaemonSet, and static pods.
    pub(crate) stay: Vec<DrainedPod>,
    /// The pods that must not be evicted, by reason.
    refused: BTreeMap<String, Vec<String>>,
}

const LOCAL_STORAGE: &str = "cannot delete Pods with local storage (use --delete-emptydir-data to override)";
const UNMANAGED: &str = "cannot delete Pods that declare no controller (use --force to override)";

/// The argument that allows the eviction of pods with an emptyDir.
pub(crate) const ALLOW_EMPTYDIR: &str = "`emptydir=delete` deletes their data";

/// The argument that allows the eviction of pods without a controller.
pub(crate) const ALLOW_UNMANAGED: &str = "`unmanaged=delete` deletes pods that nothing will recreate";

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
    pub(crate) fn new(
        pods: Vec<DrainedPod>,
        daemon_sets: &BTreeSet<String>,
        allow: AllowedEvictions,
    ) -> SortedPods {
        let mut sorted = SortedPods::default();
        for pod in pods {
            match verdict(&pod, daemon_sets, allow) {
                PodAction::Evict => sorted.evict.push(pod),
                PodAction::Stay => sorted.stay.push(pod),
                PodAction::Refuse(why) => {
                    let name = pod.target.to_string();
                    // The chain ends at the emptyDir, but a user has to know everything that needs a permission.
                    let without_data = AllowedEvictions { emptydir: true, ..allow };
                    if why == LOCAL_STORAGE
                        && let PodAction::Refuse(next) = verdict(&pod, daemon_sets, without_data)
                    {
                        sorted.refused.entry(next).or_default().push(name.clone());
                    }
                    sorted.refused.entry(why).or_default().push(name);
                }
            }
        }
        sorted
    }

    /// Fails if a single pod must not be evicted. The drain then evicts none at all.
    pub(crate) fn whole(self) -> Result<SortedPods> {
        if self.refused.is_empty() {
            return Ok(self);
        }
        let line = |(why, pods): (&String, &Vec<String>)| format!("{why}: {}", pods.join(", "));
        let text = self.refused.iter().map(line).collect::<Vec<_>>().join("; ");
        let mut hints = Vec::new();
        if self.refused.contains_key(LOCAL_STORAGE) {
            hints.push(ALLOW_EMPTYDIR);
        }
        if self.refused.keys().any(|why| why != LOCAL_STORAGE) {
            hints.push(ALLOW_UNMANAGED);
        }
        Err(Failure::last(text).with_hint(hints.join("; ")).for_certain())
    }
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
        serde_json::from_value(pod).unwrap()
    }

    fn judge(pod: DrainedPod, allow: AllowedEvictions) -> String {
        let sorted = SortedPods::new(vec![pod], &BTreeSet::from(["shop/web".to_string()]), allow);
        match sorted.whole() {
            Ok(sorted) if sorted.evict.len() == 1 => "evict".to_string(),
            Ok(sorted) => format!("{} stays", sorted.stay.len()),
            Err(failure) => failure.message,
        }
    }

    #[test]
    fn messages_are_those_of_kubectl() {
        let none = AllowedEvictions::default();
        assert_eq!(judge(pod("ReplicaSet", "Running", false, false), none), "evict");
        assert_eq!(judge(pod("DaemonSet", "Running", true, false), none), "1 stays");
        assert_eq!(judge(pod("DaemonSet", "Failed", true, false), none), "evict");
        assert_eq!(judge(pod("", "Running", true, true), none), "1 stays");
        assert_eq!(judge(pod("", "Running", false, false), none), format!("{UNMANAGED}: shop/web-1"));
        assert_eq!(
            judge(pod("ReplicaSet", "Running", true, false), none),
            format!("{LOCAL_STORAGE}: shop/web-1")
        );
        assert_eq!(judge(pod("", "Succeeded", true, false), none), "evict");
        assert_eq!(judge(pod("", "Running", true, false), BOTH), "evict");
    }

    #[test]
    fn a_pod_without_a_controller_fails_the_drain() {
        let bare = vec![pod("", "Running", false, false)];
        let failure =
            SortedPods::new(bare, &BTreeSet::new(), AllowedEvictions::default()).whole().unwrap_err();
        assert!(failure.certain, "no step before it changes that");
        assert!(failure.hint.contains("`unmanaged=delete`"), "{}", failure.hint);
    }

    #[test]
    fn one_refusal_names_all_permissions_that_a_pod_needs() {
        let refused = |allow| {
            let pods = vec![pod("", "Running", true, false)];
            SortedPods::new(pods, &BTreeSet::new(), allow).whole().unwrap_err()
        };
        let failure = refused(AllowedEvictions::default());
        assert_eq!(failure.message, format!("{UNMANAGED}: shop/web-1; {LOCAL_STORAGE}: shop/web-1"));
        assert_eq!(failure.hint, format!("{ALLOW_EMPTYDIR}; {ALLOW_UNMANAGED}"));
        let unmanaged = AllowedEvictions { unmanaged: true, ..AllowedEvictions::default() };
        assert_eq!(refused(unmanaged).hint, ALLOW_EMPTYDIR);
    }

    #[test]
    fn a_pod_of_a_deleted_daemon_set_is_refused_or_evicted() {
        let judge = |allow| {
            SortedPods::new(vec![pod("DaemonSet", "Running", false, false)], &BTreeSet::new(), allow).whole()
        };
        assert_eq!(
            judge(AllowedEvictions::default()).unwrap_err().message,
            "daemonsets.apps \"web\" not found: shop/web-1"
        );
        assert_eq!(judge(BOTH).unwrap().evict.len(), 1);
    }
}
