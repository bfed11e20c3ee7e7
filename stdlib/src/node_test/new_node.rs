//! `try new node`: tests a node that a provider has created for a group, and compares it with an old node of this group. These are
//! different machines, so only what both must offer counts, and not how large they are.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::{Inventory, Node};
use engine::node_test::NodeTestFacts;
use runtime::action::{Action, Arguments, Check, Context, Progress};
use runtime::session::Session;

use super::facts::{DEVICE, RESOURCE, TEST_POD};
use super::step;
use super::verdict::PollHistory;
use crate::args::{self, TryNewNodeArgs, VerbArgs};
use crate::inventory::{self, is_gpu};
use crate::verb::{Result, done, needs, pending};
use crate::{api, handle};

/// How often kup looks for a new node that is Ready.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) struct TryNewNode;

#[async_trait]
impl Action for TryNewNode {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, cx: &Context) -> Result<Check> {
        if !TryNewNodeArgs::of(cx)?.tests {
            return Ok(done("disabled by `turn_off`"));
        }
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let reason = format!("testing a new node in {}", TryNewNodeArgs::of(cx)?.group);
        Ok(pending(&handle::write(&PollHistory::default()), reason, Duration::ZERO))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let TryNewNodeArgs { group, .. } = TryNewNodeArgs::of(cx)?;
        let now = Arc::new(inventory::cluster(&api::client(&cx.ports)?).await?);

        // A provider can keep the name of a node, so a new version also shows a new node.
        let is_new =
            |node: &&Node| cx.inventory.nodes.get(&node.name).is_none_or(|old| old.kubelet != node.kubelet);
        let new: Vec<&Node> =
            now.nodes.values().filter(|node| node.group() == group).filter(is_new).collect();
        let Some(first) = new.first() else {
            return Ok(Progress::Done(Value::Text(format!("{group} has no new node"))));
        };
        let Some(node) = new.iter().find(|node| node.ready) else {
            let reason = format!("no new node in {group} is Ready yet, including {}", first.name);
            return Ok(pending(handle, reason, POLL_INTERVAL));
        };

        // The nodes of the plan are gone, so only the current ones can take part in the test.
        let session = Session { inventory: now.clone(), ..Session::clone(&cx.session) };
        step::poll_node(&Context { session: Arc::new(session), ..cx.clone() }, node, handle).await
    }
}

/// Returns the group whose new node a step tests.
pub(super) fn group_of(cx: &Context) -> Option<&str> {
    args::optional_text(cx, "group")
}

/// Returns the Ready node of a group that has the oldest version.
pub(super) async fn old_node(cx: &Context, group: &str) -> Result<Option<Node>> {
    let now = inventory::cluster(&api::client(&cx.ports)?).await?;
    let ready = now.nodes.into_values().filter(|node| node.group() == group && node.ready);
    Ok(ready.min_by_key(|node| node.kubelet.clone()))
}

/// Removes the image of the test pod from the facts of an old node, because a new one need not have it.
pub(super) fn forget_image(old: &mut NodeTestFacts) {
    old.remove(TEST_POD);
}

/// Gives the facts of an old node the amounts of a new one. A group can have machines of several sizes, but all must offer GPUs
/// and the devices of each driver.
pub(super) fn resize(old: &mut NodeTestFacts, new: &NodeTestFacts) {
    for group in [RESOURCE, DEVICE] {
        let (Some(old), Some(new)) = (old.get_mut(group), new.get(group)) else { continue };
        old.retain(|name, _| group == DEVICE || is_gpu(name));
        old.extend(new.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::super::compare::compare;
    use super::super::facts;
    use super::super::observation::NodeObservation;
    use super::*;

    fn losses(old: &str, new: &str) -> Vec<String> {
        let mut old = facts::read(old);
        let observation = NodeObservation { facts: facts::read(new), ..NodeObservation::default() };
        resize(&mut old, &observation.facts);
        compare(&old, &observation, &Default::default(), &Default::default())
            .regressions
            .into_iter()
            .map(|regression| regression.text)
            .collect()
    }

    #[test]
    fn a_new_node_may_be_smaller_but_must_offer_gpus() {
        let old = "resource cpu 16\nresource nvidia.com/gpu 4\nresource vpc.example/address 9";
        assert_eq!(losses(old, "resource cpu 4\nresource nvidia.com/gpu 1"), [""; 0]);
        assert_eq!(losses(old, "resource cpu 16"), ["allocatable nvidia.com/gpu changed from 4 to 0"]);
    }
}
