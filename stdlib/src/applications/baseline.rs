//! Judges all workloads for `wait workloads`, with the rules of the waits after a drain. So it does not wait for a workload that a
//! user has accepted or exempted, or for the pods of a node that is left out.

use dsl::program::Property;
use engine::applications::{Baseline, Count, Noted};
use engine::plan::{self, Plan};

use super::controller::{parts, title};
use super::pods::{Pod, Role, Workload, WorkloadId};
use super::waiting::{Look, Obstacle};
use super::{State, Watch};
use crate::finding::NOT_RECOVERED;
use crate::verb::*;

/// The timeout in the header of `wait workloads`. Any other one is the choice of the playbook, and replaces `recovery_timeout`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// A workload as its controller reports it.
pub(crate) struct Reported {
    /// `NAMESPACE/KIND/NAME`.
    pub(crate) name: String,
    pub(crate) now: Count,
    /// Its count in the baseline. A new workload has none.
    pub(crate) before: Option<Count>,
    /// Whether an annotation of the controller exempts it.
    pub(crate) is_ignored: bool,
}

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

impl Reported {
    fn describe(&self, before: u32) -> String {
        let Count { ready, wanted, .. } = self.now;
        format!("{}: {ready} of {wanted} pods are ready (was {before})", title(&self.name))
    }
}

impl State {
    /// Returns the most ready pods that the run has noted for a workload, without those that were scaled away.
    fn noted_pods(&self, workload: &Reported) -> u32 {
        let counts = workload.before.iter().chain(self.notes.counts.get(&workload.name));
        counts.map(|count| count.kept(workload.now.wanted)).max().unwrap_or(0).min(workload.now.wanted)
    }

    /// Returns why kup does not wait for a workload that has fewer ready pods than `before`.
    fn excuse(&self, workload: &Reported, before: u32) -> Option<String> {
        let Reported { name, now, .. } = workload;
        if workload.is_ignored || self.pods.workloads.get(name).is_some_and(|own| own.has_ignored_pods) {
            return Some("it is exempt by annotation".to_string());
        }
        if let Some(node) = self.notes.unawaited.get(name) {
            return Some(format!("`health` is `warn` on {node}"));
        }

        let displaced = self.pods.workloads.get(name).map_or(0, Workload::displaced);
        if displaced > 0 && now.ready + displaced >= now.wanted {
            return Some("its other pods have a negative priority and are unschedulable".to_string());
        }

        let mut need = before;
        if self.notes.accepted.contains(name) {
            // The watch has no count for it.
            need = 0;
        } else if self.notes.before_accepting.contains_key(name) {
            need = self.notes.counts.get(name).map_or(0, |count| count.kept(now.wanted));
        }
        if now.ready >= need {
            return Some("this was accepted".to_string());
        }

        let is_enough = now.ready + self.pods_of_left_out_nodes(workload) >= now.wanted;
        let nodes: Vec<&str> = self.notes.left_out_nodes.iter().map(String::as_str).collect();
        is_enough.then(|| format!("the run excludes {}", plan::names(&nodes)))
    }

    /// Returns how many missing pods of a workload belong to nodes that are left out.
    fn pods_of_left_out_nodes(&self, workload: &Reported) -> u32 {
        let pods = match parts(&workload.name) {
            (_, "DaemonSet", _) => self.notes.left_out_nodes.len() as u32,
            _ => self.notes.left_out.get(&workload.name).copied().unwrap_or(0),
        };
        let Some(index) = self.pods.id_of(&workload.name) else { return pods };

        let missing = workload.now.wanted.saturating_sub(workload.now.ready);
        pods.max(self.unready_on_left_out_nodes(index)).min(self.without_new_node(index, missing))
    }

    /// Returns how many pods of a workload are on nodes that are left out, and are not Ready.
    pub(super) fn unready_on_left_out_nodes(&self, index: WorkloadId) -> u32 {
        let there = self.notes.left_out_nodes.iter().flat_map(|node| self.pods.all_on(node));
        there.filter(|pod| pod.workload == index && pod.ready_since.is_none()).count() as u32
    }

    /// Returns how many of the `missing` pods of a workload have not found a node in service. The others must start there.
    pub(super) fn without_new_node(&self, index: WorkloadId, missing: u32) -> u32 {
        let elsewhere = self.unready_in_service(index).filter(|pod| !pod.is_homeless).count();
        missing.saturating_sub(elsewhere as u32)
    }

    fn unready_in_service(&self, index: WorkloadId) -> impl Iterator<Item = &Pod> {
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

    /// Returns whether a checkpoint ignores a degraded workload: it is exempt, or another node than `own_node` still waits for it.
    pub(crate) fn excuses(&self, workload: &Reported, before: u32, own_node: Option<&str>) -> bool {
        let state = self.state();
        let mut others = state.notes.nodes.iter().filter(|(node, _)| Some(node.as_str()) != own_node);
        let is_awaited = others.any(|(_, note)| note.is_back && note.takes.contains_key(&workload.name));
        is_awaited || (workload.now.ready < before && state.excuse(workload, before).is_some())
    }

    /// Lets the time limit of a step begin again.
    pub(crate) fn forget_wait(&self, cx: &Context) {
        self.state().waits.remove(&cx.key);
    }

    /// Compares all workloads with their notes. Fails if one of them has stopped making progress. `remark` ends each reason.
    pub(crate) async fn judge_all(&self, cx: &Context, all: &[Reported], remark: &str) -> Result<Verdict> {
        // Find the workloads with fewer ready pods than before.
        let mut short = Vec::new();
        for workload in all {
            let before = self.state().noted_pods(workload);
            if workload.now.ready < before {
                short.push((workload, before));
            }
        }

        let Some((first, before)) = short.first() else { return Ok(Verdict::Passes(Vec::new())) };
        if self.settings.only_warns {
            let warn = |(workload, before): &(&Reported, u32)| {
                format!("{}; `health` is `warn`", workload.describe(*before))
            };
            return Ok(Verdict::Passes(short.iter().map(warn).collect()));
        }

        // A run without drains begins to follow the pods only now.
        if let Some(Look::Unknown(why)) = self.look_without_pods(&cx.key) {
            return Ok(Verdict::Waits(Reason::from(first.describe(*before)).because(why)));
        }

        let (mut obstacles, warnings) = self.sort_shortages(cx, &short, remark);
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

    /// Returns an obstacle or a warning for each workload that has fewer ready pods than the number beside it.
    fn sort_shortages(
        &self,
        cx: &Context,
        short: &[(&Reported, u32)],
        remark: &str,
    ) -> (Vec<Obstacle>, Vec<String>) {
        let mut state = self.state();
        // These notes belong to no node, so its name is empty.
        self.count_accepted(&mut state, "");

        // The `timeout` of the step replaces `recovery_timeout` if the playbook has set it.
        if let Some(wait) = state.waits.get_mut(&cx.key) {
            // A playbook without drains has no `recovery_timeout`.
            let has_own_limit = cx.timeout != DEFAULT_TIMEOUT || self.settings.recovery_timeout == 0;
            wait.limit = has_own_limit.then_some(cx.timeout);
        }

        let mut obstacles = Vec::new();
        let mut warnings = Vec::new();
        for (workload, before) in short {
            let text = workload.describe(*before);
            if let Some(excuse) = state.excuse(workload, *before) {
                warnings.push(format!("{text}; {excuse}"));
                continue;
            }
            // Note the earlier size, or a later process would take the shortage as normal.
            if state.pods.workloads.get(&workload.name).is_some_and(|own| own.role == Role::Moves) {
                self.count_once(&mut state, "", &workload.name, Count { ready: *before, ..workload.now });
            }
            obstacles.push(state.obstacle_of(&workload.name, text + remark, self.now()));
        }
        (obstacles, warnings)
    }
}
