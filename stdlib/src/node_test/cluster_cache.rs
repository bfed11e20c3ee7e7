//! What the node tests need to know about the whole cluster. They share each answer for a while, so the cost does not grow with
//! the number of nodes times the number of objects.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use runtime::action::Context;
use tokio::sync::Mutex;

use super::host_paths::HostPaths;
use super::ports::{self, NodePort};
use super::survey::{self, FailureSurvey};
use super::{NodeTester, in_api};
use crate::api;
use crate::verb::Result;

/// This is less than the time that a failing test waits, so a Service that has changed cannot fail a node.
const SHORT: Duration = Duration::from_secs(60);
const LONG: Duration = Duration::from_secs(5 * 60);

/// An answer with its time.
type CachedAnswer<T> = Mutex<Option<(Duration, Arc<T>)>>;

/// The last answers of a run.
#[derive(Default)]
pub(super) struct RecentAnswers {
    node_ports: CachedAnswer<Option<Vec<NodePort>>>,
    host_paths: CachedAnswer<HostPaths>,
    pod_networks: CachedAnswer<BTreeSet<String>>,
    survey: CachedAnswer<FailureSurvey>,
}

pub(super) async fn node_ports(cx: &Context) -> Result<Arc<Option<Vec<NodePort>>>> {
    let kube = api::client(&cx.ports)?;
    shared(cx, |recent| &recent.node_ports, SHORT, Box::pin(ports::exposed(&kube))).await
}

pub(super) async fn host_paths(cx: &Context) -> Result<Arc<HostPaths>> {
    let kube = api::client(&cx.ports)?;
    shared(cx, |recent| &recent.host_paths, LONG, Box::pin(HostPaths::read(&kube))).await
}

pub(super) async fn pod_networks(cx: &Context) -> Result<Arc<BTreeSet<String>>> {
    let kube = api::client(&cx.ports)?;
    shared(cx, |recent| &recent.pod_networks, LONG, Box::pin(in_api::pod_networks(&kube))).await
}

pub(super) async fn survey(cx: &Context) -> Result<Arc<FailureSurvey>> {
    shared(cx, |recent| &recent.survey, SHORT, Box::pin(async { Ok(survey::of_all_nodes(cx).await) })).await
}

/// Returns the last answer if it is younger than `age`, and otherwise reads a new one. A failure is never kept.
async fn shared<T>(
    cx: &Context,
    place: fn(&RecentAnswers) -> &CachedAnswer<T>,
    age: Duration,
    read: BoxFuture<'_, Result<T>>,
) -> Result<Arc<T>> {
    let Some(tester) = NodeTester::of(cx) else { return read.await.map(Arc::new) };
    let mut kept = place(&tester.recent).lock().await;
    if let Some((time, answer)) = &*kept
        && cx.ports.clock.now() < *time + age
    {
        return Ok(answer.clone());
    }

    let answer = Arc::new(read.await?);
    *kept = Some((cx.ports.clock.now(), answer.clone()));
    Ok(answer)
}
