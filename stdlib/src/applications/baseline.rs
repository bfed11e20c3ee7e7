//! Judges all workloads for `wait workloads`, with the rules of the waits after a drain. So it does not wait for a workload that a
//! user has accepted or exempted, or for the pods of a node that is left out.

use dsl::program::Property;
use engine::applications::{Baseline, Count, Noted};
use engine::plan::{self, Plan};

use super::controller::title;
use super::health::listed::Workloads;
use super::health::{Evidence, Excuse, Health, judge};
use super::pods::{Pod, Role, WorkloadId};
use super::waiting::{Look, Obstacle};
use super::{State, Watch};
use crate::finding::NOT_RECOVERED;
use crate::verb::*;

/// The timeout in the header of `wait workloads`. Any other one is the choice of the playbook, and replaces `recovery_timeout`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// The result of one look at all workloads.
pub(crate) enum Verdict {
    Waits(Reason),
    /// The warnings name the workloads that lack pods, and why kup does not wait for them.
    Passes(Vec<String>),
}

/// Returns whether a plan has steps that wait for workloads, other than those of a drain.
pub(super) fn is_awaited_in(plan: &Plan) -> bool {
    plan.steps.iter().any(|step| step.has(Property::AwaitsWorkloads) || step.has(Property::AwaitsPods))
}

fn describe(name: &str, evidence: &Evidence) -> String {
    let Count { ready, wanted, .. } = evidence.now;
    format!("{}: {ready} of {wanted} pods are ready (was {})", title(name), evidence.had())
}

impl State {
    /// Returns the largest size that the run has noted for a workload. A new one is not in the baseline.
    fn noted_size(&self, name: &str, baseline: &Baseline, wanted: u32) -> Count {
        let counts = baseline.workloads.get(name).into_iter().chain(self.notes.counts.get(name));
        counts.copied().max_by_key(|count| count.kept(wanted)).unwrap_or_default()
    }

    pub(super) fn unready_in_service(&self, index: WorkloadId) -> impl Iterator<Item = &Pod> {
        let left_out = &self.notes.left_out_nodes;
        self.pods
            .unready(index)
            .filter(move |pod| self.pods.node_of(pod).is_none_or(|node| !left_out.contains(node)))
    }

    fn obstacle_of(&mut self, name: &str, reason: String, now: Duration) -> Obstacle {
        let Some(index) = self.pods.id_of(name) else {
            return Obstacle::other(name, reason);
        };
        Obstacle { reason: reason.into(), ..self.shortage_in_service(index, now) }
    }

    /// Describes a workload that lacks pods. A pod on a node that is left out is the cause only if there is no other.
    pub(super) fn shortage_in_service(&mut self, index: WorkloadId, now: Duration) -> Obstacle {
        let obstacle = self.shortage(index, now);

        let pod = self.unready_in_service(index).min_by_key(|pod| (pod.is_homeless, pod.name.clone()));
        let pod = pod.map(|pod| (pod.name.to_string(), self.pods.node_of(pod).map(str::to_string)));
        Obstacle { pod: pod.or(obstacle.pod), ..obstacle }
    }
}

impl Watch {
    /// Writes a baseline to the journal.
    pub(crate) fn note_baseline(&self, baseline: Baseline) {
        self.record(&mut self.state(), Noted { baseline: Some(baseline), ..Noted::default() });
    }

    /// Returns the baseline that the journal has for a folder.
    pub(crate) fn baseline(&self, folder: &str) -> Option<Baseline> {
        self.state().notes.baselines.get(folder).cloned()
    }

    /// Returns how many pods of a workload have only just become Ready, as one in a crash loop does again and again.
    pub(crate) fn unsettled_pods(&self, name: &str) -> u32 {
        let state = self.state();
        let workload = state.pods.workloads.get(name).filter(|own| own.role == Role::Moves);
        workload.map_or(0, |own| own.available() - own.steady(self.now()))
    }

    /// Returns whether another node than `own_node` still waits for a workload.
    pub(crate) fn is_awaited_elsewhere(&self, name: &str, own_node: Option<&str>) -> bool {
        let state = self.state();
        let mut others = state.notes.nodes.iter().filter(|(node, _)| Some(node.as_str()) != own_node);
        others.any(|(_, note)| note.is_back && note.takes.contains_key(name))
    }

    /// Lets the time limit of a step begin again.
    pub(crate) fn forget_wait(&self, cx: &Context) {
        self.state().waits.remove(&cx.key);
    }

    /// Compares all workloads with their notes. Fails if one of them has stopped making progress. `remark` ends each reason.
    pub(crate) async fn judge_all(
        &self,
        cx: &Context,
        baseline: &Baseline,
        all: &Workloads,
        remark: &str,
    ) -> Result<Verdict> {
        self.refuse_crashes().await?;
        if self.state().has_listed {
            // These notes belong to no node, so its name is empty.
            self.count_accepted(&mut self.state(), "");
        }

        let mut unhealthy = Vec::new();
        for (name, workload) in all {
            let before = self.state().noted_size(name, baseline, workload.count.wanted);
            let evidence = workload.evidence(cx, name, before);
            if judge(&evidence) != Health::Healthy {
                unhealthy.push((name.as_str(), evidence));
            }
        }

        let Some((first, evidence)) = unhealthy.first() else { return Ok(Verdict::Passes(Vec::new())) };
        if self.settings.only_warns {
            let short = unhealthy.iter().filter(|(_, evidence)| evidence.now.ready < evidence.had());
            let warnings =
                short.map(|(name, evidence)| format!("{}; `health` is `warn`", describe(name, evidence)));
            return Ok(Verdict::Passes(warnings.collect()));
        }

        // A run without drains begins to follow the pods only now.
        if let Some(Look::Unknown(why)) = self.look_without_pods(&cx.key) {
            return Ok(Verdict::Waits(Reason::from(describe(first, evidence)).because(why)));
        }

        let (mut obstacles, warnings) = self.sort_shortages(cx, &unhealthy, remark);
        // The one that has made no progress for longest reaches its time limit first.
        obstacles.sort_by_key(|obstacle| (obstacle.pod.is_none(), obstacle.since));
        if obstacles.is_empty() {
            return Ok(Verdict::Passes(warnings));
        }

        // Wait for this one, or fail if its time is over.
        let first = obstacles.remove(0);
        match self.explain(&cx.key, first).await {
            Ok(reason) => Ok(Verdict::Waits(reason)),
            Err(mut failure) => {
                // One command can then accept them all.
                let others =
                    obstacles.iter().map(|other| NOT_RECOVERED.at(&other.place, other.reason.to_string()));
                failure.findings.extend(others);
                Err(failure)
            }
        }
    }

    /// Returns an obstacle or a warning for each workload that is not healthy.
    fn sort_shortages(
        &self,
        cx: &Context,
        unhealthy: &[(&str, Evidence)],
        remark: &str,
    ) -> (Vec<Obstacle>, Vec<String>) {
        let mut state = self.state();

        // The `timeout` of the step replaces `recovery_timeout` if the playbook has set it.
        if let Some(wait) = state.waits.get_mut(&cx.key) {
            // A playbook without drains has no `recovery_timeout`.
            let has_own_limit = cx.timeout != DEFAULT_TIMEOUT || self.settings.recovery_timeout == 0;
            wait.limit = has_own_limit.then_some(cx.timeout);
        }

        let mut obstacles = Vec::new();
        let mut warnings = Vec::new();
        for (name, evidence) in unhealthy {
            let text = describe(name, evidence);
            match judge(evidence) {
                // The run's summary lists unrelated trouble.
                Health::Healthy | Health::Excused(Excuse::Unrelated(_)) => {}
                Health::Excused(Excuse::Excluded) => {
                    let nodes = Vec::from_iter(state.notes.left_out_nodes.iter().map(String::as_str));
                    warnings.push(format!("{text}; the run excludes {}", plan::names(&nodes)));
                }
                Health::Excused(excuse) => warnings.push(format!("{text}; {excuse}")),
                Health::Suspect | Health::Crashing => {
                    obstacles.extend(state.suspect(|index| state.pods.name(index) == *name, self.now()));
                }
                Health::Degraded => {
                    // Note the earlier size, or a later process would take the shortage as normal.
                    if state.pods.workloads.get(*name).is_some_and(|own| own.role == Role::Moves) {
                        self.count_once(
                            &mut state,
                            "",
                            name,
                            Count { ready: evidence.had(), ..evidence.now },
                        );
                    }
                    obstacles.push(state.obstacle_of(name, text + remark, self.now()));
                }
            }
        }
        (obstacles, warnings)
    }
}
