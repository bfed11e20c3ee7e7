//! A predicted stop is certain only if kup understands everything that the run does before it. This file lists what cannot remove
//! the cause of a stop. Anything else may, for example a wait, an approval, a POST request, a started unit or a written file.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::path::Path;

use dsl::program::{ArgumentRole, HookEvent, HookSubject, VerbKind, VerbProperty};
use engine::plan::effects::{HostChange, HostEffects};
use engine::plan::{Gate, Plan, PlanHook, ScopeId, Step, UndoStep};
use engine::shell::commands_in;
use runtime::{local_files, script};

/// What a stop depends on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum StopObstacle {
    /// The spec of a PDB or a workload.
    Spec,
    /// New pods fit on no node.
    Room,
    /// Pods or a webhook are failing.
    Health,
    /// The binaries, repositories or services of a node.
    Software,
}

/// The changes to a host that remove no blocker.
const INERT: [HostChange; 4] =
    [HostChange::Files, HostChange::Harmless, HostChange::Download, HostChange::Holds];

/// Those that start nothing, so they bring a node no software.
const STOPS: [HostChange; 3] = [HostChange::Stop, HostChange::Interrupt, HostChange::Disable];

/// Those that reach neither the objects of the cluster nor the capacity of a node.
const LOCAL: [HostChange; 12] = [
    HostChange::Repositories,
    HostChange::Packages,
    HostChange::Certificates,
    HostChange::ControlPlane,
    HostChange::Reboot,
    HostChange::Mount,
    HostChange::Unmount,
    HostChange::Disks,
    HostChange::Swap,
    HostChange::Mtu,
    HostChange::RemoveRoute,
    HostChange::ClosePort,
];

/// The first part of a run that may remove an obstacle.
pub(crate) struct PossibleFix {
    /// The index of the first step after it.
    pub(crate) from: usize,
    pub(crate) text: String,
}

impl StopObstacle {
    /// Returns the first step, approval or hook that may remove it. `node` is the one that has it, if only one does.
    pub(crate) fn first_doubt(
        self,
        plan: &Plan,
        playbook_dir: &Path,
        node: Option<&str>,
    ) -> Option<PossibleFix> {
        let inert_scripts = inert_scripts(plan);
        let script_cannot_help =
            |action: &str| plan.scripts.contains_key(action).then(|| inert_scripts.contains(action));

        let may_help = |step: &Step| {
            // Only what leaves a host can help on another one.
            let is_elsewhere = step.node.as_deref().zip(node).is_some_and(|(own, node)| own != node);
            let blocker = if is_elsewhere { StopObstacle::Spec } else { self };
            step.work.is_wanted()
                && !script_cannot_help(&step.action).unwrap_or_else(|| blocker.outlasts(step, playbook_dir))
        };
        let step = plan.steps.iter().position(may_help);
        let mut doubts =
            Vec::from_iter(step.map(|index| (index + 1, format!("`{}`", plan.steps[index].text))));

        let ranges = step_ranges(plan);
        for gate in plan.needed_approvals().into_keys() {
            let from = first_after_gate(plan, &ranges, gate);
            doubts.extend(from.map(|from| (from, "an approval".to_string())));
        }
        for hook in &plan.hooks {
            // kup's own verbs only read here, but the user's command may be a wait.
            let may_help = |step: &UndoStep| {
                !script_cannot_help(&step.action)
                    .unwrap_or(step.traits.param(ArgumentRole::Command).is_none())
            };
            if hook.steps.iter().any(may_help) {
                let from = first_after_hook(plan, &ranges, hook);
                doubts.extend(from.map(|from| (from, format!("`on {}`", hook.text))));
            }
        }

        let (from, text) = doubts.into_iter().min()?;
        Some(PossibleFix { from, text })
    }

    /// Returns whether a step other than a script cannot remove it.
    fn outlasts(self, step: &Step, playbook_dir: &Path) -> bool {
        let line = step.text_arg(ArgumentRole::Command);
        match step.kind {
            VerbKind::Command | VerbKind::File | VerbKind::Setup | VerbKind::Query => {
                let effects = match line {
                    Some(line) => HostEffects::of_line(line),
                    None if step.kind == VerbKind::Query => return false,
                    None => local_files::effects(step, playbook_dir),
                };
                // A test that is retried is a wait.
                let is_retried = step.own_retry && step.retry.times > 0 && effects.only(&[]);
                step.arg(ArgumentRole::Interval).is_none()
                    && !is_retried
                    && self.outlasts_commands(&effects, line)
            }
            VerbKind::Soak | VerbKind::Restore => false,
            // The user's own unit can do anything.
            VerbKind::Restart => step.arg(ArgumentRole::Service).is_none(),
            // Moving the etcd leader counts as an object change, but has no namespace.
            VerbKind::Object => {
                step.traits.param(ArgumentRole::Namespace).is_none() && !step.has(VerbProperty::InstallsAddon)
            }
            // kup knows what its other verbs do.
            VerbKind::Ordinary
            | VerbKind::Condition
            | VerbKind::Drain
            | VerbKind::Wait
            | VerbKind::DrainCheck
            | VerbKind::Recovery
            | VerbKind::NodeTest
            | VerbKind::AttachmentBegin
            | VerbKind::AttachmentEnd
            | VerbKind::Release => match self {
                StopObstacle::Room => !step.has(VerbProperty::ConfiguresKubelet),
                StopObstacle::Health => !step.has(VerbProperty::AwaitsRollout),
                StopObstacle::Spec | StopObstacle::Software => true,
            },
        }
    }

    /// Does the same for a user's commands. A script has no `line`.
    fn outlasts_commands(self, effects: &HostEffects, line: Option<&str>) -> bool {
        let allowed = match self {
            StopObstacle::Spec | StopObstacle::Room => [&INERT[..], &STOPS, &LOCAL].concat(),
            StopObstacle::Software => [&INERT[..], &STOPS].concat(),
            // Almost any change to a host can end a crash loop.
            StopObstacle::Health => INERT.to_vec(),
        };

        let is_wait = |word: &String| ["wait", "status"].contains(&word.as_str());
        let is_unclear = |binary: &str| match binary.rsplit('/').next().unwrap_or_default() {
            // A deleted file can be a static pod, or an old binary that hides the new one.
            "sleep" | "rm" => true,
            "kubectl" | "helm" => line.is_none_or(|line| commands_in(line).iter().flatten().any(is_wait)),
            _ => false,
        };
        effects.only(&allowed) && !effects.commands().iter().any(|command| is_unclear(command.binary()))
    }
}

/// Returns the Rhai scripts that neither wait nor post, and the one that only posts a chat message.
fn inert_scripts(plan: &Plan) -> HashSet<&str> {
    let is_inert = |name: &str, text: &str| {
        name == "notify slack" || !(text.contains("http_post") || script::is_gate(text))
    };
    plan.scripts.iter().filter(|(name, text)| is_inert(name, text)).map(|(name, _)| name.as_str()).collect()
}

/// The indices of the steps in each scope that has any.
type StepRanges = HashMap<ScopeId, Range<usize>>;

fn step_ranges(plan: &Plan) -> StepRanges {
    let mut ranges = StepRanges::new();
    if plan.approvals.is_empty() && plan.hooks.is_empty() {
        return ranges;
    }

    for (index, step) in plan.steps.iter().enumerate() {
        for scope in plan.around(step.scope) {
            ranges.entry(scope).or_insert(index..index).end = index + 1;
        }
    }
    ranges
}

/// Returns the first step that waits for an approval. The canaries of an `each` do not.
fn first_after_gate(plan: &Plan, ranges: &StepRanges, gate: Gate) -> Option<usize> {
    let start = |scope: &ScopeId| Some(ranges.get(scope)?.start);
    match gate {
        Gate::Step(id) => Some(id.0 as usize),
        Gate::Scope(scope) => match plan.lanes(scope) {
            Some(each) => each.lanes.iter().skip(each.canary).find_map(start),
            None => start(&scope),
        },
    }
}

/// Returns the first step that a hook can precede. A hook for a failure comes too late, unless a retry follows.
fn first_after_hook(plan: &Plan, ranges: &StepRanges, hook: &PlanHook) -> Option<usize> {
    let first_stage = || plan.stage_of(plan.steps.first()?.scope).filter(|_| hook.on == HookSubject::Stage);
    let steps = match hook.scope.or_else(first_stage) {
        Some(scope) => ranges.get(&scope)?.clone(),
        None => 0..1,
    };
    match hook.when {
        HookEvent::Started => Some(steps.start),
        HookEvent::Done => Some(steps.end).filter(|end| *end < plan.steps.len()),
        HookEvent::Failed => (hook.on == HookSubject::Attempt).then_some(0),
        HookEvent::Waiting => None,
    }
}
