//! Repeats the node test of a canary after its soak, because an agent can fail minutes after a boot.

use std::sync::Arc;

use engine::plan::Step;
use runtime::action::{Context, Progress};
use runtime::failed_read::retried;
use runtime::step_warnings::warn_in_step;
use runtime::workloads::OnWait;

use super::NodeTester;
use super::step::poll_node;
use super::verdict::PollHistory;
use crate::verb::Result;
use crate::{api, handle};

/// Compares a node once more with the baseline of a test that it has passed. Returns false if there is nothing to compare.
pub(crate) async fn test_again(cx: &Context, test: &Step, waiting: OnWait<'_>) -> Result<bool> {
    let Some(node) = test.tested_node().and_then(|name| cx.inventory.nodes.get(name)) else {
        return Ok(false);
    };
    let has_baseline =
        NodeTester::of(cx).is_some_and(|tester| tester.notes().for_soak.contains_key(&node.name));
    if !has_baseline || test.is_turned_off() || node.outside_cluster {
        return Ok(false);
    }

    // Autoscalers remove empty nodes.
    let kube = api::client(&cx.ports)?;
    if retried(&cx.ports, || api::find_live_node(&kube, &node.name)).await?.is_none() {
        warn_in_step(format!("the canary {} left the cluster during the soak", node.name));
        return Ok(false);
    }

    let cx = Context {
        key: test.key.clone(),
        node: Some(Arc::new(node.clone())),
        args: test.args.clone(),
        ..cx.clone()
    };
    let mut history = handle::write(&PollHistory { follows_soak: true, ..PollHistory::default() });
    loop {
        let progress = retried(&cx.ports, || Box::pin(poll_node(&cx, node, &history))).await?;
        let Progress::Pending { handle, reason, again } = progress else { return Ok(true) };
        history = handle;
        waiting(reason);
        cx.ports.clock.sleep(again).await;
    }
}
