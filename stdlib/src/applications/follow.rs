//! Follows all pods of the cluster with one list and one watch. Without a watch, kup lists them again and again.
//! <https://kubernetes.io/docs/reference/using-api/api-concepts/#efficient-detection-of-changes>

use std::borrow::Cow;
use std::collections::HashSet;

use engine::harm::{Reading, WORKLOADS};
use futures::AsyncBufReadExt;
use kube::api::{ListParams, WatchParams};
use kube::core::{ListMeta, Request};

use super::{Watch, baseline};
use crate::api::PodObject;
use crate::verb::*;

const PATH: &str = "/api/v1/pods";

/// After how many seconds the server ends a watch. A connection that has died without a sign is then replaced soon, too.
const WATCH_SECONDS: u32 = 55;

/// The pause after a failure.
const RETRY: Duration = Duration::from_secs(1);

/// How long the choice of a lane waits for the first list of the pods, and how often it looks.
const FIRST_LIST_WAIT: Duration = Duration::from_secs(5);
const FIRST_LIST_POLL: Duration = Duration::from_millis(50);

/// Without a watch, the pause between two lists is this long for each pod, so that a large cluster gets few lists.
const PAUSE_PER_POD: Duration = Duration::from_millis(2);

const NO_WATCH: &str = "kup is not allowed to watch pods, so it polls them and may miss short outages; `kup rbac` prints the required permissions";

const NO_LIST: &str = "kup is not allowed to list pods cluster-wide, so it does not wait for workloads; `kup rbac` prints the required permissions";

/// How well kup sees the pods.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) enum Sight {
    /// It has not listed them yet.
    #[default]
    Unread,
    /// A watch reports each change.
    Watching,
    /// It knows them as they were at this time, or later.
    Listed(Duration),
    /// The API does not answer.
    Broken(Reason),
    /// kup lacks the right to list them.
    Forbidden,
}

#[derive(Deserialize)]
struct Page<'a> {
    metadata: ListMeta,
    #[serde(borrow)]
    items: Option<Vec<PodObject<'a>>>,
}

#[derive(Deserialize)]
struct Change<'a> {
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

impl Sight {
    /// Returns why the pods are not known as they are at a time, or later.
    pub(super) fn problem(&self, since: Duration) -> Problem {
        match self {
            Sight::Watching | Sight::Forbidden => None,
            Sight::Listed(at) if *at >= since => None,
            Sight::Unread | Sight::Listed(_) => Some(Reason::default()),
            Sight::Broken(why) => Some(why.clone()),
        }
    }
}

impl Watch {
    /// Returns when a step first asks about the pods.
    pub(super) async fn await_first_look(&self) {
        if self.drains.is_empty() && !baseline::is_awaited_in(&self.plan) {
            return std::future::pending().await;
        }
        while self.state().waits.is_empty() {
            self.session.ports.clock.sleep(RETRY).await;
            self.await_work().await;
        }
    }

    /// Gives the first list of the pods a moment, if it is under way.
    pub(super) async fn await_first_list(&self) {
        let limit = self.now() + FIRST_LIST_WAIT;
        while self.state().sight == Sight::Unread && self.may_drain() && self.now() < limit {
            self.session.ports.clock.sleep(FIRST_LIST_POLL).await;
        }
    }

    /// Returns whether the plan expects work for a drain.
    pub(super) fn may_drain(&self) -> bool {
        self.drains.keys().any(|step| self.plan.step(*step).changes())
    }

    /// Keeps the pods up to date, unless kup may not list them.
    pub(super) async fn follow_pods(&self) {
        let mut version = None;
        let mut may_watch = true;
        loop {
            self.await_work().await;
            let began = self.now();
            let mut pause = RETRY;

            // Without the version of a list, no watch can begin.
            if version.is_none() {
                match self.list_pods().await {
                    Ok(Some(listed)) => {
                        version = Some(listed);
                        self.see(Sight::Listed(began));
                    }
                    Ok(None) => return self.lose_right(NO_LIST, Sight::Forbidden),
                    Err(failure) => self.see(Sight::Broken(failure.reason())),
                }
            }

            // Follow the changes since that version. Without the right to watch, each round makes a new list instead.
            if let Some(last) = &mut version {
                let end = if may_watch { self.watch_pods(last).await } else { End::Forbidden };
                match end {
                    End::Continue => pause = RETRY.saturating_sub(self.now() - began),
                    End::Failed(failure) => self.see(Sight::Broken(failure.reason())),
                    End::List | End::Forbidden => {
                        if may_watch && matches!(end, End::Forbidden) {
                            may_watch = false;
                            self.lose_right(NO_WATCH, Sight::Listed(began));
                        }
                        // The next round lists all pods again, after a pause that grows with their number.
                        self.see(Sight::Listed(began));
                        version = None;
                        pause += PAUSE_PER_POD * self.state().pods.len() as u32;
                    }
                }
            }

            self.session.ports.clock.sleep(pause).await;
        }
    }

    fn lose_right(&self, warning: &str, sight: Sight) {
        self.state().warn(warning.to_string());
        self.see(sight);
    }

    /// Records how well kup sees the pods.
    fn see(&self, sight: Sight) {
        let reading = |sight: &Sight| match sight {
            Sight::Unread => None,
            Sight::Watching | Sight::Listed(_) => Some(Reading::Ok),
            Sight::Broken(_) | Sight::Forbidden => Some(Reading::NotMeasured),
        };

        if matches!(sight, Sight::Broken(_)) {
            self.state().outage.extend(self.now());
        }
        let new = reading(&sight);
        let old = reading(&std::mem::replace(&mut self.state().sight, sight));
        if new != old
            && let Some(reading) = new
        {
            self.record_reading(WORKLOADS, reading, Duration::ZERO);
        }
    }

    /// Lists all pods. Returns the version of the list, or `None` if kup may not read it.
    async fn list_pods(&self) -> Result<Option<String>> {
        const WHAT: &str = "list the pods";
        let mut params = ListParams::default().limit(api::PAGE);
        let mut listed = HashSet::new();

        loop {
            let Some(answer) = api::unless(&[403], WHAT, api::page(&self.kube, PATH, &params)).await? else {
                return Ok(None);
            };
            let page: Page<'_> =
                serde_json::from_str(&answer).map_err(|error| api::unreadable(WHAT, error))?;

            for pod in page.items.iter().flatten() {
                let is_deleted = false;
                self.state().pods.apply(pod, is_deleted, self.clocks());
                listed.insert(pod.metadata.uid.to_string());
            }

            let version = page.metadata.resource_version.clone().unwrap_or_default();
            if let Some(token) = api::next_page(page.metadata) {
                params = params.continue_token(&token);
                continue;
            }

            // The list is complete, so all other pods are gone.
            self.state().pods.keep_only(&listed);
            if !self.state().has_listed {
                self.note_first_list().await?;
            }
            self.pods_changed(&mut self.state());
            return Ok(Some(version));
        }
    }

    /// Takes the numbers at the start, and what has happened before.
    async fn note_first_list(&self) -> Result<()> {
        if self.state().has_missed_changes {
            self.catch_up(&mut self.state());
        } else {
            let unresolved = self.read_unresolved().await?;
            self.note_flapping(&mut self.state(), &unresolved);
        }

        let mut state = self.state();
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
        let answer =
            api::raw(async { self.kube.request_stream(request.map_err(kube::Error::BuildRequest)?).await });
        let mut stream = match answer.await {
            Some(Ok(stream)) => Box::pin(stream),
            Some(Err(kube::Error::Api(status))) if status.code == 403 => return End::Forbidden,
            // A proxy can refuse a watch, and still pass lists on.
            Some(Err(kube::Error::Api(status))) if status.code != 429 => return End::List,
            Some(Err(error)) => return End::Failed(api::failure(WHAT, &error)),
            None => return End::Failed(api::silent(WHAT)),
        };

        // Each line of the stream is one change.
        self.see(Sight::Watching);
        let follow = async {
            let mut line = String::new();
            // The next watch finds out whether the API still answers.
            while stream.read_line(&mut line).await.is_ok() && line.ends_with('\n') {
                // An error has a Status, which is not a pod.
                let Ok(Change { kind, object }) = serde_json::from_str(&line) else { return End::List };
                match &*kind {
                    "ADDED" | "MODIFIED" | "DELETED" => {
                        let mut state = self.state();
                        state.pods.apply(&object, kind == "DELETED", self.clocks());
                        self.pods_changed(&mut state);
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
        (self.now(), self.session.ports.clock.wall())
    }
}
