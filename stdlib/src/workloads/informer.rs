//! Keeps the pods and the nodes current, each with one list and one watch. Without the permission to watch, kup lists them again
//! and again.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#efficient-detection-of-changes>
//!
//! All drains share it, which keeps API traffic low. It is hand-written, because it stores trimmed pods, falls back to polling,
//! and tracks the age of its data.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use engine::downtime_totals::{MeasuredState, WORKLOADS};
use engine::problem::Failure;
use futures::AsyncBufReadExt;
use k8s_openapi::api::core::v1::Node;
use kube::api::{ListParams, WatchParams};
use kube::core::{ListMeta, Request};
use serde::Deserialize;

use super::health::history::HistoryRecorder;
use super::measured_downtime::DowntimeMeter;
use super::watch::WorkloadWatch;
use super::watch::state::CacheStatus;
use crate::api::{self, PodObject};
use crate::verb::Result;

/// After how many seconds the server ends a watch. A connection that has died without a sign is then replaced soon, too.
const WATCH_SECONDS: u32 = 55;

/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(1);

/// Without a watch, the pause between two lists is this long for each pod, so that a large cluster gets few lists.
const PAUSE_PER_POD: Duration = Duration::from_millis(2);

/// The same for each node. Its object is larger.
const PAUSE_PER_NODE: Duration = Duration::from_millis(20);

const NO_WATCH: &str = "kup is not allowed to watch pods, so it polls them and may miss short outages; `kup rbac` prints the required permissions";

const NO_LIST: &str = "kup is not allowed to list pods cluster-wide, so it does not wait for workloads; `kup rbac` prints the required permissions";

/// What an informer follows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum WatchedKind {
    Pods,
    Nodes,
}

impl WatchedKind {
    fn name(self) -> &'static str {
        match self {
            WatchedKind::Pods => "pods",
            WatchedKind::Nodes => "nodes",
        }
    }

    fn path(self) -> String {
        format!("/api/v1/{}", self.name())
    }
}

#[derive(Deserialize)]
struct Page<T> {
    metadata: ListMeta,
    items: Option<Vec<T>>,
}

#[derive(Deserialize)]
struct Change<T> {
    #[serde(rename = "type")]
    kind: ChangeKind,
    object: T,
}

/// An `ERROR` is none of them.
#[derive(Deserialize, PartialEq, Eq)]
#[serde(rename_all = "UPPERCASE")]
enum ChangeKind {
    Added,
    Modified,
    Deleted,
    Bookmark,
}

/// Why a watch has ended.
enum WatchEnd {
    /// Another watch can continue with the last version.
    Continue,
    /// The server cannot continue with this version.
    List,
    Forbidden,
    Failed(Failure),
}

/// Feeds the pod cache, the history and the downtime measurement.
pub(crate) struct Informer {
    pub(crate) watch: Arc<WorkloadWatch>,
    pub(crate) history: Arc<HistoryRecorder>,
    pub(crate) downtime: DowntimeMeter,
    /// Whether the run had made changes before this process began.
    pub(crate) is_resumed: bool,
}

impl Informer {
    /// Keeps the pods up to date, and the nodes if the run can drain one.
    pub(crate) async fn run(&self) {
        let watch = &self.watch;
        let mut has_missed_changes = self.is_resumed;
        let needs_pods = watch.may_drain() || (watch.measures && watch.awaits_workloads());
        if !needs_pods {
            // The run can still find unplanned work.
            self.await_first_wait().await;
            has_missed_changes = watch.state().notes.changes.has_begun;
        }

        let nodes = async {
            if !watch.drains.is_empty() {
                self.follow(WatchedKind::Nodes, has_missed_changes).await;
            }
        };
        futures::join!(self.follow(WatchedKind::Pods, has_missed_changes), nodes);
    }

    /// Lists and watches the objects of a kind, unless kup may not list them.
    async fn follow(&self, kind: WatchedKind, has_missed_changes: bool) {
        let mut version = None;
        let mut may_watch = true;
        loop {
            self.watch.await_work().await;
            let began = self.watch.now();
            let mut pause = RETRY;

            // Without the version of a list, no watch can begin.
            if version.is_none() {
                match self.list(kind, has_missed_changes).await {
                    Ok(Some(listed)) => {
                        version = Some(listed);
                        self.see(kind, CacheStatus::Listed(began));
                    }
                    Ok(None) => return self.lose_right(kind, NO_LIST, CacheStatus::Forbidden),
                    Err(failure) => self.see(kind, CacheStatus::Broken(failure.reason())),
                }
            }

            // Follow the changes since that version. Without the right to watch, each pass makes a new list instead.
            if let Some(last) = &mut version {
                let end = if may_watch { self.watch_changes(kind, last).await } else { WatchEnd::Forbidden };
                match end {
                    WatchEnd::Continue => pause = RETRY.saturating_sub(self.watch.now() - began),
                    WatchEnd::Failed(failure) => self.see(kind, CacheStatus::Broken(failure.reason())),
                    WatchEnd::List | WatchEnd::Forbidden => {
                        if may_watch && matches!(end, WatchEnd::Forbidden) {
                            may_watch = false;
                            self.lose_right(kind, NO_WATCH, CacheStatus::Listed(began));
                        }
                        // The next pass lists all objects again, after a pause that grows with their number.
                        self.see(kind, CacheStatus::Listed(began));
                        version = None;
                        pause += match kind {
                            WatchedKind::Pods => PAUSE_PER_POD * self.watch.state().pods.len() as u32,
                            WatchedKind::Nodes => {
                                PAUSE_PER_NODE * self.watch.state().model.nodes.len() as u32
                            }
                        };
                    }
                }
            }

            self.watch.sleep(pause).await;
        }
    }

    fn lose_right(&self, kind: WatchedKind, warning: &str, status: CacheStatus) {
        // Nodes change rarely, so polling them hides nothing.
        if kind == WatchedKind::Pods {
            self.watch.state().warn(warning.to_string());
        }
        self.see(kind, status);
    }

    /// Records how current the objects of a kind are.
    fn see(&self, kind: WatchedKind, status: CacheStatus) {
        if kind == WatchedKind::Nodes {
            self.watch.state().node_status = status;
            return;
        }

        let reading = |status: &CacheStatus| match status {
            CacheStatus::Unread => None,
            CacheStatus::Watching | CacheStatus::Listed(_) => Some(MeasuredState::Ok),
            CacheStatus::Broken(_) | CacheStatus::Forbidden => Some(MeasuredState::NotMeasured),
        };

        if matches!(status, CacheStatus::Broken(_)) {
            self.history.note_outage();
        }
        let new = reading(&status);
        let old = reading(&std::mem::replace(&mut self.watch.state().status, status));
        if new != old
            && let Some(reading) = new
        {
            self.downtime.record_reading(WORKLOADS, reading, Duration::ZERO);
        }
    }

    /// Lists all objects of a kind. Returns the version of the list, or `None` if kup may not read it.
    async fn list(&self, kind: WatchedKind, has_missed_changes: bool) -> Result<Option<String>> {
        let (what, path) = (format!("list the {}", kind.name()), kind.path());
        let mut params = ListParams::default().limit(api::PAGE);
        let mut listed = HashSet::new();

        let version = loop {
            let Some(answer) =
                api::unless(&[403], &what, api::page(&self.watch.kube, &path, &params)).await?
            else {
                return Ok(None);
            };
            let page =
                self.apply_page(kind, &answer, &mut listed).map_err(|error| api::unreadable(&what, error))?;
            let version = page.resource_version.clone().unwrap_or_default();
            match api::next_page(page) {
                Some(token) => params = params.continue_token(&token),
                None => break version,
            }
        };

        // The list is complete, so all other objects are gone.
        if kind == WatchedKind::Nodes {
            self.watch.state().model.retain_nodes(|name| listed.contains(name));
            return Ok(Some(version));
        }
        self.watch.state().pods.keep_only(&listed);
        self.watch.state().model.retain_pods(|uid| listed.contains(uid), self.watch.now());
        if !self.watch.state().has_listed {
            self.note_first_list(has_missed_changes).await?;
        }
        self.downtime.pods_changed(&mut self.watch.state());
        Ok(Some(version))
    }

    /// Applies a page of a list. Adds the UIDs of its pods, or the names of its nodes, to `listed`.
    fn apply_page(
        &self,
        kind: WatchedKind,
        text: &str,
        listed: &mut HashSet<String>,
    ) -> serde_json::Result<ListMeta> {
        match kind {
            WatchedKind::Pods => {
                let page: Page<PodObject<'_>> = serde_json::from_str(text)?;
                for pod in page.items.iter().flatten() {
                    let is_deleted = false;
                    self.watch.state().apply(pod, is_deleted, self.clocks());
                    listed.insert(pod.metadata.uid.to_string());
                }
                Ok(page.metadata)
            }
            WatchedKind::Nodes => {
                let page: Page<Node> = serde_json::from_str(text)?;
                for node in page.items.into_iter().flatten() {
                    listed.insert(api::name(&node.metadata).to_string());
                    self.watch.state().model.set_node(node, self.watch.now());
                }
                Ok(page.metadata)
            }
        }
    }

    /// Applies a line of a watch, and returns its version.
    fn apply_change(&self, kind: WatchedKind, line: &str) -> serde_json::Result<String> {
        match kind {
            WatchedKind::Pods => {
                let Change::<PodObject<'_>> { kind, object } = serde_json::from_str(line)?;
                if kind != ChangeKind::Bookmark {
                    let mut state = self.watch.state();
                    state.apply(&object, kind == ChangeKind::Deleted, self.clocks());
                    self.downtime.pods_changed(&mut state);
                }
                Ok(object.metadata.resource_version.into_owned())
            }
            WatchedKind::Nodes => {
                let Change::<Node> { kind, object } = serde_json::from_str(line)?;
                let version = object.metadata.resource_version.clone().unwrap_or_default();
                let model = &mut self.watch.state().model;
                match kind {
                    ChangeKind::Added | ChangeKind::Modified => model.set_node(object, self.watch.now()),
                    ChangeKind::Deleted => model.retain_nodes(|name| name != api::name(&object.metadata)),
                    ChangeKind::Bookmark => {}
                }
                Ok(version)
            }
        }
    }

    /// Takes the numbers at the start, and what has happened before.
    async fn note_first_list(&self, has_missed_changes: bool) -> Result<()> {
        if has_missed_changes {
            self.history.catch_up().await;
        } else {
            let unresolved = self.history.read_unresolved().await?;
            self.history.note_flapping(&mut self.watch.state(), &unresolved);
        }

        let mut state = self.watch.state();
        state.has_listed = true;
        state.pods.incidents.clear();
        for workload in state.pods.workloads.values_mut() {
            workload.ready_at_start = workload.ready;
        }
        Ok(())
    }

    /// Applies the changes after a version, and updates it.
    async fn watch_changes(&self, kind: WatchedKind, version: &mut String) -> WatchEnd {
        let what = &format!("watch the {}", kind.name());
        let request =
            Request::new(kind.path()).watch(&WatchParams::default().timeout(WATCH_SECONDS), version);
        let answer = api::raw(async {
            self.watch.kube.request_stream(request.map_err(kube::Error::BuildRequest)?).await
        });
        let mut stream = match answer.await {
            Some(Ok(stream)) => Box::pin(stream),
            Some(Err(kube::Error::Api(status))) if status.code == 403 => return WatchEnd::Forbidden,
            // A proxy can refuse a watch, and still pass lists on.
            Some(Err(kube::Error::Api(status))) if status.code != 429 => return WatchEnd::List,
            Some(Err(error)) => return WatchEnd::Failed(api::failure(what, &error)),
            None => return WatchEnd::Failed(api::silent(what)),
        };

        // Each line of the stream is one change.
        self.see(kind, CacheStatus::Watching);
        let follow = async {
            let mut line = String::new();
            // The next watch finds out whether the API still answers.
            while stream.read_line(&mut line).await.is_ok() && line.ends_with('\n') {
                let Ok(last) = self.apply_change(kind, &line) else { return WatchEnd::List };
                *version = last;
                line.clear();
            }
            WatchEnd::Continue
        };

        // The server ends the watch before this limit, unless the connection has died.
        let limit = Duration::from_secs(u64::from(WATCH_SECONDS) + 5);
        tokio::time::timeout(limit, follow).await.unwrap_or(WatchEnd::Continue)
    }

    fn clocks(&self) -> (Duration, Duration) {
        (self.watch.now(), self.watch.wall())
    }

    /// Returns when a step first asks about the pods.
    async fn await_first_wait(&self) {
        if self.watch.drains.is_empty() && !self.watch.awaits_workloads() {
            return std::future::pending().await;
        }
        while self.watch.state().waits.is_empty() {
            self.watch.sleep(RETRY).await;
            self.watch.await_work().await;
        }
    }
}
