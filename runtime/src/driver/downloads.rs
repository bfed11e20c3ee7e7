//! Asks the steps of a plan what they download.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use futures::StreamExt;
use tokio::sync::mpsc;

use super::executor::{Executor, no_answer};
use super::within;
use crate::action::Actions;
use crate::download::Download;
use crate::session::Session;
use engine::plan::{Plan, StepId};
use engine::problem::Failure;

/// The number of steps that answer at the same time.
const AT_ONCE: usize = 64;

/// Returns each download of a plan once, sorted. This cannot change anything. Fails if a step cannot answer.
pub async fn downloads(
    plan: &Arc<Plan>,
    actions: &Actions,
    session: &Session,
) -> Result<Vec<Download>, Failure> {
    let results = mpsc::unbounded_channel().0;
    let executor = Executor::new(plan.clone(), actions.clone(), session.for_probes(), results);
    let mut answers = futures::stream::iter(plan.ids()).map(|id| ask(&executor, id)).buffered(AT_ONCE);

    let mut all = BTreeSet::new();
    let mut files = HashSet::new();
    while let Some(answer) = answers.next().await {
        for download in answer? {
            // A later step finds the file on the node, and may not know the mirror of the first one.
            if let Download::File { source, .. } = &download
                && !files.insert(source.clone())
            {
                continue;
            }
            all.insert(download);
        }
    }
    Ok(all.into_iter().collect())
}

async fn ask(executor: &Executor, id: StepId) -> Result<Vec<Download>, Failure> {
    let timeout = executor.plan.step(id).timeout;
    let job = executor.before_run(id)?;
    let answer = within(&*executor.session.ports.clock, timeout, job.downloads()).await;
    answer.unwrap_or_else(|| Err(no_answer(timeout)))
}
