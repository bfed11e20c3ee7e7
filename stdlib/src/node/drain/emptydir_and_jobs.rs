//! What drains destroy for good: the data in emptyDirs, running Jobs, and pods without a controller. A drain collects this for its
//! node, and a plan for all nodes, so both come to the same decision about each workload.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use dsl::wording::and_more;
use engine::plan::{self, Plan};
use engine::problem::{self, Advice, Failure, Reason};

use super::allowed_deletions::{DrainPermissions, JobWait};
use super::filters::{AllowedEvictions, PodAction, SortedPods, allow_emptydir, allow_unmanaged, verdict};
use super::job_failure;
use super::pods::{DrainedPod, claims};
use crate::finding;
use crate::verb::{HealthProblem, Result, count, duration_value, first_of, rest_in_parens};
use crate::workloads::WorkloadWatch;

/// How many workloads or pods a sentence names.
const NAMED: usize = 3;

/// How many workloads a refusal describes.
const DESCRIBED: usize = 8;

/// How many findings a hint spells out. A blocked plan also prints the complete command.
const ACCEPTED_IN_HINT: usize = 20;

/// The losses of some drains.
#[derive(Clone, Debug, Default)]
pub struct DrainLosses {
    all: BTreeMap<(LossKind, LossDecision, String), WorkloadLoss>,
}

/// The kind of a loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LossKind {
    /// The data in emptyDirs.
    #[default]
    EmptyDirs,
    /// The work of a pod that runs to an end. Its controller may start it again from the beginning.
    Job,
    /// A pod that no controller creates again.
    BarePod,
    /// A virtual machine that is shut down, because it does not migrate.
    Machine,
}

/// What a drain does about a loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LossDecision {
    /// It fails before its first eviction.
    #[default]
    Refused,
    /// It evicts the pods.
    Allowed,
    /// It evicts the pods, and a person has accepted this with a reason.
    Accepted,
    /// It keeps the cordon, and waits for the end of the pods.
    Awaited,
}

/// What one workload loses.
#[derive(Clone, Debug, Default)]
pub struct WorkloadLoss {
    /// The kind.
    pub kind: LossKind,
    /// What the drains do about it.
    pub decision: LossDecision,
    /// The name of the workload, which stays the same while its pods come and go.
    pub workload: String,
    /// The findings with which a person has accepted it.
    pub accepted_as: BTreeSet<String>,
    /// Whether its pods run to an end, for which a drain can wait.
    pub ends_by_itself: bool,
    /// The age of its oldest pod, if this is known.
    pub age: Option<Duration>,
    /// Whether the drain fails if it has waited in vain.
    pub is_refused_later: bool,
    /// Why its Job or its virtual machine would not restart. Empty if it would.
    pub final_cause: String,
    /// Whether the drain waits for it although no setting asks for this.
    pub has_default_wait: bool,
    /// How long a drain waits for it.
    pub wait: Duration,
    nodes: BTreeSet<String>,
    pods: Vec<String>,
    /// The paths of its emptyDirs, each with whether it may hold data.
    paths: BTreeMap<String, bool>,
    has_persistent_volume: bool,
}

impl WorkloadLoss {
    /// Returns whether a person should look at it. Paths only sort the list, and decide nothing.
    pub fn stands_out(&self) -> bool {
        self.kind != LossKind::EmptyDirs || self.paths.values().any(|may_hold_data| *may_hold_data)
    }

    /// Returns whether the user has set the parameter that allows it. This is a decision, like the acceptance of its finding.
    pub fn is_chosen_in(&self, plan: &Plan) -> bool {
        match self.kind {
            LossKind::EmptyDirs => plan.is_set("emptydir"),
            LossKind::BarePod => plan.is_set("unmanaged"),
            LossKind::Job | LossKind::Machine => false,
        }
    }

    /// Returns the nodes of its pods.
    pub fn nodes(&self) -> String {
        plan::names(&self.nodes.iter().map(String::as_str).collect::<Vec<&str>>())
    }

    /// Returns its paths, or the place and the age of its pods.
    pub fn details(&self) -> String {
        if self.kind == LossKind::EmptyDirs {
            let mut paths: Vec<String> = self.paths.keys().cloned().collect();
            paths.sort_by_key(|path| !self.paths[path]);
            let volume = if self.has_persistent_volume { "also has a" } else { "no" };
            return format!("{}; {volume} PVC", paths.join(", "));
        }

        if self.kind == LossKind::Machine {
            return format!(
                "a virtual machine on {} that cannot migrate and will be shut down",
                self.nodes()
            );
        }

        let what = if self.kind == LossKind::Job { "of a Job" } else { "without a controller" };
        let mut text = format!("{} {what} on {}", count(self.pods.len(), "pod"), self.nodes());
        match self.age.map(|age| age.as_secs() / 60) {
            Some(0) => text += ", running for less than 1m",
            Some(minutes) => {
                text += &format!(", running for {}", duration_value(Duration::from_secs(minutes * 60)))
            }
            None => {}
        }
        if self.decision == LossDecision::Awaited {
            text +=
                &format!("; the drain waits up to {}, then {}", duration_value(self.wait), self.after_wait());
        }
        text
    }

    /// Returns what a drain does if it has waited in vain.
    fn after_wait(&self) -> &'static str {
        match (self.is_refused_later, self.final_cause.is_empty()) {
            (true, _) => "fails",
            (false, true) => "evicts it",
            (false, false) => "pauses the run",
        }
    }

    fn add_paths(&mut self, pod: &DrainedPod) {
        self.has_persistent_volume |= !claims(pod).is_empty();
        for emptydir in &pod.contents.emptydirs {
            // A workload with a persistent volume usually keeps its data there.
            let may_hold_data =
                !emptydir.seems_temporary && (!self.has_persistent_volume || emptydir.path.contains("data"));
            self.paths.insert(emptydir.path.clone(), may_hold_data);
        }
    }
}

impl SortedPods {
    /// Adds what the drain of the node would destroy.
    pub(crate) fn add_losses(&self, node: &str, permissions: &DrainPermissions, losses: &mut DrainLosses) {
        for pod in &self.evict {
            losses.add(node, pod, &self.daemon_sets, permissions);
        }
    }

    /// Returns the same. Fails if a single pod must not be evicted, and the drain then evicts none at all.
    pub(super) fn allowed_losses(&self, node: &str, permissions: &DrainPermissions) -> Result<DrainLosses> {
        let mut losses = DrainLosses::default();
        self.add_losses(node, permissions, &mut losses);
        losses.refusal().or_else(|| losses.final_refusal()).map_or(Ok(losses), Err)
    }

    /// The same, but if the drain waits for no pod, this also reads whether the Jobs would survive their eviction.
    pub(super) async fn confirmed_losses(
        &mut self,
        kube: &kube::Client,
        watch: Option<&WorkloadWatch>,
        node: &str,
        permissions: &DrainPermissions,
    ) -> Result<DrainLosses> {
        let losses = self.allowed_losses(node, permissions)?;
        if losses.awaited().is_some() || !self.evict.iter().any(job_failure::is_of_job) {
            return Ok(losses);
        }
        job_failure::describe(kube, &mut self.evict, watch).await?;
        self.allowed_losses(node, permissions)
    }
}

impl DrainLosses {
    /// Adds a pod of a drained node. `daemon_sets` has the `namespace/name` of all existing DaemonSets. Returns how the drain
    /// waits for the end of the pod, if it does.
    pub(crate) fn add(
        &mut self,
        node: &str,
        pod: &DrainedPod,
        daemon_sets: &BTreeSet<String>,
        permissions: &DrainPermissions,
    ) -> Option<JobWait> {
        if pod.is_finished || matches!(verdict(pod, daemon_sets, AllowedEvictions::ALL), PodAction::Stay) {
            return None;
        }
        let refuses = |emptydir: bool, unmanaged: bool| {
            verdict(pod, daemon_sets, AllowedEvictions { emptydir, unmanaged }).refusal().is_some()
        };
        let has_data = refuses(false, true) && !permissions.is_own(pod);
        let is_bare = refuses(true, false);
        let is_work = pod.contents.ends_by_itself || permissions.is_selected(pod);
        let is_job = !is_bare && is_work && !permissions.is_own(pod);
        let work = if is_bare { LossKind::BarePod } else { LossKind::Job };

        let allowed = permissions.allowed_for(pod);
        let is_refused = refuses(allowed.emptydir, allowed.unmanaged);
        let final_cause = pod.lost_for_good.as_ref().filter(|_| permissions.protects_jobs);
        let is_accepted = permissions.acceptance_of_work(pod).is_some();

        let can_finish = (is_job || is_bare) && !permissions.is_own(pod);
        let wait = if can_finish { permissions.wait_for(pod, is_refused) } else { None };
        if let Some(JobWait { limit, is_default }) = wait {
            let loss = self.entry(work, LossDecision::Awaited, node, pod, permissions);
            loss.wait = loss.wait.max(limit);
            loss.has_default_wait |= is_default;
            loss.is_refused_later |= is_refused;
            if let Some(cause) = final_cause.filter(|_| !is_accepted) {
                loss.final_cause.clone_from(cause);
            }
            // A plan counts on the end of a pod only if the user has chosen the wait, or if the drain cannot evict the pod.
            if !is_default {
                return wait;
            }
        }

        let decision = |is_allowed: bool| match (is_allowed, permissions.acceptance(pod)) {
            (false, _) => LossDecision::Refused,
            (true, None) => LossDecision::Allowed,
            (true, Some(_)) => LossDecision::Accepted,
        };
        if has_data {
            self.entry(LossKind::EmptyDirs, decision(allowed.emptydir), node, pod, permissions)
                .add_paths(pod);
        }
        if is_bare {
            self.entry(work, decision(allowed.unmanaged), node, pod, permissions);
        } else if wait.is_none() && pod.end.is_none() && (is_job || pod.is_shut_down) {
            let kind = if is_job { LossKind::Job } else { LossKind::Machine };
            let decision = match (final_cause, is_accepted) {
                (None, _) => LossDecision::Allowed,
                (Some(_), true) => LossDecision::Accepted,
                (Some(_), false) => LossDecision::Refused,
            };
            let loss = self.entry(kind, decision, node, pod, permissions);
            loss.final_cause = final_cause.cloned().unwrap_or_default();
        }
        wait
    }

    /// Adds a pod to a loss of its workload, and returns this loss.
    fn entry(
        &mut self,
        kind: LossKind,
        decision: LossDecision,
        node: &str,
        pod: &DrainedPod,
        permissions: &DrainPermissions,
    ) -> &mut WorkloadLoss {
        let workload = &pod.contents.workload;
        let new = || WorkloadLoss { kind, decision, workload: workload.clone(), ..WorkloadLoss::default() };
        let loss = self.all.entry((kind, decision, workload.clone())).or_insert_with(new);

        loss.ends_by_itself |= pod.contents.ends_by_itself && permissions.can_wait();
        loss.age = loss.age.max(permissions.age(pod));
        loss.nodes.insert(node.to_string());
        loss.pods.push(pod.target.to_string());
        if decision == LossDecision::Accepted {
            loss.accepted_as.extend(permissions.acceptance_of_work(pod));
        }
        loss
    }

    /// Returns all losses.
    pub fn all(&self) -> impl Iterator<Item = &WorkloadLoss> {
        self.all.values()
    }

    /// Returns the losses with a decision, first those that stand out.
    pub fn with(&self, decision: LossDecision) -> Vec<&WorkloadLoss> {
        let mut losses: Vec<&WorkloadLoss> = self.all().filter(|loss| loss.decision == decision).collect();
        losses.sort_by_key(|loss| !loss.stands_out());
        losses
    }

    /// Returns the findings with which a person allows the refused emptyDirs, and no others.
    pub fn emptydir_findings(&self) -> Vec<String> {
        let refused =
            self.with(LossDecision::Refused).into_iter().filter(|loss| loss.kind == LossKind::EmptyDirs);
        refused.map(|loss| finding::DATA_LOSS.at(&loss.workload, "").name()).collect()
    }

    /// Returns why a drain waits before its first eviction, if it does.
    pub(super) fn awaited(&self) -> HealthProblem {
        let awaited = self.with(LossDecision::Awaited);
        let first = awaited.first()?;
        let pods: usize = awaited.iter().map(|loss| loss.pods.len()).sum();

        let pod = format!("pod {}{} must finish first", first.pods.first()?, rest_in_parens(pods));
        let limit = format!("the node stays cordoned for up to {}", duration_value(first.wait));
        Some(Reason::from(pod).because(limit))
    }

    /// Returns the pause for the Jobs and virtual machines that an eviction would end for good, if there are any.
    fn final_refusal(&self) -> Option<Failure> {
        let mut findings = Vec::new();
        for loss in self.with(LossDecision::Refused).into_iter().filter(|loss| !loss.final_cause.is_empty()) {
            let WorkloadLoss { workload, final_cause, .. } = loss;
            let (text, hint) = if loss.kind == LossKind::Job {
                let text = format!(
                    "Job {workload} is still running on {}, and could fail permanently",
                    loss.nodes()
                );
                (text, "let the Job finish, or wait for it with `kup resume --set job_wait=2h`")
            } else {
                let text = format!("draining {} would delete virtual machine {workload}", loss.nodes());
                (text, "stop the VM yourself, or make it live-migratable")
            };
            let finding = finding::DATA_LOSS.at(workload, format!("{text}: {final_cause}"));
            let accept = problem::accepting(&[finding.name()]);
            findings.push(finding.with_hint(format!("{hint}; `kup resume{accept}` evicts it")));
        }

        // Without `pauses`, a step whose findings are all accepted would count as done.
        (!findings.is_empty()).then(|| Failure { pauses: true, ..Failure::of(findings).for_certain() })
    }

    /// Returns the one failure that names all emptyDirs and pods without a controller which must not be deleted, if there are any.
    pub fn refusal(&self) -> Option<Failure> {
        let mut refused = self.with(LossDecision::Refused);
        refused.retain(|loss| loss.final_cause.is_empty());
        let (data, bare): (Vec<&WorkloadLoss>, Vec<&WorkloadLoss>) =
            refused.iter().copied().partition(|loss| loss.kind == LossKind::EmptyDirs);
        let mut texts = Vec::new();
        let mut hints = Vec::new();

        if !data.is_empty() {
            let names: Vec<&str> = data.iter().map(|loss| loss.workload.as_str()).collect();
            let names = if names.len() > NAMED { count(names.len(), "workload") } else { names.join(", ") };
            texts.push(format!("the emptyDir data of {names}"));
            let findings = self.emptydir_findings();
            let accept = if findings.len() > ACCEPTED_IN_HINT {
                "--accept data-loss@NAMESPACE/NAME,...".to_string()
            } else {
                problem::accepting(&findings)
            };
            hints.push(allow_emptydir().reworded(format!(
                "`{}` deletes only this data; `--set emptydir=delete` also covers every other workload",
                accept.trim_start()
            )));
        }
        if !bare.is_empty() {
            let pods: Vec<String> = bare.iter().flat_map(|loss| loss.pods.clone()).collect();
            texts.push(format!("pods without a controller: {}", first_of(&pods, NAMED)));
            hints.push(allow_unmanaged());
        }
        if refused.iter().any(|loss| loss.ends_by_itself) {
            hints.push("or let these pods complete with `--set job_wait=TIME`".into());
        }
        if texts.is_empty() {
            return None;
        }

        let failure = Failure::last(format!("a drain would delete {}", texts.join(", and ")));
        Some(failure.with_hint(Advice::join(&hints)).with_output(table(&refused)).for_certain())
    }
}

/// Returns whether the hint of a failure, or the fix of a blocked drain, is about pods that a drain refuses.
pub fn is_refusal(advice: &Advice) -> bool {
    advice.values().any(|(param, _)| matches!(param, "emptydir" | "unmanaged"))
}

/// Describes the losses that stand out, and sums up the others.
fn table(losses: &[&WorkloadLoss]) -> String {
    let standing_out = losses.iter().filter(|loss| loss.stands_out()).count();
    let shown = if losses.len() <= NAMED { losses.len() } else { standing_out.min(DESCRIBED) };

    let mut lines = Vec::new();
    for loss in &losses[..shown] {
        lines.push(format!("{}: {}", loss.workload, loss.details()));
    }
    if let Some(more) = and_more(standing_out, shown) {
        lines.push(format!("{more} that may lose data; `kup plan --json` lists them all"));
    }

    let others = &losses[shown.max(standing_out)..];
    let paths: BTreeSet<String> = others.iter().flat_map(|loss| loss.paths.keys().cloned()).collect();
    if !others.is_empty() {
        let paths = first_of(&Vec::from_iter(paths), NAMED);
        lines.push(format!("probably only temporary files in {}: {paths}", count(others.len(), "workload")));
    }
    lines.join("\n")
}
