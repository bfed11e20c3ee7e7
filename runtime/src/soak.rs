//! The interface of the part that tests the canaries during their soak. The standard library implements it.

use async_trait::async_trait;
use engine::plan::Plan;
use engine::problem::Failure;
use engine::soak::{SoakReport, SoakTask};

use crate::action::Context;
use crate::session::Session;
use crate::workloads::OnWait;

/// Works through the soaks of a run.
#[async_trait]
pub trait SoakRunner: Send + Sync {
    /// Performs a part of a soak. It has its own time limits, and the driver drops it when the run stops.
    async fn perform(
        &self,
        cx: &Context,
        plan: &Plan,
        task: &SoakTask,
        waiting: OnWait<'_>,
    ) -> Result<SoakReport, Failure>;

    /// Removes the taints that an interrupted part has left.
    async fn stop_steering(&self, session: &Session) -> Result<(), Failure>;
}

/// The warning for a run that could not remove these taints.
pub const LEFT_TAINTS: &str = "nodes may still have the taint kup.dev/old, which steered pods to the canary; \
                               `kup run std/release` removes it";
