//! Ends `download packages` by letting the new kubelet and the new kubeadm judge the node. Both only read, so every attempt
//! asks again, also if the packages are there already.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::{Failure, Note};
use runtime::action::{Action, Check, Context, Progress};
use runtime::download::Download;

use super::{ask_kubelet, ask_preflight};
use crate::verb::Result;

/// A download that ends with the questions.
pub(crate) struct ThenAskBinaries<A>(pub(crate) A);

#[async_trait]
impl<A: Action> Action for ThenAskBinaries<A> {
    async fn check(&self, cx: &Context) -> Result<Check> {
        match self.0.check(cx).await? {
            Check::Done(note) => Ok(Check::Done(note.with_warnings(ask(cx).await?))),
            needs @ Check::Needs { .. } => Ok(needs),
        }
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress> {
        ask_if_done(cx, self.0.start(cx, before).await?).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        ask_if_done(cx, self.0.poll(cx, handle).await?).await
    }

    async fn clean(&self, cx: &Context) {
        self.0.clean(cx).await;
    }

    async fn downloads(&self, cx: &Context) -> Result<Vec<Download>> {
        self.0.downloads(cx).await
    }
}

async fn ask_if_done(cx: &Context, progress: Progress) -> Result<Progress> {
    let Progress::Done(_) = progress else { return Ok(progress) };
    let warnings = ask(cx).await?;
    Ok(if warnings.is_empty() {
        progress
    } else {
        Progress::Noted(Note::from("downloaded").with_warnings(warnings))
    })
}

/// Returns the warnings of both binaries. A failure has the findings of both, so that accepting one does not hide the other.
async fn ask(cx: &Context) -> Result<Vec<String>> {
    match (ask_kubelet::ask(cx).await, ask_preflight::ask(cx).await) {
        (Ok(first), Ok(second)) => Ok([first, second].concat()),
        (Err(failure), _) | (_, Err(failure)) if failure.findings.is_empty() => Err(failure),
        (Err(first), Err(second)) => {
            Err(Failure::of([first.findings, second.findings].concat()).with_output(second.output))
        }
        (Err(failure), Ok(_)) | (Ok(_), Err(failure)) => Err(failure),
    }
}
