//! Verifies that undoing one add-on has repaired the cluster.

use std::time::Duration;

use dsl::value::Value;
use engine::plan::StepId;
use engine::problem::{Failure, Reason, root_cause::LastingProblem};
use engine::scheduler::Input;

use super::{ActionJob, Executor, OperationCalls, guarded};
use crate::node_tests::CheckpointMoment;

const POLL_INTERVAL: Duration = Duration::from_secs(3);

impl Executor {
    /// Waits until an undo has rolled out, and then compares the cluster with its baseline.
    pub(super) async fn await_repair(
        &self,
        step: StepId,
        attempt: u32,
        calls: OperationCalls,
        before: &Value,
    ) -> Result<(), Failure> {
        let ActionJob { action, cx } = self.step(step, attempt, calls?)?;
        let before = self.session.secrets.restore_state(before.clone())?;
        let mut lasting_problem = LastingProblem::default();
        while let Some(reason) = guarded(action.poll_undo(&cx, &before)).await? {
            lasting_problem.note(&reason, cx.ports.clock.now())?;
            self.send(Input::Waiting(step, attempt, reason));
            cx.ports.clock.sleep(POLL_INTERVAL).await;
        }
        self.send(Input::Waiting(step, attempt, Reason::default()));

        // The run pauses anyway, and the checkpoint's own hint must stay.
        let compared = self.pass_checkpoint(step, CheckpointMoment::Undone, &cx).await;
        compared.map_err(|failure| Failure { pauses: false, ..failure })
    }
}
