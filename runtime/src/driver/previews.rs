//! Asks the steps of a plan what they would change in files and objects.

use std::sync::Arc;

use dsl::program::VerbKind;
use futures::StreamExt;
use tokio::sync::mpsc;

use super::executor::{Executor, no_answer};
use super::within;
use crate::action::Actions;
use crate::preview::Preview;
use crate::session::Session;
use engine::plan::{Plan, StepId};
use engine::problem::Failure;

/// The number of steps that answer at the same time. They may all be on one node, and sshd allows ten sessions.
const AT_ONCE: usize = 8;

/// Passes on the previews of the steps that have work, in their order and with masked secrets. This cannot change anything.
pub async fn previews(
    plan: &Arc<Plan>,
    actions: &Actions,
    session: &Session,
    receive: &mut dyn FnMut(StepId, Result<Preview, Failure>),
) {
    let results = mpsc::unbounded_channel().0;
    let executor = &Executor::new(plan.clone(), actions.clone(), session.for_probes(), results);
    let with_work = plan.ids().filter(|id| plan.step(*id).work.is_wanted());
    let asked = futures::stream::iter(with_work).map(|id| async move { (id, ask(executor, id).await) });
    let mut answers = asked.buffered(AT_ONCE);

    let secrets = &session.secrets;
    while let Some((id, answer)) = answers.next().await {
        match answer {
            Ok(previews) => {
                for mut preview in previews {
                    preview.old = preview.old.map(|text| secrets.mask_data(text));
                    preview.new = preview.new.map(|text| secrets.mask_data(text));
                    receive(id, Ok(preview));
                }
            }
            Err(failure) => receive(id, Err(secrets.mask_failure(failure))),
        }
    }
}

async fn ask(executor: &Executor, id: StepId) -> Result<Vec<Preview>, Failure> {
    let step = executor.plan.step(id);
    if !matches!(step.kind, VerbKind::File | VerbKind::Object) {
        return Ok(Vec::new());
    }
    if !step.later.is_empty() {
        return Err(Failure::last("it uses the result of an earlier step"));
    }

    let job = executor.before_run(id)?;
    let answer = within(&*executor.session.ports.clock, step.timeout, job.preview()).await;
    answer.unwrap_or_else(|| Err(no_answer(step.timeout)))
}
