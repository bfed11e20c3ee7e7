//! The wait of a drain for the volumes of its evicted pods. Until they are detached, no other node can start a pod that needs one.

use std::collections::BTreeSet;
use std::time::Duration;

use engine::problem::FailureClass;
use futures::StreamExt;
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use runtime::action::Context;
use runtime::step_warnings::warn_in_step;

use super::drain_state::DrainState;
use super::filters::SortedPods;
use super::pods::claims;
use crate::api;
use crate::scheduling::attachments::VolumeAttachments;
use crate::verb::{HealthProblem, Result};
use crate::workloads::SharedDrainState;

/// How long to wait until the volumes of evicted pods are detached. The attach-detach controller
/// forces this after six minutes, so a longer wait would not help.
const DETACH_TIMEOUT: Duration = Duration::from_secs(7 * 60);

/// How many volume claims are read at the same time.
const CLAIMS_AT_ONCE: usize = 8;

/// Waits until the volumes of the evicted pods are detached, but not forever.
pub(super) async fn wait(
    cx: &Context,
    kube: &kube::Client,
    node: &str,
    work: &mut DrainState,
    now: Duration,
) -> Result<HealthProblem> {
    if work.volumes.is_empty() || now.saturating_sub(*work.gone.get_or_insert(now)) > DETACH_TIMEOUT {
        return Ok(None);
    }

    let mut held = match SharedDrainState::of(cx) {
        Some(drains) => drains.attachments.lock().await.of(cx, kube, node).await?,
        None => VolumeAttachments::default().of(cx, kube, node).await?,
    };
    held.retain(|volume| work.volumes.contains(volume));
    Ok(match held.as_slice() {
        [] => {
            work.volumes.clear();
            None
        }
        [one] => Some(format!("volume {one} is still attached").into()),
        many => Some(format!("{} volumes are still attached", many.len()).into()),
    })
}

/// Returns the persistent volumes that only the pods to evict use. Reading claims needs a right
/// that kubectl's drain does not need. Without this right, the drain does not wait for volumes.
pub(super) async fn of_evicted_pods(kube: &kube::Client, sorted: &SortedPods) -> Result<Vec<String>> {
    let stay: BTreeSet<_> = sorted.stay.iter().flat_map(claims).collect();
    let leave: BTreeSet<_> =
        sorted.evict.iter().flat_map(claims).filter(|claim| !stay.contains(claim)).collect();
    let reads = leave.into_iter().map(|(namespace, name)| async move {
        let what = format!("read PVC {namespace}/{name}");
        api::find_in::<PersistentVolumeClaim>(&what, kube, &namespace, &name).await
    });
    let mut answers = futures::stream::iter(reads).buffered(CLAIMS_AT_ONCE);
    let mut volumes = Vec::new();
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(claim) => volumes.extend(claim.and_then(|claim| claim.spec?.volume_name)),
            Err(failure) if failure.class == FailureClass::Final => {
                warn_in_step(format!("kup did not wait for volumes to detach: {failure}"));
                return Ok(Vec::new());
            }
            Err(failure) => return Err(failure),
        }
    }
    Ok(volumes)
}
