//! What the user allows a drain to delete, and for which pods it waits instead.

use std::collections::BTreeSet;
use std::time::Duration;

use dsl::program::VerbKind;
use engine::plan::{KEEPS_EMPTYDIRS, Plan, Step};
use engine::problem::{Failure, named};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use runtime::action::Context;
use runtime::pod;

use super::filters::AllowedEvictions;
use super::pods::DrainedPod;
use crate::args::{DrainArgs, EvictionPermission, NodeGroupArgs, VerbArgs};
use crate::finding::DATA_LOSS;
use crate::scheduling::{label_selector, selects};
use crate::verb::Result;
use crate::workloads::WorkloadWatch;

/// A plan expects that a pod of this age or less finishes while its drain waits. Such pods come and go all the time.
const SHORT_WORK: Duration = Duration::from_secs(15 * 60);

/// The permissions of one drain at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct DrainPermissions {
    allow: AllowedEvictions,
    accepted: Vec<String>,
    job_wait: Option<Duration>,
    job_selector: Option<LabelSelector>,
    timeout: Duration,
    /// Whether kup itself evicts the pods. A provider or a user's command does not spare Jobs.
    pub(super) protects_jobs: bool,
    /// The UIDs of the Jobs that have outlasted a wait of this run.
    outlasted: BTreeSet<String>,
    /// The time since the Unix epoch.
    pub(super) now: Duration,
    /// When this process of the run began. `None` in a plan.
    run_began: Option<Duration>,
    /// How long the drain has waited so far.
    pub(super) waited: Duration,
    /// The UID of the pod in which kup runs.
    pub(super) own: Option<String>,
}

impl DrainPermissions {
    /// Returns the permissions of a step that is probed, or that runs.
    pub(crate) fn of(cx: &Context) -> Result<DrainPermissions> {
        let clock = &cx.ports.clock;
        let run_began = cx.workloads.as_ref().map(|_| clock.wall().saturating_sub(clock.now()));
        Ok(DrainPermissions {
            run_began,
            protects_jobs: true,
            outlasted: WorkloadWatch::of(cx).map(WorkloadWatch::outlasted_jobs).unwrap_or_default(),
            ..DrainPermissions::new(&DrainArgs::of(cx)?, cx.accepted.clone(), cx.timeout, clock.wall())?
        })
    }

    /// Returns the permissions of a step in a plan.
    pub(crate) fn of_step(plan: &Plan, step: &Step, now: Duration) -> Result<DrainPermissions> {
        let accepted = plan.accepted_for(step, &[]);
        let drain = DrainArgs::of_planned(step);
        let permissions = DrainPermissions::new(&drain, accepted, Duration::from_millis(step.timeout), now)?;
        if NodeGroupArgs::is_of(step) {
            return Ok(permissions.without_waits());
        }
        Ok(DrainPermissions { protects_jobs: step.kind == VerbKind::Drain, ..permissions })
    }

    /// Returns the same permissions for the drain of a provider, which waits for the end of no pod.
    pub(super) fn without_waits(self) -> DrainPermissions {
        DrainPermissions { timeout: Duration::ZERO, protects_jobs: false, ..self }
    }

    /// Returns whether the drain can wait for the end of pods.
    pub(super) fn can_wait(&self) -> bool {
        !self.timeout.is_zero()
    }

    fn new(
        drain: &DrainArgs,
        accepted: Vec<String>,
        timeout: Duration,
        now: Duration,
    ) -> Result<DrainPermissions> {
        let allow = AllowedEvictions {
            emptydir: drain.emptydir == EvictionPermission::Delete,
            unmanaged: drain.unmanaged == EvictionPermission::Delete,
        };

        let job_selector = match &drain.job_selector {
            Some(text) => Some(label_selector::parse(text).ok_or_else(|| wrong_selector(text))?),
            None => None,
        };
        let job_wait = drain.job_wait.or(job_selector.as_ref().map(|_| timeout));

        let own = pod::uid();
        Ok(DrainPermissions {
            allow,
            accepted,
            job_wait,
            job_selector,
            timeout,
            now,
            own,
            ..DrainPermissions::default()
        })
    }

    /// Returns the name under which a person has accepted that a pod loses its data.
    pub(crate) fn acceptance(&self, pod: &DrainedPod) -> Option<String> {
        self.acceptance_of_work(pod).filter(|_| !self.accepted.iter().any(|name| name == KEEPS_EMPTYDIRS))
    }

    /// The same for its Job or its virtual machine. `emptydir=refuse` does not override this.
    pub(super) fn acceptance_of_work(&self, pod: &DrainedPod) -> Option<String> {
        if self.accepted.is_empty() {
            return None;
        }
        let kind = DATA_LOSS.here("").kind;
        let places = [pod.contents.workload.as_str(), ""];
        places.into_iter().map(|place| named(&kind, place)).find(|name| self.accepted.contains(name))
    }

    /// Returns whether kup runs in a pod. It loses nothing, because the pod that replaces it restores the run.
    pub(super) fn is_own(&self, pod: &DrainedPod) -> bool {
        self.own.as_ref() == Some(&pod.target.uid)
    }

    /// Returns what the drain may delete with a pod.
    pub(super) fn allowed_for(&self, pod: &DrainedPod) -> AllowedEvictions {
        let emptydir = self.allow.emptydir || self.is_own(pod) || self.acceptance(pod).is_some();
        AllowedEvictions { emptydir, ..self.allow }
    }

    /// Returns how long a pod has existed, if this is known.
    pub(crate) fn age(&self, pod: &DrainedPod) -> Option<Duration> {
        pod.contents.created.map(|created| self.now.saturating_sub(created))
    }

    /// Returns whether `job_selector` chooses a pod.
    pub(super) fn is_selected(&self, pod: &DrainedPod) -> bool {
        let (Some(selector), labels @ Some(_)) = (&self.job_selector, pod.contents.labels.as_ref()) else {
            return false;
        };
        selects(selector, labels)
    }

    /// Returns how long the drain waits in total for the end of a Job or of a pod without a controller, unless this time is over.
    pub(super) fn wait_for(&self, pod: &DrainedPod, is_refused: bool) -> Option<JobWait> {
        let contents = &pod.contents;
        let is_chosen =
            if self.job_selector.is_some() { self.is_selected(pod) } else { contents.ends_by_itself };
        // A failure would uncordon the node, and the next such pod could then arrive.
        let may_leave = match self.run_began {
            Some(began) => contents.ends_by_itself || contents.created.is_some_and(|created| created > began),
            None => contents.ends_by_itself && self.age(pod).is_some_and(|age| age <= SHORT_WORK),
        };

        let (limit, is_default) = match self.job_wait {
            Some(limit) if is_chosen => (limit, false),
            _ if is_refused && may_leave => (self.timeout, false),
            _ if !is_refused && self.is_due_a_wait(pod) => (self.timeout / 5 * 4, true),
            _ => return None,
        };
        (self.waited < limit).then_some(JobWait { limit, is_default })
    }

    /// Returns whether the drain has waited for the Job of a pod in vain.
    pub(super) fn has_outlasted(&self, pod: &DrainedPod) -> bool {
        let is_refused = false;
        self.is_due_a_wait(pod)
            && !pod.is_finished
            && !self.waited.is_zero()
            && self.wait_for(pod, is_refused).is_none()
    }

    /// Returns whether a pod gets the wait that each Job gets once in a run.
    fn is_due_a_wait(&self, pod: &DrainedPod) -> bool {
        // An idle runner of GitHub Actions never ends, and its replacement has another owner, so it would hold every node.
        let is_runner = pod.owner.as_ref().is_some_and(|owner| owner.kind == "EphemeralRunner");
        let is_running = pod.contents.ends_by_itself && pod.end.is_none();
        self.protects_jobs && is_running && !is_runner && !self.outlasted.contains(pod.job_uid())
    }
}

/// The wait of a drain for the end of a pod.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JobWait {
    pub(crate) limit: Duration,
    /// Whether it is the one that a Job gets once in a run, and after which the pod may be evicted.
    pub(crate) is_default: bool,
}

fn wrong_selector(text: &str) -> Failure {
    Failure::last(format!("`job_selector` is not a valid label selector: `{text}`"))
        .with_hint("use comma-separated requirements such as `KEY=VALUE`, `KEY`, `!KEY` or `KEY in (A,B)`")
        .for_certain()
}
