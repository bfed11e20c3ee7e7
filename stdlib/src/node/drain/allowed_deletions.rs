//! What the user allows a drain to delete, and for which pods it waits instead.

use std::time::Duration;

use engine::plan::{Plan, Step};
use engine::problem::{Failure, named};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use runtime::action::Context;
use runtime::pod;

use super::filters::AllowedEvictions;
use super::pods::DrainedPod;
use crate::args::{DrainArgs, NodeGroupArgs, Permission, VerbArgs};
use crate::finding::DATA_LOSS;
use crate::scheduling::{label_selector, selects};
use crate::verb::Result;

/// A plan expects that a pod of this age or less finishes while its drain waits. Such pods come and go all the time.
const SHORT_WORK: Duration = Duration::from_secs(15 * 60);

/// The permissions of one drain at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct Permissions {
    allow: AllowedEvictions,
    accepted: Vec<String>,
    job_wait: Option<Duration>,
    job_selector: Option<LabelSelector>,
    timeout: Duration,
    /// The time since the Unix epoch.
    pub(super) now: Duration,
    /// When this process of the run began. `None` in a plan.
    run_began: Option<Duration>,
    /// How long the drain has waited so far.
    pub(super) waited: Duration,
    /// The UID of the pod in which kup runs.
    pub(super) own: Option<String>,
}

impl Permissions {
    /// Returns the permissions of a step that is probed, or that runs.
    pub(crate) fn of(cx: &Context) -> Result<Permissions> {
        let clock = &cx.ports.clock;
        let run_began = cx.workloads.as_ref().map(|_| clock.wall().saturating_sub(clock.now()));
        Ok(Permissions {
            run_began,
            ..Permissions::new(&DrainArgs::of(cx)?, cx.accepted.clone(), cx.timeout, clock.wall())?
        })
    }

    /// Returns the permissions of a step in a plan.
    pub(crate) fn of_step(plan: &Plan, step: &Step, now: Duration) -> Result<Permissions> {
        let accepted = plan.accepted_for(step, &[]);
        let drain = DrainArgs::of_planned(step);
        let permissions = Permissions::new(&drain, accepted, Duration::from_millis(step.timeout), now)?;
        Ok(if NodeGroupArgs::is_of(step) { permissions.without_waits() } else { permissions })
    }

    /// Returns the same permissions for the drain of a provider, which waits for the end of no pod.
    pub(super) fn without_waits(self) -> Permissions {
        Permissions { timeout: Duration::ZERO, ..self }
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
    ) -> Result<Permissions> {
        let allow = AllowedEvictions {
            emptydir: drain.emptydir == Permission::Delete,
            unmanaged: drain.unmanaged == Permission::Delete,
        };

        let job_selector = match &drain.job_selector {
            Some(text) => Some(label_selector::parse(text).ok_or_else(|| wrong_selector(text))?),
            None => None,
        };
        let job_wait = drain.job_wait.or(job_selector.as_ref().map(|_| timeout));

        let own = pod::uid();
        Ok(Permissions {
            allow,
            accepted,
            job_wait,
            job_selector,
            timeout,
            now,
            own,
            ..Permissions::default()
        })
    }

    /// Returns the name under which a person has accepted that a pod loses its data.
    pub(crate) fn acceptance(&self, pod: &DrainedPod) -> Option<String> {
        if self.accepted.is_empty() {
            return None;
        }
        let kind = DATA_LOSS.here("").kind;
        let places = [pod.contents.workload.as_str(), pod.contents.former_name.as_str(), ""];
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
    pub(super) fn age(&self, pod: &DrainedPod) -> Option<Duration> {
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
    pub(super) fn wait_for(&self, pod: &DrainedPod, is_refused: bool) -> Option<Duration> {
        let contents = &pod.contents;
        let is_chosen =
            if self.job_selector.is_some() { self.is_selected(pod) } else { contents.ends_by_itself };
        // A failure would uncordon the node, and the next such pod could then arrive.
        let may_leave = match self.run_began {
            Some(began) => contents.ends_by_itself || contents.created.is_some_and(|created| created > began),
            None => contents.ends_by_itself && self.age(pod).is_some_and(|age| age <= SHORT_WORK),
        };

        let limit = match self.job_wait {
            Some(limit) if is_chosen => limit,
            _ if is_refused && may_leave => self.timeout,
            // The rest of the timeout is for its eviction.
            _ if !is_refused && contents.ends_by_itself && pod.is_unsafe_to_evict => self.timeout * 4 / 5,
            _ => return None,
        };
        (self.waited < limit).then_some(limit)
    }
}

fn wrong_selector(text: &str) -> Failure {
    Failure::last(format!("`job_selector` is not a valid label selector: `{text}`"))
        .with_hint("use comma-separated requirements such as `KEY=VALUE`, `KEY`, `!KEY` or `KEY in (A,B)`")
        .for_certain()
}
