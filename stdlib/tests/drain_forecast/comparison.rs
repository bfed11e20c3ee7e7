//! Compares the forecast of the drains of a cluster with the drains themselves. The cluster can be simulated or real.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use dsl::value::Value;
use engine::problem::Failure;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kube::api::{Api, DeleteParams, Patch, PatchParams};
use runtime::action::{Context, Progress};
use runtime::port::Ports;
use runtime::session::Session;
use serde_json::Value as Json;
use stdlib::drain_forecast::{AvailabilityChange, DrainForecast, DrainStep, DrainVerdict};

/// Returns the seeds of the clusters to compare: those of `KUP_SEEDS`, only that of `KUP_SEED`, or as many as `usual`.
pub(crate) fn seeds(usual: u64) -> Range<u64> {
    let number = |name: &str| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    match number("KUP_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("KUP_SEEDS").unwrap_or(usual),
    }
}

/// The results of some comparisons.
#[derive(Default)]
pub(crate) struct Comparison {
    /// The number of drains by their forecast, and by whether they really finished.
    drains: BTreeMap<(DrainVerdict, bool), usize>,
    /// Descriptions of the wrong forecasts, and of proposed changes that did not help.
    pub(crate) wrong: Vec<String>,
}

impl Comparison {
    pub(crate) fn add(&mut self, other: Comparison) {
        for (key, count) in other.drains {
            *self.drains.entry(key).or_default() += count;
        }
        self.wrong.extend(other.wrong);
    }

    /// Returns the number of drains with this forecast: those that finished, and those that were blocked.
    pub(crate) fn of(&self, verdict: DrainVerdict) -> [usize; 2] {
        [true, false]
            .map(|has_finished| self.drains.get(&(verdict, has_finished)).copied().unwrap_or_default())
    }

    /// Returns the table for people.
    pub(crate) fn table(&self) -> String {
        let verdicts =
            [("ok", DrainVerdict::Ok), ("slow", DrainVerdict::Slow), ("blocked", DrainVerdict::Blocked)];
        let row = |(name, verdict)| {
            let [finished, blocked] = self.of(verdict);
            format!("| `{name}` | {finished} | {blocked} |\n")
        };
        let rows: String = verdicts.into_iter().map(row).collect();
        format!("| forecast | the drain finished | the drain was blocked |\n| --- | --- | --- |\n{rows}")
    }

    /// Fails if a drain was blocked that was forecast to be ok, or if too many forecasts of blocked drains were wrong.
    #[track_caller]
    pub(crate) fn check(&self) {
        let report = self.wrong.join("\n");
        let [_, surprises] = self.of(DrainVerdict::Ok);
        assert_eq!(surprises, 0, "drains were blocked that were forecast to be ok:\n{report}");
        let [finished, blocked] = self.of(DrainVerdict::Blocked);
        assert!(
            finished * 20 <= finished + blocked,
            "{finished} of {} drains finished that were forecast to be blocked:\n{report}",
            finished + blocked
        );
    }
}

/// Returns how many pods a drain still has to move.
fn pods_left(progress: &Result<Progress, Failure>) -> usize {
    match progress {
        Ok(Progress::Pending { handle, .. }) => match handle.get("pods") {
            Some(Value::List(pods)) => pods.len(),
            other => panic!("the handle of a drain has no pods: {other:?}"),
        },
        Ok(Progress::Done(_) | Progress::Noted(_)) | Err(_) => 0,
    }
}

/// A cluster whose drains are compared with their forecast.
pub(crate) struct Case {
    pub(crate) seed: u64,
    pub(crate) ports: Ports,
    pub(crate) options: DrainStep,
    /// The workers in the order of their drains, in batches.
    pub(crate) batches: Vec<Vec<String>>,
    /// How long the controllers need after a change.
    pub(crate) settle: Duration,
    /// A drain counts as blocked if no pod has left the drained nodes for this time.
    pub(crate) patience: Duration,
}

impl Case {
    async fn forecast(&self) -> Vec<DrainForecast> {
        let mut turns = Vec::new();
        // All pods are Ready before the next batch.
        for (at, batch) in (0..).step_by(600_000).zip(&self.batches) {
            for drain in [Some(&self.options), None] {
                let turn = |node: &String| AvailabilityChange {
                    at,
                    node: node.clone(),
                    drain: drain.cloned(),
                    is_new: false,
                };
                turns.extend(batch.iter().map(turn));
            }
        }
        let (cluster, unread) = stdlib::drain_forecast::read(&self.ports).await.unwrap();
        assert_eq!(unread, Vec::<String>::new());
        cluster.forecast(&turns)
    }

    fn context(&self, node: &str) -> Context {
        let word = |deletes: bool| Value::Word(if deletes { "delete" } else { "refuse" }.to_string());
        let args = [
            ("node", Value::Node(node.to_string())),
            ("emptydir", word(self.options.emptydir)),
            ("unmanaged", word(self.options.unmanaged)),
        ];
        Context {
            session: Arc::new(Session {
                run_id: "run".into(),
                playbook_dir: "/".into(),
                ports: self.ports.clone(),
                inventory: Arc::default(),
                secrets: Arc::new(runtime::secret::Secrets::closed()),
            }),
            key: format!("{node}/drain"),
            attempt: 1,
            node: None,
            args: Arc::new(args.into_iter().map(|(name, value)| (name.to_string(), value)).collect()),
            timeout: Duration::from_millis(self.options.timeout),
            long: false,
            gives: false,
            result_use: Default::default(),
            again: false,
            has_new_settings: false,
            has_backups: true,
            repairs_node: false,
            accepted: Vec::new(),
            workloads: None,
            node_tests: None,
        }
    }

    /// Drains nodes at the same time, and returns each to service as soon as it is empty. Returns which drains have finished.
    async fn drain(&self, nodes: &[String]) -> Vec<bool> {
        let actions = stdlib::actions();
        let clock = &self.ports.clock;
        let drain = actions.get("drain").unwrap();
        let mut steps = Vec::new();
        for node in nodes {
            let cx = self.context(node);
            let progress = drain.start(&cx, &Value::None).await;
            steps.push((cx, progress, false));
        }
        let mut last = Vec::new();
        let mut changed = clock.now();
        loop {
            for (cx, progress, has_finished) in &mut steps {
                if let Ok(Progress::Pending { handle, .. }) = progress {
                    let handle = handle.clone();
                    *progress = drain.poll(cx, &handle).await;
                }
                if matches!(progress, Ok(Progress::Done(_) | Progress::Noted(_))) && !*has_finished {
                    drain.undo(cx, &Value::None).await.unwrap();
                    *has_finished = true;
                }
            }
            let is_over = steps.iter().all(|(_, progress, has_finished)| *has_finished || progress.is_err());
            let left: Vec<usize> = steps.iter().map(|(_, progress, _)| pods_left(progress)).collect();
            if left != last {
                last = left;
                changed = clock.now();
            }
            if is_over || clock.now() > changed + self.patience {
                return steps.into_iter().map(|(_, _, has_finished)| has_finished).collect();
            }
            clock.sleep(Duration::from_secs(2)).await;
        }
    }

    /// Makes the changes that a forecast proposes. Two of them can contain the same command.
    async fn fix(&mut self, changes: &[&str]) {
        let client = self.ports.kube.clone().unwrap();
        let budgets = |namespace: &str| Api::<PodDisruptionBudget>::namespaced(client.clone(), namespace);
        // In this order, budgets are deleted before others are patched.
        let commands: BTreeSet<&str> = changes.iter().flat_map(|change| change.split(" && ")).collect();
        for command in commands {
            match command.split(' ').collect::<Vec<&str>>()[..] {
                ["kubectl", "delete", "pdb", name, "-n", namespace, "--ignore-not-found"] => {
                    budgets(namespace).delete(name, &DeleteParams::default()).await.unwrap();
                }
                ["kubectl", "patch", "pdb", name, "-n", namespace, "--type=merge", "-p", patch] => {
                    let patch: Json = serde_json::from_str(patch.trim_matches('\'')).unwrap();
                    let patch = Patch::Merge(&patch);
                    budgets(namespace).patch(name, &PatchParams::default(), &patch).await.unwrap();
                }
                ["`--set", "emptydir=delete`", ..] => self.options.emptydir = true,
                ["`--set", "unmanaged=delete`", ..] => self.options.unmanaged = true,
                ["the", "changes", "for", "the", "other", "drains", ..] => {}
                _ => panic!("the forecast proposes `{command}`"),
            }
        }
    }

    /// Forecasts the drains, and performs them until one is blocked. Then makes the proposed changes, which must help.
    pub(crate) async fn compare(mut self) -> Comparison {
        let seed = self.seed;
        let mut comparison = Comparison::default();
        let forecasts = self.forecast().await;
        let mut rest = forecasts.as_slice();
        for batch in self.batches.clone() {
            let (now, later) = rest.split_at(batch.len());
            rest = later;
            let finished = self.drain(&batch).await;
            let has_blocked = now.iter().any(|forecast| forecast.verdict == DrainVerdict::Blocked);
            for (forecast, has_finished) in now.iter().zip(&finished) {
                // A slow drain may wait until the other node of its batch is back, which is now blocked.
                if has_blocked && forecast.verdict == DrainVerdict::Slow {
                    continue;
                }
                *comparison.drains.entry((forecast.verdict, *has_finished)).or_default() += 1;
                if *has_finished == (forecast.verdict == DrainVerdict::Blocked) {
                    comparison.wrong.push(format!(
                        "KUP_SEED={seed}: finished is {has_finished}, and the forecast was {forecast:?}"
                    ));
                }
            }
            if finished.iter().all(|has_finished| *has_finished) {
                continue;
            }
            if comparison.wrong.is_empty() {
                // The changes belong together, also those for later drains.
                let causes = forecasts.iter().flat_map(|forecast| &forecast.causes);
                let fixes: Vec<&str> =
                    causes.map(|cause| &*cause.fix).filter(|fix| !fix.is_empty()).collect();
                // The advice for a stranded replica needs a new machine, which this test cannot add.
                if fixes.iter().any(|fix| fix.contains("is already Pending, so add a node")) {
                    break;
                }
                self.fix(&fixes).await;
                self.ports.clock.sleep(self.settle).await;
                let left = batch.iter().zip(&finished).filter(|(_, has_finished)| !**has_finished);
                let left: Vec<String> = left.map(|(node, _)| node.clone()).collect();
                if self.drain(&left).await.contains(&false) {
                    comparison.wrong.push(format!("KUP_SEED={seed}: the fixes did not help: {now:?}"));
                }
            }
            break;
        }
        comparison
    }
}
