//! Keeps the pod cache current, with one list and one watch. Without the permission to watch, kup lists the pods again and again.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#efficient-detection-of-changes>

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use engine::downtime_totals::{Reading, WORKLOADS};
use engine::problem::Failure;
use futures::AsyncBufReadExt;
use kube::api::{ListParams, WatchParams};
use kube::core::{ListMeta, Request};
use serde::Deserialize;

use super::health::history::Recorder;
use super::measured_downtime::DowntimeMeter;
use super::watch::Watch;
use super::watch::state::CacheStatus;
use crate::api::{self, PodObject};
use crate::verb::Result;

const PATH: &str = "/api/v1/pods";

/// After how many seconds the server ends a watch. A connection that has died without a sign is then replaced soon, too.
const WATCH_SECONDS: u32 = 55;

/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(1);

/// Without a watch, the pause between two lists is this long for each pod, so that a large cluster gets few lists.
const PAUSE_PER_POD: Duration = Duration::from_millis(2);

const NO_WATCH: &str = "kup is not allowed to watch pods, so it polls them and may miss short outages; `kup rbac` prints the required permissions";

const NO_LIST: &str = "kup is not allowed to list pods cluster-wide, so it does not wait for workloads; `kup rbac` prints the required permissions";

#[derive(Deserialize)]
struct Page<'a> {
    metadata: ListMeta,
    #[serde(borrow)]
    items: Option<Vec<PodObject<'a>>>,
}

#[derive(Deserialize)]
struct PodEvent<'a> {
    #[serde(borrow, rename = "type")]
    kind: Cow<'a, str>,
    #[serde(borrow)]
    object: PodObject<'a>,
}

/// Why a watch has ended.
enum End {
    /// Another watch can continue with the last version.
    Continue,
    /// The server cannot continue with this version.
    List,
    Forbidden,
    Failed(Failure),
}

/// Feeds the pod cache, the history and the downtime measurement.
pub(crate) struct Informer {
    pub(crate) watch: Arc<Watch>,
    pub(crate) history: Arc<Recorder>,
    pub(crate) downtime: DowntimeMeter,
    /// Whether the run had made changes before this process began.
    pub(crate) is_resumed: bool,
}

impl Informer {
    /// Keeps the pods up to date, unless kup may not list them.
    pub(crate) async fn run(&self) {
        let watch = &self.watch;
        let mut has_missed_changes = self.is_resumed;
        let needs_pods = watch.may_drain() || (watch.measures && watch.awaits_workloads());
        if !needs_pods {
            // The run can still find unplanned work.
            self.await_first_wait().await;
            has_missed_changes = watch.state().notes.changes.has_begun;
        }

        let mut version = None;
        let mut may_watch = true;
        loop {
            self.watch.await_work().await;
            let began = self.watch.now();
            let mut pause = RETRY;

            // Without the version of a list, no watch can begin.
            if version.is_none() {
                match self.list_pods(has_missed_changes).await {
                    Ok(Some(listed)) => {
                        version = Some(listed);
                        self.see(CacheStatus::Listed(began));
                    }
                    Ok(None) => return self.lose_right(NO_LIST, CacheStatus::Forbidden),
                    Err(failure) => self.see(CacheStatus::Broken(failure.reason())),
                }
            }

            // Follow the changes since that version. Without the right to watch, each pass makes a new list instead.
            if let Some(last) = &mut version {
                let end = if may_watch { self.watch_pods(last).await } else { End::Forbidden };
                match end {
                    End::Continue => pause = RETRY.saturating_sub(self.watch.now() - began),
                    End::Failed(failure) => self.see(CacheStatus::Broken(failure.reason())),
                    End::List | End::Forbidden => {
                        if may_watch && matches!(end, End::Forbidden) {
                            may_watch = false;
                            self.lose_right(NO_WATCH, CacheStatus::Listed(began));
                        }
                        // The next pass lists all pods again, after a pause that grows with their number.
                        self.see(CacheStatus::Listed(began));
                        version = None;
                        pause += PAUSE_PER_POD * self.watch.state().pods.len() as u32;
                    }
                }
            }

            self.watch.sleep(pause).await;
        }
    }

    fn lose_right(&self, warning: &str, status: CacheStatus) {
        self.watch.state().warn(warning.to_string());
        self.see(status);
    }

    /// Records how current the pod cache is.
    fn see(&self, status: CacheStatus) {
        let reading = |status: &CacheStatus| match status {
            CacheStatus::Unread => None,
            CacheStatus::Watching | CacheStatus::Listed(_) => Some(Reading::Ok),
            CacheStatus::Broken(_) | CacheStatus::Forbidden => Some(Reading::NotMeasured),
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

    /// Lists all pods. Returns the version of the list, or `None` if kup may not read it.
    async fn list_pods(&self, has_missed_changes: bool) -> Result<Option<String>> {
        const WHAT: &str = "list the pods";
        let mut params = ListParams::default().limit(api::PAGE);
        let mut listed = HashSet::new();

        loop {
            let Some(answer) = api::unless(&[403], WHAT, api::page(&self.watch.kube, PATH, &params)).await?
            else {
                return Ok(None);
            };
            let page: Page<'_> =
                serde_json::from_str(&answer).map_err(|error| api::unreadable(WHAT, error))?;

            for pod in page.items.iter().flatten() {
                let is_deleted = false;
                self.watch.state().pods.apply(pod, is_deleted, self.clocks());
                listed.insert(pod.metadata.uid.to_string());
            }

            let version = page.metadata.resource_version.clone().unwrap_or_default();
            if let Some(token) = api::next_page(page.metadata) {
                params = params.continue_token(&token);
                continue;
            }

            // The list is complete, so all other pods are gone.
            self.watch.state().pods.keep_only(&listed);
            if !self.watch.state().has_listed {
                self.note_first_list(has_missed_changes).await?;
            }
            self.downtime.pods_changed(&mut self.watch.state());
            return Ok(Some(version));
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
    async fn watch_pods(&self, version: &mut String) -> End {
        const WHAT: &str = "watch the pods";
        let request = Request::new(PATH).watch(&WatchParams::default().timeout(WATCH_SECONDS), version);
        let answer = api::raw(async {
            self.watch.kube.request_stream(request.map_err(kube::Error::BuildRequest)?).await
        });
        let mut stream = match answer.await {
            Some(Ok(stream)) => Box::pin(stream),
            Some(Err(kube::Error::Api(status))) if status.code == 403 => return End::Forbidden,
            // A proxy can refuse a watch, and still pass lists on.
            Some(Err(kube::Error::Api(status))) if status.code != 429 => return End::List,
            Some(Err(error)) => return End::Failed(api::failure(WHAT, &error)),
            None => return End::Failed(api::silent(WHAT)),
        };

        // Each line of the stream is one change.
        self.see(CacheStatus::Watching);
        let follow = async {
            let mut line = String::new();
            // The next watch finds out whether the API still answers.
            while stream.read_line(&mut line).await.is_ok() && line.ends_with('\n') {
                // An error has a Status, which is not a pod.
                let Ok(PodEvent { kind, object }) = serde_json::from_str(&line) else { return End::List };
                match &*kind {
                    "ADDED" | "MODIFIED" | "DELETED" => {
                        let mut state = self.watch.state();
                        state.pods.apply(&object, kind == "DELETED", self.clocks());
                        self.downtime.pods_changed(&mut state);
                    }
                    "BOOKMARK" => {}
                    _ => return End::List,
                }
                (*object.metadata.resource_version).clone_into(version);
                line.clear();
            }
            End::Continue
        };

        // The server ends the watch before this limit, unless the connection has died.
        let limit = Duration::from_secs(u64::from(WATCH_SECONDS) + 5);
        tokio::time::timeout(limit, follow).await.unwrap_or(End::Continue)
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
