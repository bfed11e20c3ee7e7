//! Judges the workloads of some controllers for `wait pods`, with the rules of the waits after a drain.

use super::baseline::Verdict;
use super::follow::Sight;
use super::health::Evidence;
use super::pods::WorkloadId;
use super::waiting::Look;
use super::workloads::Moment;
use super::{State, Watch};
use crate::verb::*;

impl State {
    /// Returns whether a workload lacks pods that it had, or has further ones that are not Ready yet. The playbook may have created them.
    fn lacks_pods(&self, index: WorkloadId, node: &str, now: Duration) -> bool {
        let mut evidence = Evidence { unawaited_on: None, ..self.watched_evidence(index, now) };
        let existing = if evidence.accepted.is_some() { 0 } else { self.pods.workloads[index].living };
        let needed = evidence.had().saturating_sub(self.taken_by_others(index, node, 0)).max(existing);

        evidence.before.ready = needed;
        evidence.now.wanted = evidence.now.wanted.max(needed);
        evidence.is_degraded()
    }
}

impl Watch {
    /// Looks at the workloads of controllers with the names `NAMESPACE/KIND/NAME`. Fails if one of them has stopped making progress.
    /// Returns `None` if kup may not list all pods. The playbook has asked for this wait, so `health=warn` does not end it.
    pub(crate) async fn judge_owners(&self, cx: &Context, owners: &[String]) -> Result<Option<Verdict>> {
        if self.state().sight == Sight::Forbidden {
            return Ok(None);
        }
        if let Some(Look::Unknown(why)) = self.look_without_pods(&cx.key) {
            return Ok(Some(Verdict::Waits(Reason::from("listing the cluster's pods").because(why))));
        }

        let mut workloads: Vec<WorkloadId> =
            owners.iter().filter_map(|owner| self.state().pods.id_of_owner(owner)).collect();
        match self.read_controllers(&workloads, Moment::Look).await {
            Err(failure) if failure.class == Class::Transient => {
                return Ok(Some(Verdict::Waits(failure.reason())));
            }
            answer => answer?,
        }

        self.refuse_crashes().await?;

        let node = args::node_of(cx)?;
        let obstacle = {
            let mut state = self.state();
            self.count_accepted(&mut state, node);
            if let Some(wait) = state.waits.get_mut(&cx.key) {
                wait.limit = Some(cx.timeout);
            }
            let suspect = state.suspect(|index| workloads.contains(&index), self.now());
            workloads.retain(|index| state.lacks_pods(*index, node, self.now()));
            state.first_shortage(workloads, self.now()).or(suspect)
        };
        let Some(obstacle) = obstacle else { return Ok(Some(Verdict::Passes(Vec::new()))) };

        // The timeout of this step also runs while its pods make progress.
        let mut reason = self.explain(&cx.key, obstacle).await?;
        reason.awaited = None;
        Ok(Some(Verdict::Waits(reason)))
    }
}
