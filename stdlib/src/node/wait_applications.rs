//! `wait applications`: waits until all that worked before the drain of a node works again.

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::Inventory;
use runtime::action::{Action, Arguments, Check, Context, Progress};

use crate::args;
use crate::verb::{Result, needs, pending};
use crate::workloads::recovery::{self, moved};
use crate::workloads::wait::next_wait;
use crate::workloads::{SharedDrainState, WorkloadWatch};

pub(crate) struct WaitApplications;

#[async_trait]
impl Action for WaitApplications {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, _: &Context) -> Result<Check> {
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        if let Some(watch) = WorkloadWatch::of(cx) {
            watch.begin_wait(args::node_of(cx)?);
        }
        self.poll(cx, &Value::None).await
    }

    async fn poll(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let node = args::node_of(cx)?;
        let Some(SharedDrainState { watch, gates, .. }) = SharedDrainState::of(cx) else {
            return Ok(Progress::Noted("no pods were evicted".into()));
        };
        let check = recovery::check_recovery(watch, gates, node).await;
        let Some((reason, again)) = next_wait(watch, node, check).await? else {
            return Ok(Progress::Noted(moved::recovery_summary(watch, node)));
        };
        Ok(pending(&Value::None, reason, again))
    }
}
