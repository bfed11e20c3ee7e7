//! `wait applications`: waits until all that worked before the drain of a node works again. These are the workloads that had pods
//! there, the pods that stayed, the node itself, and the objects of operators.

use engine::applications::Noted;

use super::controller::title;
use super::health::{Evidence, Excuse, Health, judge};
use super::pods::WorkloadId;
use super::waiting::{Look, Obstacle};
use super::workloads::Moment;
use super::{State, Watch};
use crate::checks::MOST_NAMED;
use crate::verb::*;

pub(crate) struct WaitApplications;

#[async_trait]
impl Action for WaitApplications {
    fn needs_ssh(&self, _: &Arguments, _: &Inventory) -> bool {
        false
    }

    async fn check(&self, _: &Context) -> Result<Check> {
        Ok(needs("", ""))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        if let Some(watch) = Watch::of(cx) {
            watch.begin_wait(args::node_of(cx)?);
        }
        self.poll(cx, &Value::None).await
    }

    async fn poll(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let node = args::node_of(cx)?;
        let Some(watch) = Watch::of(cx) else { return Ok(Progress::Noted("no pods were evicted".into())) };
        Ok(match watch.judge(node, watch.look_at_recovery(node).await).await? {
            Some((mut reason, again)) => {
                reason.lets_next_begin = watch.lets_next_begin(node).await;
                pending(&Value::None, reason, again)
            }
            None => {
                Progress::Noted(watch.state().summary(node, watch.settings.only_warns_at(node), watch.now()))
            }
        })
    }
}

impl State {
    /// Returns the evidence for each workload that the drain of a node has moved.
    fn moved_from(&self, node: &str, now: Duration) -> Vec<(WorkloadId, Evidence)> {
        let Some(note) = self.notes.nodes.get(node) else { return Vec::new() };

        let mut moved = Vec::new();
        for name in note.takes.keys() {
            let Some(index) = self.pods.id_of(name) else { continue };
            // The node has its own `health` setting.
            let mut evidence = Evidence { unawaited_on: None, ..self.watched_evidence(index, now) };
            // The pods that it lacked before the drain can be the ones that are excused anyway.
            let excused =
                evidence.excluded + evidence.had() - self.without_unrelated(index, evidence.had(), now);
            let lacked = note.lacked.get(name).map_or(0, |lacked| lacked.saturating_sub(excused));
            evidence.awaited_elsewhere = lacked + self.taken_by_others(index, node, 0);
            moved.push((index, evidence));
        }
        moved
    }

    /// Returns the workloads for which a node waits after its drain.
    pub(super) fn recovering_workloads(&self, node: &str, now: Duration) -> Vec<WorkloadId> {
        let moved = self.moved_from(node, now).into_iter();
        moved.filter(|(_, evidence)| evidence.is_degraded()).map(|(index, _)| index).collect()
    }

    /// Describes one of the workloads that are `short` of pods.
    pub(super) fn first_shortage(&mut self, short: Vec<WorkloadId>, now: Duration) -> Option<Obstacle> {
        // The one that has made no progress for longest reaches its time limit first.
        let mut ranks = Vec::new();
        for index in short {
            let has_unready_pod = self.pods.unready(index).next().is_some();
            ranks.push((index, (!has_unready_pod, self.note_progress(index, now))));
        }
        let (first, _) = ranks.into_iter().min_by_key(|(_, rank)| *rank)?;
        Some(self.shortage_in_service(first, now))
    }

    /// Returns the result of the step.
    fn summary(&mut self, node: &str, only_warns: bool, now: Duration) -> Note {
        let mut warnings = self.new_warnings();
        let Some(note) = self.notes.nodes.get(node) else {
            return Note::from("no pods were recorded before the drain").with_warnings(warnings);
        };

        let mut short = Vec::new();
        for (index, mut evidence) in self.moved_from(node, now) {
            evidence.now.ready = self.pods.workloads[index].available();
            if matches!(judge(&evidence), Health::Degraded | Health::Excused(Excuse::Excluded)) {
                short.push(title(self.pods.name(index)));
            }
        }
        if !short.is_empty() {
            warnings.push(format!("kup does not wait for the pods of {}", first_of(&short, MOST_NAMED)));
        }

        let mut text = if only_warns {
            "`health` is `warn`".to_string()
        } else {
            format!("{} as healthy as before", count(note.takes.len() + note.stay.len(), "workload"))
        };
        let ended: Vec<String> = note.ends.iter().map(|name| title(name)).collect();
        if !ended.is_empty() {
            text += &format!("; evicted without waiting for a replacement: {}", first_of(&ended, MOST_NAMED));
        }
        Note::from(text).with_warnings(warnings)
    }
}

impl Watch {
    /// Removes the Jobs from the note of a node that have finished while its drain waited for them.
    pub(crate) fn forget_finished(&self, node: &str) {
        let mut state = self.state();
        let Some(mut note) = state.notes.nodes.get(node).cloned() else { return };
        note.ends.retain(|name| state.pods.on(node).any(|pod| state.pods.name(pod.workload) == name));
        self.record(&mut state, Noted { node: node.to_string(), before: Some(note), ..Noted::default() });
    }

    /// Compares the applications of a node with its note.
    pub(super) async fn look_at_recovery(&self, node: &str) -> Result<Look> {
        let Some(note) = self.state().notes.nodes.get(node).cloned() else { return Ok(Look::Ready) };
        if let Some(look) = self.look_without_pods(node) {
            return Ok(look);
        }
        if self.settings.only_warns_at(node) {
            return Ok(Look::Ready);
        }

        self.refuse_crashes().await?;

        // First the workloads, which need no request while pods are missing.
        let workloads: Vec<WorkloadId> = {
            let state = self.state();
            note.takes.keys().filter_map(|name| state.pods.id_of(name)).collect()
        };
        self.read_controllers(&workloads, Moment::Look).await?;
        let of_workloads = {
            let mut state = self.state();
            self.count_accepted(&mut state, node);
            let short = state.recovering_workloads(node, self.now());
            state.first_shortage(short, self.now())
        };
        if let Some(obstacle) = of_workloads {
            return Ok(Look::Blocked(obstacle));
        }
        self.count_healed(&mut self.state(), node, &workloads);

        // Then the node with the pods that have stayed, and the objects of operators.
        if let Some(live) = api::find_live_node(&self.kube, node).await?
            && let Some(obstacle) = self.obstacle_on_node(&live, &note).await?
        {
            return Ok(Look::Blocked(obstacle));
        }
        if let Some(obstacle) = self.state().suspect(|_| true, self.now()) {
            return Ok(Look::Blocked(obstacle));
        }
        Ok(self.obstacle_of_operators(node, &note).await?.map_or(Look::Ready, Look::Blocked))
    }
}
