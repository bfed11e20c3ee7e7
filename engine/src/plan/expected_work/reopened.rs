//! Finds steps whose work was done when the plan was made, but that an earlier step of the run may undo. A command that
//! restarts a service, for example, has nothing to do while the service runs, until an earlier step stops it.
//!
//! Most verbs say in their header what they ensure and end. This module is about the others: commands, scripts, files,
//! manifests and releases, whose purpose only the user knows. The plan shows them as steps that may have work.

use std::collections::HashMap;

use dsl::program::VerbKind;

use super::order::{FactSweep, PlanOrder, number};
use crate::plan::{Plan, Step, StepId};

/// Something that a step changes, and on which the state of another step can depend.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum ChangeTarget<'p> {
    /// The whole cluster, and this machine.
    Anything,
    /// Anything on a node, or on this machine.
    Host(Option<&'p str>),
    /// All files on such a host. A step that writes one file does not change this.
    Files(Option<&'p str>),
    /// One file on such a host.
    File(Option<&'p str>, &'p str),
}

/// The targets that each step of a plan reads and changes, as numbers.
pub(super) struct ChangeTargets<'p> {
    plan: &'p Plan,
    /// For each step whose work can be reopened, the places on which its state depends.
    read: Vec<Vec<usize>>,
    /// For each step, the places that it changes.
    changed: Vec<Vec<usize>>,
    number: usize,
}

impl<'p> ChangeTargets<'p> {
    /// Returns `None` if the plan has no step whose work can be reopened. `is_done` is true for a step that can be
    /// probed without others, and whose work is done.
    pub(super) fn of(plan: &'p Plan, is_done: Vec<bool>) -> Option<ChangeTargets<'p>> {
        let mut numbers = HashMap::new();
        let mut numbered = |places: Vec<ChangeTarget<'p>>| -> Vec<usize> {
            places.into_iter().map(|place| number(&mut numbers, place)).collect()
        };
        let read = plan.steps.iter().zip(is_done);
        let read = read.map(|(step, is_done)| if is_done { read_by(plan, step) } else { Vec::new() });
        let read: Vec<Vec<usize>> = read.map(&mut numbered).collect();
        if read.iter().all(Vec::is_empty) {
            return None;
        }
        let changed = plan.steps.iter().map(|step| numbered(changed_by(step))).collect();
        Some(ChangeTargets { plan, read, changed, number: numbers.len() })
    }

    /// Forgets the changes of some steps.
    pub(super) fn ignoring(mut self, steps: &[usize]) -> ChangeTargets<'p> {
        for i in steps {
            self.changed[*i].clear();
        }
        self
    }

    /// Returns the steps without work that an earlier step may reopen. `wanted` says which steps have work.
    pub(super) fn reopened(&self, order: &PlanOrder, wanted: &[bool]) -> Vec<StepId> {
        let mut sweep = FactSweep::new(self.plan, order, false, self.number);
        let mut reopened = Vec::new();
        for id in order.steps.iter().copied() {
            let i = id.0 as usize;
            let is_reopened = !wanted[i] && self.read[i].iter().any(|place| sweep.holds(id, *place));
            if is_reopened {
                reopened.push(id);
            }
            if is_reopened || wanted[i] {
                self.changed[i].iter().for_each(|place| sweep.note(id, *place));
            }
        }
        reopened
    }
}

/// Returns the places on which the state of a step depends, if only the user knows its purpose.
fn read_by<'p>(plan: &'p Plan, step: &'p Step) -> Vec<ChangeTarget<'p>> {
    let host = step.node.as_deref();
    match step.kind {
        VerbKind::Command if host.is_some() => vec![ChangeTarget::Host(host)],
        // A command on this machine can ask the cluster. In the lane of a node, it is usually about this node.
        VerbKind::Command => match plan.lane_node(step.scope) {
            Some(node) => vec![ChangeTarget::Host(None), ChangeTarget::Host(Some(node))],
            None => vec![ChangeTarget::Anything],
        },
        VerbKind::File => [ChangeTarget::Files(host)]
            .into_iter()
            .chain(step.written_file().map(|path| ChangeTarget::File(host, path)))
            .collect(),
        VerbKind::Setup => vec![ChangeTarget::Host(host)],
        // The work on another node does not change the labels of this one, and must not cause its drain.
        VerbKind::Object if step.edits_own_node() => vec![ChangeTarget::Host(host)],
        VerbKind::Object => vec![ChangeTarget::Anything],
        VerbKind::Ordinary
        | VerbKind::Restart
        | VerbKind::Query
        | VerbKind::Condition
        | VerbKind::Restore
        | VerbKind::Drain
        | VerbKind::Soak
        | VerbKind::Wait
        | VerbKind::Recovery
        | VerbKind::NodeTest
        | VerbKind::AttachmentBegin
        | VerbKind::AttachmentEnd
        | VerbKind::Release
        | VerbKind::DrainCheck => Vec::new(),
    }
}

/// Returns the places that a step changes.
fn changed_by(step: &Step) -> Vec<ChangeTarget<'_>> {
    // A drain only changes where pods run.
    if step.prepares || !step.touches_cluster() {
        return Vec::new();
    }
    let host = step.node.as_deref();
    let files = step.written_file().map_or(ChangeTarget::Files(host), |path| ChangeTarget::File(host, path));
    vec![ChangeTarget::Anything, ChangeTarget::Host(host), files]
}
