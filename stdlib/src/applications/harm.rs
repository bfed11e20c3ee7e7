//! Measures the harm of a run: sends a request to the API and to each address once a second, and follows the number of ready
//! pods of each workload. Only the changes go into the journal.

use std::sync::atomic::{AtomicUsize, Ordering};

use engine::event::Event;
use engine::harm::{API, Measured, Reading};
use kube::client::Body;
use runtime::applications::Observation;

use super::pods::Role;
use super::{State, Watch};
use crate::health::address;
use crate::verb::*;

const INTERVAL: Duration = Duration::from_secs(1);

/// A request without an answer in this time has failed.
const TIMEOUT: Duration = Duration::from_secs(2);

/// How many nodes kup tries to reach if all requests fail.
const WITNESSES: usize = 3;

/// The request to the API. It needs etcd. `/readyz` would not do: it fails on purpose while a server stops gracefully.
const OBJECT: &str = "/api/v1/namespaces/kube-system";

impl Watch {
    /// Measures the API and the addresses as long as the run lasts.
    pub(super) async fn measure(&self) {
        if !self.measures {
            return;
        }
        let urls = self.settings.urls.iter().filter(|url| address::mistake(url).is_none());
        let subjects: Vec<&str> = [API].into_iter().chain(urls.map(String::as_str)).collect();
        let working = AtomicUsize::new(subjects.len());
        futures::future::join_all(subjects.iter().map(|subject| self.measure_one(subject, &working))).await;
    }

    /// Measures one subject. `working` is the number of subjects whose last request has not failed.
    async fn measure_one(&self, subject: &str, working: &AtomicUsize) {
        if subject != API && self.is_simulated() {
            return self.record_reading(subject, Reading::NotMeasured, Duration::ZERO);
        }
        let (setting, budget) =
            if subject == API { ("api_harm", self.settings.api_harm) } else { ("harm", self.settings.harm) };
        let mut budget = budget.map(Duration::from_millis);
        let mut last = None;
        let mut spent = Duration::ZERO;
        let mut has_failed = false;
        let mut record = |reading, ago| {
            if last.replace(reading) != Some(reading) {
                self.record_reading(subject, reading, ago);
            }
        };
        self.await_work().await;
        loop {
            if self.is_simulated() && !*self.is_at_work.borrow() {
                record(Reading::NotMeasured, Duration::ZERO);
                self.await_work().await;
            }
            let sent = self.now();
            let answers = tokio::time::timeout(TIMEOUT, self.answers(subject)).await.unwrap_or(false);
            match (std::mem::replace(&mut has_failed, !answers), answers) {
                (false, false) => drop(working.fetch_sub(1, Ordering::Relaxed)),
                (true, true) => drop(working.fetch_add(1, Ordering::Relaxed)),
                _ => {}
            }
            let reading = match answers {
                true => Reading::Ok,
                false if working.load(Ordering::Relaxed) == 0 && self.is_cut_off().await => {
                    Reading::NotMeasured
                }
                false => Reading::Failed,
            };
            record(reading, if answers { Duration::ZERO } else { self.now() - sent });
            if reading == Reading::Failed {
                spent += INTERVAL.max(self.now() - sent);
                if let Some(budget) = budget.take_if(|budget| spent >= *budget) {
                    (self.send)(Observation::HarmSpent(why_spent(subject, setting, budget)));
                }
            }
            self.session.ports.clock.sleep((sent + INTERVAL).saturating_sub(self.now())).await;
        }
    }

    /// Returns whether the API or an address answers.
    async fn answers(&self, subject: &str) -> bool {
        if let Some(http) = self.session.ports.http.as_deref().filter(|_| subject != API) {
            return address::ask(http, subject).await.is_ok();
        }
        let ask = async |connection: &str| {
            let request = http::Request::get(OBJECT)
                .header(http::header::CONNECTION, connection)
                .body(Body::empty())
                .ok()?;
            let answer = self.kube.send(request).await.ok()?;
            let status = answer.status();
            answer.into_body().collect_bytes().await.ok()?;
            // An API that refuses the user is up.
            (!status.is_server_error() && status != 429).then_some(())
        };
        // The second request closes its connection. So next time, one of the two needs a new connection, and one reuses the other.
        let (kept, closed) = futures::join!(ask("keep-alive"), ask("close"));
        kept.and(closed).is_some()
    }

    /// Returns whether kup reaches no node either. Then its own network is probably down.
    async fn is_cut_off(&self) -> bool {
        let hosts = self.session.inventory.nodes.values().map(|node| Host::on(&self.session.ports, node));
        let hosts: Vec<Host> =
            hosts.filter(|host| host.has_systemd() && !self.is_simulated()).take(WITNESSES).collect();
        if hosts.is_empty() {
            return false;
        }
        let any =
            futures::future::select_ok(hosts.iter().map(|host| Box::pin(host.run(Command::read(["id"])))));
        !tokio::time::timeout(TIMEOUT, any).await.is_ok_and(|answer| answer.is_ok())
    }

    /// Sends a change to the journal, if the run measures.
    pub(super) fn record_reading(&self, subject: &str, state: Reading, ago: Duration) {
        if self.measures {
            let measured = Measured { of: subject.to_string(), state, ago: ago.as_millis() as u64 };
            (self.send)(Observation::Event(Box::new(Event::Measured(measured))));
        }
    }

    /// Handles the workloads whose pods have changed: records a lowest number of ready pods, and its end.
    pub(super) fn pods_changed(&self, state: &mut State) {
        while let Some(index) = state.pods.changed.pop_first() {
            if state.pods.workloads[index].role != Role::Moves {
                continue;
            }
            let need = state.need(index);
            let count = state.count(index);
            let workload = &mut state.pods.workloads[index];
            if workload.available() >= need && workload.reserved == 0 {
                // The pods of earlier drains are back, so they excuse nothing any more.
                workload.taken.clear();
            }
            if !self.measures {
                continue;
            }
            // Pods that have ended without a drain and without a successor were scaled away.
            let before = count.ready.min(workload.living + workload.taken.values().sum::<u32>());
            let before = if workload.is_awaited() { before.min(need) } else { before };
            let ready = workload.ready;
            let reading = match workload.lowest {
                Some((lowest, true)) if ready == lowest && ready < before => continue,
                known if ready < before && known.is_none_or(|(lowest, _)| ready <= lowest) => {
                    workload.lowest = Some((ready, true));
                    Reading::Low { ready, before }
                }
                Some((lowest, true)) => {
                    workload.lowest = Some((lowest, false));
                    Reading::Ok
                }
                _ => continue,
            };
            self.record_reading(state.pods.name(index), reading, Duration::ZERO);
        }
    }
}

/// Returns why the run pauses when a subject has failed for as long as a setting allows.
fn why_spent(subject: &str, setting: &str, budget: Duration) -> String {
    let name = if subject == API { "the API" } else { subject };
    let budget = duration_value(budget);
    format!(
        "{name} has failed for {budget}, which is all that `{setting}` allows; a resumed run gets this time again"
    )
}
