//! Finds the step that broke each law in a witnessed run, and says what usually helps.

use std::collections::HashSet;

use dsl::value::Value;
use engine::law::{Law, Violation};
use engine::plan::StepId;
use sim::LawBreach;

use super::{RunObservers, StartedChange, is_own};

/// How many steps the schedule of a broken law shows.
const MAX_SCHEDULE: usize = 4;

impl RunObservers {
    /// Returns the broken laws that the playbook does not allow. Each law appears once for a line of the playbook.
    pub(crate) fn violations(&self) -> Vec<Violation> {
        let mut lines = HashSet::new();
        let mut nodes = HashSet::new();
        // A wrong claim and the reboot after it are one mistake.
        let is_first =
            |breach: &LawBreach| breach.node.is_empty() || nodes.insert((breach.law, breach.node.clone()));
        let all = self.breaches().into_iter().filter(is_first).filter_map(|breach| self.violation(&breach));
        all.filter(|violation| lines.insert((self.plan.step(violation.step).span, violation.law))).collect()
    }

    /// Returns a sentence for each of [`RunObservers::violations`]. If the run is over, first waits for its effects.
    pub(crate) async fn verdict(self, is_over: bool) -> Vec<String> {
        if is_over {
            self.settle().await;
        }
        let sentence = |Violation { law, step, text, .. }| {
            format!("{} {} at `{}`: {text}", law.code(), law.name(), self.plan.step(step).key)
        };
        self.violations().into_iter().map(sentence).collect()
    }

    /// Returns a breach as the violation of a step, or `None` if the playbook allows it.
    fn violation(&self, breach: &LawBreach) -> Option<Violation> {
        let law = breach.law;
        let step = |change: &StartedChange| self.plan.step(change.step);

        // The cause is the last change on the node before the breach, or else the last change anywhere.
        let before = &self.changes[..self.changes.partition_point(|change| change.at <= breach.at)];
        let is_here = |change: &StartedChange| step(change).node.as_ref() == Some(&breach.node);
        let last = before.iter().rposition(is_here).or(before.len().checked_sub(1))?;
        let cause = before[last];
        let is_command = if cause.is_undo {
            step(&cause).undo.steps().iter().any(|undo| is_own(&self.actions, &undo.action))
        } else {
            is_own(&self.actions, &step(&cause).action)
        };

        // The playbook can allow the law itself, or one whose breach leads to this one. For example, a node that goes down with its
        // pods also breaks their disruption budgets.
        let implying_law = match law {
            Law::NoSkew => Law::ControlPlaneFirst,
            Law::Budget if breach.node.is_empty() => Law::DrainFirst,
            law => law,
        };
        // The law about drains is about one node, so only the changes on this node count for it.
        let is_related = |change: &&StartedChange| law != Law::DrainFirst || is_here(change);
        let allows = |change: &StartedChange| step(change).allows(law) || step(change).allows(implying_law);
        // With `batch=100%`, the user has said that kup's own verbs may take all workers out of service.
        if before.iter().filter(is_related).any(allows) || (law == Law::Budget && !is_command) {
            return None;
        }

        // Show the changes that have led to the breach.
        let schedule = self.schedule(before[..=last].iter().filter(is_related));
        let text =
            format!("in a simulated {}, {}", if cause.is_undo { "rollback" } else { "run" }, breach.reason);
        Some(Violation { law, step: cause.step, text, schedule, fix: fix(law, cause.is_undo) })
    }

    /// Returns the violation of a step that a law has held until the run paused.
    pub(crate) fn held(&self, law: Law, step: StepId, reason: &str) -> Violation {
        let text = format!("in a simulated run, `{}` cannot start: {reason}", self.plan.step(step).key);
        Violation { law, step, text, schedule: self.schedule(self.changes.iter()), fix: fix(law, false) }
    }

    /// Describes the last of some changes.
    fn schedule<'c>(&self, changes: impl DoubleEndedIterator<Item = &'c StartedChange>) -> Vec<String> {
        let line = |change: &StartedChange| {
            let step = self.plan.step(change.step);
            let time = Value::Duration(change.at.as_secs() * 1000);
            let node = step.node.as_ref().map_or(String::new(), |node| format!("{node}: "));
            format!("after {time}, {node}{}{}", if change.is_undo { "undo " } else { "" }, step.text)
        };
        let mut schedule: Vec<String> = changes.rev().take(MAX_SCHEDULE).map(line).collect();
        schedule.reverse();
        schedule
    }
}

/// Returns what usually helps against a broken law.
fn fix(law: Law, is_undo: bool) -> String {
    let change = match law {
        Law::DrainFirst if is_undo => "make the rollback drain the node first: `uncordon { undo { drain } }`",
        Law::DrainFirst => {
            "add `drain` before this step and `uncordon` after the node is back, for example after `reboot`. If your own \
             command drains the node, wrap it in a task with `ensures drained(node)`"
        }
        Law::OneControlPlaneAtATime if is_undo => "end the `undo` block with `wait healthy control_plane`",
        Law::OneControlPlaneAtATime => {
            "restart what this step stops, and add `wait healthy control_plane` before the next node"
        }
        Law::NoSkew | Law::ControlPlaneFirst => {
            "upgrade all API servers first. If your own command does this, wrap it in a task with `ensures apiserver(node)`"
        }
        Law::OneMinorAtATime => "upgrade one minor version at a time",
        Law::SnapshotFirst => {
            "add `etcd snapshot into=\"./snapshots\"` to an earlier stage. If your own command takes the snapshot, wrap it in a task \
             with `ensures snapshot(cluster)`"
        }
        Law::Budget | Law::UndoOrSaySo | Law::NeedsFirst => {
            "use a smaller `batch`, and return each node to service before the next one. `uncordon` does not remove a \
             cordon set by your own command; use `kubectl uncordon` for that"
        }
    };
    format!("{change}; if this is safe, add `allow {} \"reason\"`", law.name())
}
