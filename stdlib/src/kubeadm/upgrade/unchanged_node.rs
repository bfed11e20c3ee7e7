//! Finds out whether a failed kubeadm step has left a control plane node unchanged, so that a rollback is still possible.
//!
//! kubeadm's first phase with changes, `control-plane`, begins by creating a backup directory, and never removes it. This
//! directory shows an upgrade even after kubeadm has restored the old manifests.
//! kubernetes/kubernetes: cmd/kubeadm/app/phases/upgrade/staticpods.go, `GetPathManagerForUpgrade`.

use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Context, Progress};
use runtime::failed_read::{OrLog, retried};
use serde::{Deserialize, Serialize};

use super::{VERSIONED, etcd_last};
use crate::components::configuration::CLUSTER;
use crate::host::{Host, background, hash};
use crate::kubeadm::options::KubeadmOptions;
use crate::kubeadm::{manifest, restore_static_pods};
use crate::verb::Result;
use crate::{api, handle};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The fingerprint before the attempt. Without one, a failure counts as a change.
    fingerprint: Option<String>,
}

/// Runs the `start` of a step, and keeps the earlier fingerprint in its handle.
pub(super) async fn around(cx: &Context, start: impl Future<Output = Result<Progress>>) -> Result<Progress> {
    let host = Host::of_any(cx)?;
    let options = KubeadmOptions::of(cx)?;
    let can_tell = host.is_control_plane() && !options.emulate && !options.skips("control-plane");
    if !can_tell || host.read(etcd_last::MARK).await.or_log() != Some(None) {
        return start.await;
    }

    let before = Handle { fingerprint: retried(&cx.ports, || fingerprint(cx, &host)).await.or_log() };
    match start.await {
        Ok(Progress::Pending { handle, reason, again }) => {
            Ok(Progress::Pending { handle: handle::add(&handle, &before), reason, again })
        }
        Err(failure) if background::find(cx, &host).await.or_log() == Some(None) => {
            Err(judge(cx, &host, &handle::write(&before), failure).await)
        }
        other => other,
    }
}

/// Marks a failure if the fingerprint is still that in the handle. kubeadm must not be running.
pub(super) async fn judge(cx: &Context, host: &Host, handle: &Value, failure: Failure) -> Failure {
    let Ok(Handle { fingerprint: Some(before) }) = handle::read(handle) else { return failure };
    let is_same = retried(&cx.ports, || fingerprint(cx, host)).await.or_log() == Some(before);
    // The mark of this attempt would make the next run repeat an upgrade that never began.
    let changed_nothing = is_same && etcd_last::finish(host).await.or_log().is_some();
    Failure { changed_nothing, ..failure }
}

/// Returns a hash of the ClusterConfiguration, the manifests and the names of kubeadm's backup directories.
async fn fingerprint(cx: &Context, host: &Host) -> Result<String> {
    let mut parts = host.files("-A", restore_static_pods::BACKUPS).await?;
    for name in VERSIONED.into_iter().chain(["etcd"]) {
        parts.push(host.read(&manifest::path(name)).await?.unwrap_or_default());
    }
    parts.push(CLUSTER.read(&api::client(&cx.ports)?).await?.text);
    Ok(hash::of(parts.join("\0")))
}
