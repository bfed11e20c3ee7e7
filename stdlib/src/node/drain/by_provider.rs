//! A provider deletes emptyDirs and pods without a controller when it drains a node, and asks nobody. So kup asks before.

use engine::inventory::Node;
use futures::{StreamExt, TryStreamExt};
use runtime::action::Context;

use super::allowed_deletions::DrainPermissions;
use super::emptydir_and_jobs::DrainLosses;
use super::filters::sort_pods;
use crate::api::{self, ListSource};
use crate::args::{NodeGroupArgs, VerbArgs};
use crate::inventory;
use crate::verb::Result;

/// How many nodes are read at the same time.
const AT_ONCE: usize = 32;

/// Fails if the upgrade of a node group would delete something that the step does not allow.
#[runtime::boxed]
pub async fn refuse_losses_in_group(cx: &Context, group: &str) -> Result<()> {
    // The step for a group without nodes has no permissions.
    if NodeGroupArgs::of(cx)?.drain().is_none() {
        return Ok(());
    }

    let kube = api::client(&cx.ports)?;
    let mut nodes: Vec<Node> = inventory::cluster(&kube).await?.nodes.into_values().collect();
    nodes.retain(|node| node.group() == group);
    let reads: Vec<_> = nodes.iter().map(|node| sort_pods(&kube, &node.name, ListSource::Cache)).collect();
    let all: Vec<_> = futures::stream::iter(reads).buffered(AT_ONCE).try_collect().await?;

    let permissions = DrainPermissions::of(cx)?.without_waits();
    let mut losses = DrainLosses::default();
    for (node, pods) in nodes.iter().zip(all) {
        pods.add_losses(&node.name, &permissions, &mut losses);
    }
    losses.refusal().map_or(Ok(()), Err)
}
