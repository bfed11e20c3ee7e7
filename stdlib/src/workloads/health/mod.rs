//! Decides whether a workload is as healthy as before, and if not, whether the run is at fault. `wait applications`, `wait pods`,
//! `wait workloads`, `check workloads` and cluster checkpoints all ask [`judge`].
//!
//! ```text
//! controller_status  workloads as their controllers report them
//! watch_after_crash  how long a pod must stay up after an exit
//! habits             recognizes the exits that a workload had before the run
//! attribution        finds the pods that fail through no fault of the run
//! stability          decides whether the run makes a pod crash
//! evidence           collects what the watch knows about one workload
//! history            turns pod changes into the journal's history: crashes, rollouts and evictions
//! crashes            holds good pods after one crash, and pauses after the next
//! ```
//!
//! Ready says little about a pod that crashes every minute, so the journal keeps each workload's crashes and rollouts. An excuse
//! covers single pods, never a whole workload.

pub(super) mod attribution;
pub(crate) mod controller_status;
pub(crate) mod crashes;
pub(super) mod evidence;
mod habits;
pub(super) mod history;
mod stability;
mod watch_after_crash;

use std::fmt;

use engine::workload_history::UnrelatedCause;
use engine::workloads::ReplicaCount;

/// The known facts about a workload. A caller leaves out the excuses that it does not grant.
#[derive(Clone, Debug, Default)]
pub(crate) struct WorkloadEvidence {
    /// Its size before the run.
    pub(crate) before: ReplicaCount,
    pub(crate) now: ReplicaCount,
    pub(crate) is_exempt: bool,
    /// A node with `health=warn` from which its pods were evicted.
    pub(crate) unawaited_on: Option<String>,
    /// The number of ready pods that a user has accepted.
    pub(crate) accepted: Option<u32>,
    /// Its pods that have a negative priority and find no node.
    pub(crate) displaced: u32,
    pub(crate) unrelated: Option<UnrelatedPods>,
    /// Its pods that the excluded nodes account for.
    pub(crate) excluded: u32,
    /// Its pods for which another step waits.
    pub(crate) awaited_elsewhere: u32,
    /// Its pods that NotReady or cordoned nodes account for. Only checkpoints grant this, because later waits cover the nodes.
    pub(crate) on_absent_nodes: u32,
    /// Whether its pod template has changed. Only checkpoints grant this, because the run's own rollouts have their own waits.
    pub(crate) has_new_template: bool,
    pub(crate) stability: WorkloadStability,
}

/// The pods that a workload lacks through no fault of the run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnrelatedPods {
    pub(crate) cause: UnrelatedCause,
    pub(crate) pods: u32,
    /// The number of its other pods.
    pub(crate) others: u32,
}

/// Whether the run's changes make a workload crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum WorkloadStability {
    #[default]
    Stable,
    /// A pod crashes, but waiting will not show whether the run is the cause.
    Undecided,
    /// A pod has crashed, and has not stayed up for long since.
    Unproven,
    Repeating,
}

/// The health of a workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum WorkloadHealth {
    Healthy,
    /// It lacks pods, but kup does not wait for them.
    Excused(MissingPodExcuse),
    Degraded,
    /// It has its pods, but one of them may crash again.
    Suspect,
    /// It has regressed, even if its pods are Ready now.
    Crashing,
}

/// Why kup does not wait for missing pods.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum MissingPodExcuse {
    Exempt,
    OnlyWarns(String),
    NewTemplate,
    Displaced,
    Accepted,
    Unrelated(UnrelatedCause),
    Excluded,
    AbsentNodes,
    AwaitedElsewhere,
}

pub(crate) fn judge(evidence: &WorkloadEvidence) -> WorkloadHealth {
    let is_waived = evidence.is_exempt || evidence.unawaited_on.is_some() || evidence.accepted.is_some();
    let stability = if is_waived { WorkloadStability::Stable } else { evidence.stability };

    match (stability, judge_numbers(evidence)) {
        (WorkloadStability::Repeating, _) => WorkloadHealth::Crashing,
        (WorkloadStability::Unproven, WorkloadHealth::Healthy | WorkloadHealth::Excused(_)) => {
            WorkloadHealth::Suspect
        }
        (WorkloadStability::Unproven | WorkloadStability::Undecided | WorkloadStability::Stable, health) => {
            health
        }
    }
}

fn judge_numbers(evidence: &WorkloadEvidence) -> WorkloadHealth {
    let ReplicaCount { ready, wanted, .. } = evidence.now;
    let mut needed = evidence.had();
    if ready >= needed {
        return WorkloadHealth::Healthy;
    }

    if evidence.is_exempt {
        return WorkloadHealth::Excused(MissingPodExcuse::Exempt);
    }
    if let Some(node) = &evidence.unawaited_on {
        return WorkloadHealth::Excused(MissingPodExcuse::OnlyWarns(node.clone()));
    }
    if evidence.has_new_template {
        return WorkloadHealth::Excused(MissingPodExcuse::NewTemplate);
    }

    // These can mean the same pods, so they do not add up.
    let mut limits = vec![(MissingPodExcuse::Displaced, wanted.saturating_sub(evidence.displaced))];
    limits.extend(evidence.accepted.map(|accepted| (MissingPodExcuse::Accepted, accepted)));
    limits.extend(
        evidence.unrelated.map(|found| (MissingPodExcuse::Unrelated(found.cause), found.lower(needed))),
    );
    for (excuse, limit) in limits {
        needed = needed.min(limit);
        if ready >= needed {
            return WorkloadHealth::Excused(excuse);
        }
    }

    if ready + evidence.excluded >= needed {
        WorkloadHealth::Excused(MissingPodExcuse::Excluded)
    } else if ready + evidence.on_absent_nodes >= needed {
        WorkloadHealth::Excused(MissingPodExcuse::AbsentNodes)
    } else if ready + evidence.excluded + evidence.awaited_elsewhere >= needed {
        WorkloadHealth::Excused(MissingPodExcuse::AwaitedElsewhere)
    } else {
        WorkloadHealth::Degraded
    }
}

impl WorkloadEvidence {
    /// Returns whether the workload lacks pods without an excuse, whether or not it also crashes.
    pub(crate) fn is_degraded(&self) -> bool {
        judge_numbers(self) == WorkloadHealth::Degraded
    }

    /// Returns how many ready pods it had, without those that were scaled away.
    pub(crate) fn had(&self) -> u32 {
        self.before.kept(self.now.wanted).min(self.now.wanted)
    }
}

impl UnrelatedPods {
    /// Returns how many of the `needed` pods remain. The extra pods of a rollout must not excuse any other pod.
    pub(crate) fn lower(self, needed: u32) -> u32 {
        needed.min(self.others.max(needed.saturating_sub(self.pods)))
    }
}

impl fmt::Display for MissingPodExcuse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            MissingPodExcuse::Exempt => "it is exempt by annotation",
            MissingPodExcuse::OnlyWarns(node) => return write!(f, "`health` is `warn` on {node}"),
            MissingPodExcuse::NewTemplate => "it is rolling out",
            MissingPodExcuse::Displaced => "its other pods have a negative priority and are unschedulable",
            MissingPodExcuse::Accepted => "this was accepted",
            MissingPodExcuse::Unrelated(cause) => cause.text(),
            MissingPodExcuse::Excluded => "its other pods belong to excluded nodes",
            MissingPodExcuse::AbsentNodes => "its other pods belong to unavailable nodes",
            MissingPodExcuse::AwaitedElsewhere => "another step is waiting for it",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of_four(ready: u32) -> WorkloadEvidence {
        let before = ReplicaCount { ready: 4, wanted: 4, may_stop: false };
        WorkloadEvidence { before, now: ReplicaCount { ready, ..before }, ..WorkloadEvidence::default() }
    }

    #[test]
    fn the_surge_pods_of_a_broken_rollout_excuse_no_old_pod() {
        let unrelated = Some(UnrelatedPods { cause: UnrelatedCause::Rollout, pods: 2, others: 3 });
        let excused = WorkloadHealth::Excused(MissingPodExcuse::Unrelated(UnrelatedCause::Rollout));
        assert_eq!(judge(&WorkloadEvidence { unrelated, ..of_four(3) }), excused);
        assert_eq!(judge(&WorkloadEvidence { unrelated, ..of_four(2) }), WorkloadHealth::Degraded);
    }

    #[test]
    fn only_a_user_can_excuse_repeated_crashes() {
        let crashing = WorkloadEvidence {
            stability: WorkloadStability::Repeating,
            has_new_template: true,
            ..of_four(4)
        };
        assert_eq!(judge(&crashing), WorkloadHealth::Crashing);
        assert_eq!(
            judge(&WorkloadEvidence { accepted: Some(4), ..crashing.clone() }),
            WorkloadHealth::Healthy
        );
        assert_eq!(judge(&WorkloadEvidence { is_exempt: true, ..crashing }), WorkloadHealth::Healthy);
    }
}
