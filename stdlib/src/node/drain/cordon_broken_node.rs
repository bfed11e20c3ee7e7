//! Keeps pods away from a broken node that a run excludes. Such a node is often the emptiest one, so the scheduler sends it the
//! pods of each further drain.

use async_trait::async_trait;
use k8s_openapi::api::core::v1::Pod;
use runtime::action::Quarantine;
use runtime::session::Session;
use serde_json::json;

use super::evict_request::{self, EvictionResult, EvictionTarget};
use crate::api::{self, ListSource};
use crate::health::{self, unready_pod};
use crate::scheduling::cordon::{self, BROKEN, CordonOwner, cordon_owner};
use crate::verb::Result;

/// How many stuck pods of a node are judged.
const MOST_JUDGED: usize = 5;

/// Cordons nodes through the Kubernetes API.
pub(crate) struct CordonBrokenNode;

#[async_trait]
impl Quarantine for CordonBrokenNode {
    async fn cordon_if_broken(
        &self,
        session: &Session,
        name: &str,
        was_in_run: bool,
        has_failed_test: bool,
    ) -> Result<Option<String>> {
        let Some(kube) = &session.ports.kube else { return Ok(None) };
        let Some(node) = api::find_live_node(kube, name).await? else { return Ok(None) };
        let pods = api::pods_of(kube, name, ListSource::Etcd).await?;

        // Pods avoid a node that is not Ready, but only until it is back. A node that the run has never touched keeps its state.
        let why = match health::node::unfit(&node) {
            Some(why) if was_in_run => why,
            Some(_) => return Ok(None),
            None if has_failed_test => {
                node.broken.clone().unwrap_or_else(|| "it failed its node test".to_string())
            }
            None => match stuck_because_of(session, name, &pods).await {
                Some(pod) => format!("pod {} is not running on it", api::full_name(&pod.metadata)),
                None => return Ok(None),
            },
        };

        let mut has_changed = if has_failed_test {
            cordon::cordon_again(kube, name, &session.run_id).await?
        } else {
            cordon::cordon(kube, name, &session.run_id).await?
        };
        if node.is_ready() {
            self.note_broken(session, name, &why).await?;
        }
        for pod in pods.iter().filter(|pod| can_start_elsewhere(pod)) {
            has_changed |= evict(kube, pod).await;
        }
        Ok(has_changed.then_some(why))
    }

    async fn note_broken(&self, session: &Session, name: &str, why: &str) -> Result<()> {
        let Some(kube) = &session.ports.kube else { return Ok(()) };
        let note = json!({ "metadata": { "annotations": { BROKEN: why } } });
        cordon::change(kube, name, |node| (cordon_owner(node) == CordonOwner::Kup).then(|| note.clone()))
            .await?;
        Ok(())
    }
}

/// Returns a pod that does not run because of its node.
pub(crate) async fn stuck_because_of<'p>(session: &Session, node: &str, pods: &'p [Pod]) -> Option<&'p Pod> {
    let stuck: Vec<&Pod> =
        pods.iter().filter(|pod| unready_pod::is_stuck(session, pod)).take(MOST_JUDGED).collect();
    for pod in stuck {
        let cause = unready_pod::judge(session, pod).await.cause;
        if cause.is_some_and(|cause| cause.as_node() == Some(node)) {
            return Some(pod);
        }
    }
    None
}

/// Returns whether a pod has never run, and its controller replaces it on another node. It then has nothing to lose.
fn can_start_elsewhere(pod: &Pod) -> bool {
    let is_pending = pod.status.as_ref().is_some_and(|status| status.phase.as_deref() == Some("Pending"));
    let stays = api::is_static(pod) || api::is_owned_by(pod, "DaemonSet");
    is_pending
        && !stays
        && api::controller(&pod.metadata).is_some()
        && pod.metadata.deletion_timestamp.is_none()
}

/// Evicts a pod, and returns whether the API has accepted this. No disruption budget holds a pod that is `Pending`
/// (kubernetes: pkg/registry/core/pod/storage/eviction.go).
async fn evict(kube: &kube::Client, pod: &Pod) -> bool {
    let target = EvictionTarget {
        uid: pod.metadata.uid.clone().unwrap_or_default(),
        namespace: api::namespace(&pod.metadata).to_string(),
        name: api::name(&pod.metadata).to_string(),
    };
    evict_request::evict(kube, &target, None, None).await == EvictionResult::Accepted
}
