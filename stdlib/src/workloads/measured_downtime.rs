//! Measures the downtime of a run: sends a request to the API and to each URL once a second, and follows the number of ready
//! pods of each workload. Only the changes go into the journal.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use engine::downtime_totals::{API, KUP, MeasuredState, Measurement};
use engine::event::Event;
use engine::workload_history::UnrelatedCause;
use engine::workloads::WorkloadSettings;
use kube::client::Body;
use runtime::credentials::mask;
use runtime::login_state;
use runtime::port::{AskOnce, Command};
use runtime::session::Session;
use runtime::workloads::WatchObservation;

use super::health::attribution::unrelated;
use super::health::history::HistoryRecorder;
use super::watch::pod_cache::{DrainRole, WorkloadId};
use super::watch::reads::ReadMoment;
use super::watch::state::WatchState;
use super::watch::{WorkloadWatch, lock};
use crate::health::address;
use crate::host::Host;
use crate::verb::duration_value;

const INTERVAL: Duration = Duration::from_secs(1);

/// A request without an answer in this time has failed.
const TIMEOUT: Duration = Duration::from_secs(2);

/// After this time without a change, kup records any number of missing pods. A large workload changes too often to record each one.
const LASTING: Duration = Duration::from_secs(15);

/// If the clock time has advanced by this much more than the run's time, kup was suspended.
const SUSPENSION: Duration = Duration::from_secs(5);

/// How often kup asks a node for the API while it cannot reach the API itself.
const NODE_INTERVAL: Duration = Duration::from_secs(20);

/// The command that reaches the API from a control plane node.
const KUBECTL: [&str; 2] = ["kubectl", "--kubeconfig=/etc/kubernetes/admin.conf"];

/// How many nodes kup tries to reach if all requests fail.
const WITNESSES: usize = 3;

/// The request to the API. It needs etcd. `/readyz` would not do: it fails on purpose while a server stops gracefully.
const OBJECT: &str = "/api/v1/namespaces/kube-system";

/// Measures what is down during a run.
pub(crate) struct DowntimeMeter {
    watch: Arc<WorkloadWatch>,
    history: Arc<HistoryRecorder>,
    /// The workloads that lack pods, until the journal has their number.
    short: Mutex<BTreeSet<WorkloadId>>,
}

/// What kup knows about a time in which its own requests to the API fail.
#[derive(Default)]
struct OwnAccess {
    /// When they began to fail, or when kup last asked a node.
    since: Option<Duration>,
    /// Whether the API answers on that node.
    is_lost: bool,
}

impl DowntimeMeter {
    pub(crate) fn new(watch: Arc<WorkloadWatch>, history: Arc<HistoryRecorder>) -> DowntimeMeter {
        DowntimeMeter { watch, history, short: Mutex::default() }
    }

    /// Measures the API and the addresses as long as the run lasts.
    pub(crate) async fn measure(&self) {
        if !self.watch.measures {
            return;
        }
        let urls = self.watch.settings.urls.iter().filter(|url| address::mistake(url).is_none());
        let subjects: Vec<&str> = [API].into_iter().chain(urls.map(String::as_str)).collect();
        let working = AtomicUsize::new(subjects.len());
        futures::future::join_all(subjects.iter().map(|subject| self.measure_one(subject, &working))).await;
    }

    /// Measures one subject. `working` is the number of subjects whose last request has not failed.
    async fn measure_one(&self, subject: &str, working: &AtomicUsize) {
        if subject != API && self.watch.is_simulated() {
            return self.record_reading(subject, MeasuredState::NotMeasured, Duration::ZERO);
        }

        let WorkloadSettings { max_api_downtime: api, max_downtime: url, .. } = self.watch.settings;
        let (setting, budget) =
            if subject == API { ("max_api_downtime", api) } else { ("max_downtime", url) };
        let mut budget = budget.map(Duration::from_millis);

        // The journal gets only the changes of the reading.
        let mut last_reading = None;
        let mut spent = Duration::ZERO;
        let mut has_last_failed = false;
        let mut record = |reading, ago| {
            if last_reading.replace(reading) != Some(reading) {
                self.record_reading(subject, reading, ago);
            }
        };

        let clock = &self.watch.session.ports.clock;
        let mut clock_start = clock.wall().saturating_sub(clock.now());
        let mut own_access = OwnAccess::default();

        self.watch.await_work().await;
        loop {
            // A simulation measures only while the run works.
            if self.watch.is_simulated() && !*self.watch.is_at_work.borrow() {
                record(MeasuredState::NotMeasured, Duration::ZERO);
                self.watch.await_work().await;
            }

            let sent = self.watch.now();
            let answers = tokio::time::timeout(TIMEOUT, self.answers(subject)).await.unwrap_or(false);
            let last_start = std::mem::replace(&mut clock_start, clock.wall().saturating_sub(clock.now()));
            if clock_start > last_start + SUSPENSION && !self.watch.is_simulated() {
                if subject == API {
                    self.record_reading(KUP, MeasuredState::NotMeasured, Duration::ZERO);
                }
                continue;
            }
            if subject == API && self.is_own_fault(answers, &mut own_access).await {
                record(MeasuredState::NotMeasured, self.watch.now() - sent);
                self.watch.sleep(INTERVAL).await;
                continue;
            }

            if !answers && !has_last_failed {
                working.fetch_sub(1, Ordering::Relaxed);
            } else if answers && has_last_failed {
                working.fetch_add(1, Ordering::Relaxed);
            }
            // A single lost request costs no controller its lease.
            if !answers && has_last_failed && subject == API {
                self.history.note_outage();
            }
            has_last_failed = !answers;

            // If nothing answers, not even a node, the fault is probably in the network of kup.
            let reading = if answers {
                MeasuredState::Ok
            } else if working.load(Ordering::Relaxed) == 0 && self.is_cut_off().await {
                MeasuredState::NotMeasured
            } else {
                MeasuredState::Failed
            };
            record(reading, if answers { Duration::ZERO } else { self.watch.now() - sent });

            // Failures use up the budget. Its end is reported once, and pauses the run.
            if reading == MeasuredState::Failed {
                spent += INTERVAL.max(self.watch.now() - sent);
                if let Some(budget) = budget.take_if(|budget| spent >= *budget) {
                    (self.watch.send)(WatchObservation::DowntimeSpent(why_spent(subject, setting, budget)));
                }
            }

            self.watch.sleep((sent + INTERVAL).saturating_sub(self.watch.now())).await;
        }
    }

    /// Returns whether the API or an address answers.
    async fn answers(&self, subject: &str) -> bool {
        if subject != API
            && let Some(http) = self.watch.session.ports.http.as_deref()
        {
            return address::ask(http, subject).await.is_ok();
        }

        let ask = async |connection: &str| {
            let request = http::Request::get(OBJECT)
                .header(http::header::CONNECTION, connection)
                .extension(AskOnce)
                .body(Body::empty())
                .ok()?;
            let answer = self.watch.kube.send(request).await.ok()?;
            let status = answer.status();
            answer.into_body().collect_bytes().await.ok()?;
            // An API that refuses or throttles the user is up.
            (!status.is_server_error()).then_some(())
        };

        // The second request closes its connection. So next time, one of the two needs a new connection, and one reuses the other.
        let (kept, closed) = futures::join!(ask("keep-alive"), ask("close"));
        kept.and(closed).is_some()
    }

    /// Returns whether only kup has lost the API: its login has expired, or its own drain has evicted a proxy.
    async fn is_own_fault(&self, answers: bool, access: &mut OwnAccess) -> bool {
        if answers || self.watch.is_simulated() {
            *access = OwnAccess::default();
            return false;
        }
        if login_state::is_expired() {
            return true;
        }

        let now = self.watch.now();
        if !access.is_lost && now >= *access.since.get_or_insert(now) + NODE_INTERVAL {
            access.since = Some(now);
            if let Some(text) = self.lost_by_drain().await {
                access.is_lost = true;
                (self.watch.send)(WatchObservation::Event(Box::new(Event::Warned { node: None, text })));
            }
        }
        access.is_lost
    }

    /// Returns a warning if the run has drained a node, and the API still answers on a control plane node.
    async fn lost_by_drain(&self) -> Option<String> {
        let drained = {
            let state = self.watch.state();
            let nodes = state.recent_nodes.keys().filter(|node| !state.back_since.contains_key(*node));
            Vec::from_iter(nodes.cloned().collect::<BTreeSet<String>>()).join(" ")
        };
        let Session { inventory, ports, .. } = &self.watch.session;
        let server = inventory.nodes.values().find(|node| node.control_plane && !drained.is_empty())?;
        let host = Some(Host::on(ports, server)).filter(Host::has_systemd)?;
        let ask = host.ask(Command::read(KUBECTL.into_iter().chain(["get", "--raw", OBJECT])).as_root());
        tokio::time::timeout(TIMEOUT, ask).await.ok()?.ok()?;

        // The API may just have returned.
        let is_back = tokio::time::timeout(TIMEOUT, self.answers(API)).await.unwrap_or(false);
        (!is_back).then(|| {
            format!(
                "the API is up, but kup has lost its way to it since it drained {drained}; if a proxy ran there, run `ssh {} sudo {} uncordon {drained}`",
                server.ssh,
                KUBECTL.join(" ")
            )
        })
    }

    /// Returns whether kup reaches no node either. Then its own network is probably down.
    async fn is_cut_off(&self) -> bool {
        let Session { inventory, ports, .. } = &self.watch.session;
        let hosts = inventory.nodes.values().map(|node| Host::on(ports, node)).filter(Host::has_systemd);
        let hosts = Vec::from_iter(hosts.take(WITNESSES));
        if hosts.is_empty() || self.watch.is_simulated() {
            return false;
        }
        let any =
            futures::future::select_ok(hosts.iter().map(|host| Box::pin(host.run(Command::read(["id"])))));
        !tokio::time::timeout(TIMEOUT, any).await.is_ok_and(|answer| answer.is_ok())
    }

    /// Sends a change to the journal, if the run measures.
    pub(crate) fn record_reading(&self, subject: &str, state: MeasuredState, ago: Duration) {
        if self.watch.measures {
            let of = mask(subject).into_owned();
            let measured = Measurement { of, state, ago: ago.as_millis() as u64 };
            (self.watch.send)(WatchObservation::Event(Box::new(Event::Measured(measured))));
        }
    }

    /// Handles the workloads whose pods have changed: records a lowest number of ready pods, and its end.
    pub(crate) fn pods_changed(&self, state: &mut WatchState) {
        self.history.note_incidents(state);
        while let Some(index) = state.pods.changed.pop_first() {
            self.history.note_cause(state, index);
            if state.pods.workloads[index].role != DrainRole::Moves {
                continue;
            }

            let need = state.need(index);
            let workload = &mut state.pods.workloads[index];
            if workload.available() >= need && workload.reserved == 0 {
                // The pods of earlier drains are back, so they excuse nothing any more.
                workload.taken.clear();
            }
            if !self.watch.measures {
                continue;
            }

            // `record_lasting_shortages` looks at the short workloads again later.
            if state.pods.workloads[index].ready < most_pods(state, index) {
                lock(&self.short).insert(index);
            } else {
                lock(&self.short).remove(&index);
            }
            let is_lasting = false;
            if let Some(reading) = new_reading(state, index, is_lasting, self.watch.now()) {
                self.record_reading(state.pods.name(index), reading, Duration::ZERO);
            }
        }
    }

    /// Records the workloads that have lacked the same pods for a while, as long as the run lasts.
    pub(crate) async fn record_lasting_shortages(&self) {
        if !self.watch.measures {
            return;
        }
        loop {
            self.watch.await_work().await;
            self.watch.sleep(LASTING / 3).await;

            // Only its controller knows whether a pod that does not exist is missing.
            let unexplained: Vec<WorkloadId> = {
                let state = self.watch.state();
                let lasting = self.lasting_shortages(&state).into_iter();
                lasting.filter(|index| expected_pods(&state, *index) < most_pods(&state, *index)).collect()
            };
            if self.watch.read_controllers(&unexplained, ReadMoment::Wait).await.is_err() {
                continue;
            }

            let mut state = self.watch.state();
            for index in self.lasting_shortages(&state) {
                lock(&self.short).remove(&index);
                let is_lasting = true;
                if let Some(reading) = new_reading(&mut state, index, is_lasting, self.watch.now()) {
                    let ago = self.watch.now() - state.pods.workloads[index].changed_at;
                    self.record_reading(state.pods.name(index), reading, ago);
                }
            }
        }
    }

    fn lasting_shortages(&self, state: &WatchState) -> Vec<WorkloadId> {
        let now = self.watch.now();
        let is_lasting = |index: &WorkloadId| now >= state.pods.workloads[*index].changed_at + LASTING;
        lock(&self.short).iter().copied().filter(is_lasting).collect()
    }
}

/// Returns how many ready pods a workload had before. A pod whose loss a user has accepted is still missing.
fn pods_before(state: &WatchState, index: WorkloadId) -> u32 {
    if state.pods.workloads[index].is_deleted() {
        return 0;
    }
    let count = state.count(index);
    let unaccepted = state.notes.before_accepting.get(state.pods.name(index));
    count.ready.max(unaccepted.map_or(0, |first| first.kept(count.wanted)))
}

/// Returns how many pods a workload wants, whoever has taken the missing ones.
fn pods_wanted(state: &WatchState, index: WorkloadId) -> u32 {
    let workload = &state.pods.workloads[index];
    if workload.is_deleted() { 0 } else { workload.size() }
}

/// Returns the number of ready pods below which a workload may lack some.
fn most_pods(state: &WatchState, index: WorkloadId) -> u32 {
    pods_before(state, index).max(pods_wanted(state, index))
}

/// Returns how many pods of a workload kup expects at most. Pods that have ended without a drain and without a successor
/// were scaled away, unless the controller has said otherwise since.
fn expected_pods(state: &WatchState, index: WorkloadId) -> u32 {
    let workload = &state.pods.workloads[index];
    let seen = workload.living + workload.taken.values().sum::<u32>();
    let is_current = workload.controller.as_ref().is_some_and(|(_, read_at)| *read_at > workload.changed_at);
    if is_current { seen.max(workload.size()) } else { seen }
}

/// Returns the reading of a workload if the journal needs it. `is_lasting` says that its pods have not changed for a while.
fn new_reading(
    state: &mut WatchState,
    index: WorkloadId,
    is_lasting: bool,
    now: Duration,
) -> Option<MeasuredState> {
    let before = pods_before(state, index).min(expected_pods(state, index));
    // Accepted crashes are still the run's downtime.
    let unrelated = unrelated(state, index, now).filter(|found| found.cause != UnrelatedCause::Accepted);
    let before = unrelated.map_or(before, |found| found.lower(before));
    let wanted = pods_wanted(state, index).min(expected_pods(state, index));
    let workload = &mut state.pods.workloads[index];
    let ready = workload.ready;
    let last = workload.reading.unwrap_or(MeasuredState::Ok);

    let reading = match last {
        // No drain of this run has taken these pods, so they do not count for its lowest number.
        MeasuredState::Short { .. } if (before..wanted).contains(&ready) => {
            MeasuredState::Short { ready, before: wanted }
        }
        _ if is_lasting && (before..wanted).contains(&ready) => {
            MeasuredState::Short { ready, before: wanted }
        }
        _ if ready >= before => MeasuredState::Ok,
        // The pods that a provider has evicted look scaled away, until their successors exist.
        MeasuredState::Low { ready: known, before: seen } if known == ready && seen < before => {
            MeasuredState::Low { ready, before }
        }
        MeasuredState::Low { ready: known, .. } | MeasuredState::Short { ready: known, .. }
            if known == ready =>
        {
            last
        }
        _ if workload.lowest.is_none_or(|lowest| ready <= lowest) => {
            workload.lowest = Some(ready);
            MeasuredState::Low { ready, before }
        }
        _ if is_lasting || matches!(last, MeasuredState::Low { .. }) => {
            MeasuredState::Short { ready, before }
        }
        _ => last,
    };
    workload.reading = Some(reading);
    (reading != last).then_some(reading)
}

/// Returns why the run pauses when a subject has failed for as long as a setting allows.
fn why_spent(subject: &str, setting: &str, budget: Duration) -> String {
    let name = mask(if subject == API { "the API" } else { subject });
    let budget = duration_value(budget);
    format!("{name} has been down for {budget}, the limit set by `{setting}`; resuming resets the counter")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workloads::watch::tests::{NOW, see, state_with, web};

    #[test]
    fn the_journal_gets_each_lowest_number_and_the_recovery() {
        let mut state = state_with("a@w1 b@w2 c@w3");
        let index = web(&mut state, 3);
        for (change, is_lasting, expected) in [
            ("", false, None),
            ("a@w1:starting", false, Some(MeasuredState::Low { ready: 2, before: 3 })),
            ("", true, None),
            ("b@w2:starting", false, Some(MeasuredState::Low { ready: 1, before: 3 })),
            ("b@w2", false, Some(MeasuredState::Short { ready: 2, before: 3 })),
            ("a@w1", false, Some(MeasuredState::Ok)),
        ] {
            see(&mut state, change);
            assert_eq!(new_reading(&mut state, index, is_lasting, NOW), expected, "{change}");
        }
    }
}
