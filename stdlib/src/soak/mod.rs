//! Tests the canaries before the other nodes begin. Kubernetes moves no pod back to an uncordoned node, so a soak tests
//! workloads only with `canary_pods`. [`engine::soak`] has the order of the parts.
//!
//! Like a checkpoint, the soak is not a separate step. It records pods before it evicts them, so that a resume evicts nothing
//! twice.

mod moves;

use std::collections::BTreeSet;
use std::time::Duration;

use async_trait::async_trait;
use engine::plan::{Plan, StepId};
use engine::problem::Reason;
use engine::soak::{SoakPart, SoakPhase, SoakReport, SoakTask};
use runtime::action::Context;
use runtime::failed_read::{OrLog, retried};
use runtime::node_tests::CheckpointMoment;
use runtime::session::Session;
use runtime::soak::SoakRunner;
use runtime::step_warnings::warn_in_step;
use runtime::workloads::OnWait;

use crate::api::{self, ListSource};
use crate::node::drain::pods::pods_on;
use crate::node::old_workers;
use crate::node_test::repeat;
use crate::verb::{Result, duration_value, first_of};
use crate::workloads::WorkloadWatch;
use crate::workloads::health::crashes;

/// The time between two looks for crashes, which send no request.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// A checkpoint starts a pod and lists all workloads, so a soak has about this many, within these intervals.
const CHECKPOINTS: u32 = 10;
const SHORTEST_INTERVAL: Duration = Duration::from_secs(60);
const LONGEST_INTERVAL: Duration = Duration::from_secs(15 * 60);

/// How many workloads or nodes a report names in one list.
const MOST_NAMED: usize = 8;

pub(crate) struct CanarySoakRunner;

/// A part of a soak, with its run.
struct Soak<'a> {
    cx: &'a Context,
    plan: &'a Plan,
    task: &'a SoakTask,
    waiting: OnWait<'a>,
}

#[async_trait]
impl SoakRunner for CanarySoakRunner {
    async fn perform(
        &self,
        cx: &Context,
        plan: &Plan,
        task: &SoakTask,
        waiting: OnWait<'_>,
    ) -> Result<SoakReport> {
        let soak = Soak { cx, plan, task, waiting };
        match &task.part {
            SoakPart::Choose(workloads) => retried(&cx.ports, || soak.choose(workloads)).await,
            SoakPart::Start => soak.begin().await,
            SoakPart::Watch { rest, tests } => soak.watch(Duration::from_millis(*rest), tests).await,
        }
    }

    async fn stop_steering(&self, session: &Session) -> Result<()> {
        retried(&session.ports, || old_workers::stop_steering(&session.ports)).await
    }
}

impl Soak<'_> {
    /// Returns the whole soak time.
    fn time(&self) -> Duration {
        Duration::from_millis(self.plan.lanes(self.task.each).map_or(0, |lanes| lanes.soak))
    }

    fn canaries(&self) -> String {
        first_of(&self.task.nodes, MOST_NAMED)
    }

    async fn begin(&self) -> Result<SoakReport> {
        let mut parts = self.move_pods().await?;
        parts.extend(self.describe_pods().await.or_log().flatten());
        if !self.time().is_zero() {
            parts.push(format!("soaking for {}", duration_value(self.time())));
        }
        Ok(self.task.report(SoakPhase::Started, parts.join("; ")))
    }

    /// Says what runs on the canaries, unless they are not cluster nodes.
    async fn describe_pods(&self) -> Result<Option<String>> {
        let nodes = &self.task.nodes;
        if !nodes
            .iter()
            .any(|name| self.cx.inventory.nodes.get(name).is_some_and(|node| !node.outside_cluster))
        {
            return Ok(None);
        }

        let kube = api::client(&self.cx.ports)?;
        let mut workloads = BTreeSet::new();
        for node in nodes {
            for pod in pods_on(&kube, node, ListSource::Cache).await?.iter() {
                let stays =
                    pod.is_static || pod.owner.as_ref().is_some_and(|owner| owner.kind == "DaemonSet");
                if !stays && !pod.is_finished && pod.end.is_none() {
                    workloads.insert(pod.contents.workload.clone());
                }
            }
        }

        let pods = if workloads.is_empty() {
            "only DaemonSet and static pods".to_string()
        } else {
            format!("pods of {}", first_of(&Vec::from_iter(workloads), MOST_NAMED))
        };
        let run = if nodes.len() == 1 { "runs" } else { "run" };
        Ok(Some(format!("{} {run} {pods}", self.canaries())))
    }

    /// Waits for the moved pods and for the `rest` of the soak time, and fails at the first regression.
    async fn watch(&self, rest: Duration, tests: &[StepId]) -> Result<SoakReport> {
        // A slow start must not use up the soak.
        self.await_moved_pods().await?;
        let end = self.cx.ports.clock.now() + rest;
        if self.time().is_zero() {
            return Ok(self.task.report(SoakPhase::Passed, String::new()));
        }
        self.watch_until(end).await?;

        (self.waiting)("running the final checks".into());
        self.checkpoint().await?;
        let mut tested = Vec::new();
        for id in tests {
            let test = self.plan.step(*id);
            let Some(node) = test.node.clone().filter(|node| !tested.contains(node)) else { continue };
            match repeat::test_again(self.cx, test, self.waiting).await {
                Ok(true) => tested.push(node),
                Ok(false) => {}
                Err(failure) => return Ok(self.task.failed(*id, failure)),
            }
        }
        self.refuse_crashes().await?;

        let mut text = format!("the {} soak is over", duration_value(self.time()));
        if !tested.is_empty() {
            text += &format!("; {} passed the node test again", first_of(&tested, MOST_NAMED));
        }
        Ok(self.task.report(SoakPhase::Passed, text))
    }

    async fn watch_until(&self, end: Duration) -> Result<()> {
        let clock = &self.cx.ports.clock;
        let interval = (self.time() / CHECKPOINTS).clamp(SHORTEST_INTERVAL, LONGEST_INTERVAL);
        let mut next_checkpoint = clock.now() + interval;

        while clock.now() < end {
            self.refuse_crashes().await?;
            if clock.now() >= next_checkpoint && clock.now() + SHORTEST_INTERVAL / 2 < end {
                // A long soak must outlive a lost connection. Only its last checkpoint needs an answer.
                match self.checkpoint().await {
                    Err(failure) if failure.findings.is_empty() && !failure.reason().is_lasting() => {
                        warn_in_step(format!("during the soak: {}", failure.message))
                    }
                    result => result?,
                }
                next_checkpoint = clock.now() + interval;
            }
            (self.waiting)(Reason::default());
            clock.sleep(POLL_INTERVAL.min(end.saturating_sub(clock.now()))).await;
        }
        Ok(())
    }

    async fn refuse_crashes(&self) -> Result<()> {
        let Some(watch) = WorkloadWatch::of(self.cx) else { return Ok(()) };
        crashes::refuse_crashes(watch).await
    }

    async fn checkpoint(&self) -> Result<()> {
        let Some(tests) = &self.cx.node_tests else { return Ok(()) };
        tests.checkpoint(self.cx, self.task.step, CheckpointMoment::Soak, self.waiting).await
    }
}
