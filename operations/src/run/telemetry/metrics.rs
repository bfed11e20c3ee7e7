//! The metrics of a run, which `catalog.rs` describes. All values result from the events of the run, so they continue if
//! another process continues the run.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::time::Instant;

use engine::downtime_totals::Downtime;
use engine::event::{Event, Outcome};
use engine::law::OutOfService;
use engine::plan::{Gate, Plan, StepId};
use serde_json::{Value as Json, json};

use super::catalog::{self, Metric};
use super::spans::{attribute, nanos};

/// The upper limits of the buckets for the duration of a step, in seconds.
const BUCKETS: [u64; 7] = [1, 5, 15, 60, 300, 900, 3600];

/// Values that are sums since the start of the run.
const CUMULATIVE: u8 = 2;

/// The current values.
#[derive(Default)]
pub(super) struct Metrics {
    /// The start of the run, in milliseconds since the Unix epoch.
    begin: u64,
    /// Whether the cluster is simulated. Its time only continues with its events.
    is_simulated: bool,
    /// The time of the last event in milliseconds since the start of the run, and when it was received.
    last: Option<(u64, Instant)>,
    done: u64,
    failed: u64,
    retried: u64,
    /// When the steps that have not ended started.
    started: HashMap<StepId, u64>,
    /// The durations of steps, by verb.
    durations: BTreeMap<String, Histogram>,
    /// The changes that have ended.
    ended: HashSet<StepId>,
    /// The number of changes that are left on each node.
    nodes: BTreeMap<String, usize>,
    out_of_service: OutOfService,
    downtime: Downtime,
    approvals: BTreeSet<Gate>,
    is_stopped: bool,
    is_aborted: bool,
}

#[derive(Default)]
struct Histogram {
    /// The number of steps in each bucket. The last one has no limit.
    counts: [u64; BUCKETS.len() + 1],
    /// The sum in milliseconds.
    sum: u64,
}

impl Histogram {
    /// Adds the counts and the sum to a data point.
    fn fill(&self, mut point: Json) -> Json {
        point["count"] = self.counts.iter().sum::<u64>().to_string().into();
        point["sum"] = (self.sum as f64 / 1000.0).into();
        point["bucketCounts"] = self.counts.iter().map(u64::to_string).collect();
        point["explicitBounds"] = BUCKETS.to_vec().into();
        point
    }
}

impl Metrics {
    /// Creates the metrics of a run from its events so far.
    pub(super) fn new(plan: &Plan, earlier: &[(u64, Event)], begin: u64, is_simulated: bool) -> Metrics {
        let mut metrics = Metrics { begin, is_simulated, ..Metrics::default() };
        for node in plan.steps.iter().filter(|step| step.changes()).filter_map(|step| step.node.clone()) {
            *metrics.nodes.entry(node).or_default() += 1;
        }
        earlier.iter().for_each(|(at, event)| metrics.add(plan, *at, event));
        metrics
    }

    /// Adds an event.
    /// An ended step lowers the number of changes that are left on its node, and an undo raises it again.
    pub(super) fn add(&mut self, plan: &Plan, at: u64, event: &Event) {
        self.last = Some((at, Instant::now()));
        self.out_of_service.add(plan, at, event);
        self.downtime.add(at, event);

        match event {
            Event::AttemptStarted { step, .. } => drop(self.started.entry(*step).or_insert(at)),
            Event::AttemptFailed { .. } => self.retried += 1,
            Event::StepDone { step, .. } => {
                self.done += 1;
                self.end(plan, at, *step);
                self.count(plan, *step, true);
            }
            Event::StepSkipped { step, .. } => {
                self.started.remove(step);
                self.count(plan, *step, true);
            }
            Event::StepFailed { step, .. } => {
                self.failed += 1;
                self.end(plan, at, *step);
            }
            Event::UndoDone { step } => self.count(plan, *step, false),
            Event::NodeExcluded { node, .. } => drop(self.nodes.remove(node)),
            Event::ApprovalAsked { gate, .. } => drop(self.approvals.insert(*gate)),
            Event::ApprovalGiven { gate, .. } | Event::ApprovalRefused { gate, .. } => {
                self.approvals.remove(gate);
            }
            Event::RunResumed { .. } => {
                self.approvals.clear();
                self.is_stopped = false;
            }
            Event::RunAborted { .. } => self.is_aborted = true,
            Event::RollbackStarted { .. } => self.is_aborted = false,
            Event::RunPaused { .. } => self.is_stopped = true,
            Event::RunFinished { outcome } => {
                let is_over = match outcome {
                    Outcome::Done | Outcome::Compensated => true,
                    Outcome::Failed => self.is_aborted,
                    Outcome::Paused => false,
                };
                self.is_stopped = !is_over;
                if is_over {
                    self.approvals.clear();
                    // The run never continues, so it leaves no changes for later.
                    self.nodes.retain(|_, left| *left == 0);
                }
            }
            Event::RunStarted
            | Event::ScopeOpened { .. }
            | Event::ScopeClosed { .. }
            | Event::WhenDecided { .. }
            | Event::WorkFound { .. }
            | Event::WorkBegan { .. }
            | Event::StepWaiting { .. }
            | Event::StepSlow { .. }
            | Event::DrainGaveWay { .. }
            | Event::StepRollbackStarted { .. }
            | Event::StageRollbackStarted { .. }
            | Event::StageRolledBack { .. }
            | Event::NodeRollbackStarted { .. }
            | Event::NodeRollbackEnded { .. }
            | Event::UndoStarted { .. }
            | Event::UndoRetried { .. }
            | Event::UndoFailed { .. }
            | Event::StepWaived { .. }
            | Event::RetryAsked { .. }
            | Event::FindingAccepted(_)
            | Event::LockTaken { .. }
            | Event::NodesJoined { .. }
            | Event::SettingsChanged(_)
            | Event::NodeCordoned { .. }
            | Event::WorkUndone { .. }
            | Event::DoneByHand { .. }
            | Event::NodePostponed { .. }
            | Event::ServersLost { .. }
            | Event::Warned { .. }
            | Event::WorkloadsNoted(_)
            | Event::ClusterChecked(_)
            | Event::CanarySoak(_)
            | Event::NodeTested(_)
            | Event::CommandSent(_)
            | Event::Measured(_)
            | Event::UnplannedWork { .. }
            | Event::PreparationNeeded { .. }
            | Event::WindowAwaited { .. }
            | Event::HookStarted { .. }
            | Event::HookWaiting { .. }
            | Event::HookEnded { .. }
            | Event::Stopping { .. } => {}
        }
    }

    /// Adds the duration of a step that has ended.
    fn end(&mut self, plan: &Plan, at: u64, step: StepId) {
        let took = at.saturating_sub(self.started.remove(&step).unwrap_or(at));
        let histogram = self.durations.entry(plan.step(step).action.clone()).or_default();
        let bucket = BUCKETS.iter().position(|limit| took <= limit * 1000).unwrap_or(BUCKETS.len());
        histogram.counts[bucket] += 1;
        histogram.sum += took;
    }

    /// Counts a change on its node as done, or as left again.
    fn count(&mut self, plan: &Plan, id: StepId, is_done: bool) {
        let step = plan.step(id);
        let Some(left) = step.node.as_ref().and_then(|node| self.nodes.get_mut(node)) else { return };
        match is_done {
            true if step.changes() && self.ended.insert(id) => *left -= 1,
            false if self.ended.remove(&id) => *left += 1,
            _ => {}
        }
    }

    /// Returns the metrics as the protocol has them.
    pub(super) fn json(&self) -> Json {
        // `at` is the time since the start of the run. A real run also gets older between its events.
        let (last, heard) = self.last.unwrap_or_else(|| (0, Instant::now()));
        let waited = if self.is_simulated { 0 } else { heard.elapsed().as_millis() as u64 };
        let at = last + waited;
        // The points get the real time, because the server would refuse others. The time of the run is virtual in a simulation, and
        // stops while a computer sleeps.
        let now = jiff::Timestamp::now().as_millisecond().unsigned_abs().max(self.begin);

        // Each point has the same times. Its value is a whole number, or seconds.
        let point = |attributes: &[Json]| {
            let simulated = self.is_simulated.then(|| attribute("kup.simulated", true));
            let attributes: Vec<&Json> = attributes.iter().chain(&simulated).collect();
            json!({"startTimeUnixNano": nanos(self.begin), "timeUnixNano": nanos(now), "attributes": attributes})
        };
        let number = |value: u64| {
            let mut point = point(&[]);
            point["asInt"] = value.to_string().into();
            point
        };
        let seconds = |ms: u64, attributes: &[Json]| {
            let mut point = point(attributes);
            point["asDouble"] = (ms as f64 / 1000.0).into();
            point
        };

        // These metrics have a point for each verb, node, address or workload.
        let durations = self
            .durations
            .iter()
            .map(|(verb, histogram)| histogram.fill(point(&[attribute("kup.verb", verb.as_str())])));
        let out_of_service = self.out_of_service.times(at);
        let out_of_service =
            out_of_service.map(|(node, time)| seconds(time, &[attribute("k8s.node.name", node)])).collect();
        let mut failed = Vec::new();
        let mut not_measured = Vec::new();
        for (name, outages) in self.downtime.outages() {
            let address = [attribute("kup.address", name)];
            // An address that was not measured has no value, because 0 would say that it has not failed.
            if outages.measured > 0 {
                failed.push(seconds(outages.failed, &address));
            }
            not_measured.push(seconds(outages.not_measured, &address));
        }
        let lowest = self.downtime.lowest().into_iter().map(|(name, lowest)| {
            let mut point = point(&[attribute("kup.workload", name)]);
            point["asInt"] = lowest.ready.to_string().into();
            point
        });

        let nodes_done = self.nodes.values().filter(|left| **left == 0).count() as u64;
        let waits = self.is_stopped || !self.approvals.is_empty();
        json!([
            counter(&catalog::STEPS_DONE, number(self.done)),
            counter(&catalog::STEPS_FAILED, number(self.failed)),
            counter(&catalog::STEPS_RETRIED, number(self.retried)),
            gauge(&catalog::NODES_DONE, vec![number(nodes_done)]),
            gauge(&catalog::NODES_LEFT, vec![number(self.nodes.len() as u64 - nodes_done)]),
            gauge(&catalog::RUN_DURATION, vec![seconds(at, &[])]),
            gauge(&catalog::RUN_WAITS_FOR_PERSON, vec![number(u64::from(waits))]),
            gauge(&catalog::NODE_OUT_OF_SERVICE, out_of_service),
            gauge(&catalog::ADDRESS_FAILED, failed),
            gauge(&catalog::ADDRESS_NOT_MEASURED, not_measured),
            gauge(&catalog::WORKLOAD_LOWEST_READY, lowest.collect()),
            histogram(&catalog::STEP_DURATION, durations.collect()),
        ])
    }
}

fn counter(about: &Metric, point: Json) -> Json {
    let sum = json!({"dataPoints": [point], "aggregationTemporality": CUMULATIVE, "isMonotonic": true});
    metric(about, "sum", sum)
}

fn gauge(about: &Metric, points: Vec<Json>) -> Json {
    metric(about, "gauge", json!({"dataPoints": points}))
}

fn histogram(about: &Metric, points: Vec<Json>) -> Json {
    metric(about, "histogram", json!({"dataPoints": points, "aggregationTemporality": CUMULATIVE}))
}

/// Returns a metric with its description and its unit. `kind` is the field that has its data.
fn metric(about: &Metric, kind: &str, data: Json) -> Json {
    json!({"name": about.name, "description": about.description, "unit": about.unit, kind: data})
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use dsl::value::Value;

    use super::*;
    use crate::plan::estimate::tests::planned;

    /// Returns the names of a metric in Prometheus.
    /// Source: <https://prometheus.io/docs/guides/opentelemetry/>
    fn in_prometheus(metric: &Json) -> Vec<String> {
        let name = metric["name"].as_str().unwrap().replace('.', "_");
        let name = if metric["unit"] == "s" { format!("{name}_seconds") } else { name };
        match (metric.get("sum"), metric.get("histogram")) {
            (Some(_), _) => vec![format!("{name}_total")],
            (_, Some(_)) => ["bucket", "sum", "count"].map(|part| format!("{name}_{part}")).into(),
            _ => vec![name],
        }
    }

    #[test]
    fn a_run_that_has_ended_needs_nobody() {
        let text = "playbook \"p\"\nstage s { each node in workers { run command \"true\" } }\n";
        let (plan, ..) = planned(text, 2);
        let done = Event::StepDone {
            step: StepId(0),
            attempt: 1,
            changed: true,
            value: Value::None,
            warnings: Vec::new(),
        };
        let by = String::new();
        let why = String::new();
        let finished = |outcome| Event::RunFinished { outcome };
        let aborted = Event::RunAborted { by: by.clone(), why: why.clone() };
        // The values of `kup.nodes.left` and `kup.run.waits_for_person`, with which the alerts are raised.
        let after = |events: &[Event]| {
            let events: Vec<(u64, Event)> = events.iter().map(|event| (5, event.clone())).collect();
            let metrics = Metrics::new(&plan, &events, 0, false).json();
            ["kup.nodes.left", "kup.run.waits_for_person"].map(|name| {
                let metric = metrics.as_array().unwrap().iter().find(|metric| metric["name"] == name);
                metric.unwrap()["gauge"]["dataPoints"][0]["asInt"].as_str().unwrap().to_string()
            })
        };
        assert_eq!(after(std::slice::from_ref(&done)), ["1", "0"]);
        assert_eq!(after(&[done.clone(), finished(Outcome::Paused)]), ["1", "1"]);
        assert_eq!(after(&[done.clone(), finished(Outcome::Failed)]), ["1", "1"]);
        assert_eq!(after(&[done.clone(), aborted.clone(), finished(Outcome::Failed)]), ["0", "0"]);
        assert_eq!(after(&[done.clone(), finished(Outcome::Compensated)]), ["0", "0"]);
        // The rollback of an aborted run has failed.
        let rollback = Event::RollbackStarted { by, why };
        assert_eq!(after(&[aborted, rollback, finished(Outcome::Failed)]), ["2", "1"]);
    }

    #[test]
    fn the_dashboard_the_alerts_and_the_documentation_use_the_metrics_that_kup_sends() {
        let (plan, ..) = planned("playbook \"p\"\nstage s { run command \"true\" on=local }\n", 1);
        let done = Event::StepDone {
            step: StepId(0),
            attempt: 1,
            changed: true,
            value: Value::None,
            warnings: Vec::new(),
        };
        let metrics = Metrics::new(&plan, &[(5, done)], 0, true).json();
        let metrics = metrics.as_array().unwrap();
        let sent: BTreeSet<String> = metrics.iter().flat_map(in_prometheus).collect();
        let labels = BTreeSet::from(["kup_simulated".to_string(), "kup_verb".to_string()]);
        let text = metrics[metrics.len() - 1].to_string();
        assert!(text.contains("\"kup.simulated\"") && text.contains("\"kup.verb\""), "{text}");
        let used = |file: &str| -> BTreeSet<String> {
            let text =
                fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(file)).unwrap();
            let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
            words.filter(|word| word.starts_with("kup_")).map(str::to_string).collect()
        };
        for file in ["alerts.yml", "grafana-dashboard.json"] {
            let used = used(&format!("packaging/monitoring/{file}"));
            let unknown: Vec<&String> =
                used.difference(&sent).filter(|name| !labels.contains(*name)).collect();
            assert!(unknown.is_empty() && !used.is_empty(), "{file} has {unknown:?}, but kup sends {sent:?}");
        }
        let documented = used("docs/monitoring.md");
        let missing: Vec<&String> =
            sent.iter().filter(|name| !documented.contains(*name) && !name.ends_with("_bucket")).collect();
        assert!(missing.is_empty(), "docs/monitoring.md does not describe {missing:?}");
        let unknown: Vec<&String> =
            documented.difference(&sent).filter(|name| !labels.contains(*name)).collect();
        assert!(unknown.is_empty(), "docs/monitoring.md has {unknown:?}, but kup sends {sent:?}");
    }
}
