//! The volumes that are attached to each node.

use std::collections::HashMap;
use std::time::Duration;

use k8s_openapi::api::storage::v1::VolumeAttachment;
use runtime::action::Context;
use serde::Deserialize;

use crate::api::{self, Spec};
use crate::verb::Result;

/// How long kup uses a list in a small cluster.
const MAX_AGE: Duration = Duration::from_secs(1);

/// The attached volumes of the cluster. The API cannot select those of one node, so all drains of a run share one list.
#[derive(Default)]
pub(crate) struct VolumeAttachments {
    by_node: HashMap<String, Vec<String>>,
    listed_at: Option<Duration>,
}

/// The parts of a VolumeAttachment that a drain needs.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Attachment {
    node_name: Option<String>,
    source: Option<AttachedVolume>,
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct AttachedVolume {
    persistent_volume_name: Option<String>,
}

impl VolumeAttachments {
    /// Returns the volumes of a node. An old answer only makes a drain wait a moment longer, because a cordoned node gets no new ones.
    pub(crate) async fn of(&mut self, cx: &Context, kube: &kube::Client, node: &str) -> Result<Vec<String>> {
        // A large cluster has a long list, so kup asks less often.
        let max_age = MAX_AGE.max(Duration::from_millis(5 * cx.inventory.nodes.len() as u64));
        if self.listed_at.is_none_or(|at| cx.ports.clock.now() >= at + max_age) {
            let all =
                api::parts::<VolumeAttachment, Spec<Attachment>>("list the attached volumes", kube).await?;
            self.by_node.clear();
            for attachment in all.into_iter().filter_map(|one| one.spec) {
                let volume = attachment.source.and_then(|source| source.persistent_volume_name);
                self.by_node.entry(attachment.node_name.unwrap_or_default()).or_default().extend(volume);
            }
            self.listed_at = Some(cx.ports.clock.now());
        }
        Ok(self.by_node.get(node).cloned().unwrap_or_default())
    }
}
