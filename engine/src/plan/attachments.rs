//! The attachments of a plan, and the blocks of steps that they have added. An attached step is an ordinary step in a scope of
//! its own.

use std::ops::Range;

use dsl::diagnostic::Diagnostic;
use dsl::wording::and_more;
use serde::{Deserialize, Serialize};

use super::{Plan, ScopeId, StepId, names};

/// An `at` of the playbook or of an extension.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PlanAttachment {
    /// Its file and line, such as `ceph.kup:4`.
    pub place: String,
    /// Its first line, such as `at outage where pool == "web"`.
    pub text: String,
    /// The number of its points in the plan, also of those for which its condition does not hold.
    pub points: usize,
    /// The number of the points that it has matched.
    pub matches: usize,
    /// Why it may match nothing.
    pub may_miss: Option<String>,
    /// The values that steps have taken from it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub values: Vec<OwnValue>,
    /// A sentence for each of its lines that another attachment replaces everywhere.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub replaced: Vec<String>,
}

/// A value that an attachment gives to some steps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnValue {
    /// The value with its name, such as `batch=1` or `timeout 8h`.
    pub text: String,
    /// The nodes of the points where it applies, or else their stages.
    pub subjects: Vec<String>,
}

/// A line of an attachment that has no effect.
#[derive(Clone, Debug)]
pub struct IdleLine {
    pub(super) error: Diagnostic,
    /// Whether the steps of one node ignore it. Otherwise it could have an effect with other nodes.
    pub(super) is_about_a_node: bool,
}

/// The `before` or the `after` of an attachment at one point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttachedBlock {
    /// The index in [`Plan::attachments`].
    pub attachment: usize,
    /// The scope of its steps.
    pub scope: ScopeId,
    /// Whether it comes after its point.
    pub is_after: bool,
    /// For an `after`: the scope of its `before`, if that has steps.
    pub before: Option<ScopeId>,
    /// The ids of the steps of the point. The steps of inner attachments are among them.
    pub point: Range<u32>,
    /// The node of the point, or else its stage.
    pub subject: String,
    /// Whether it runs only if its lane is a canary.
    pub is_for_canary: bool,
    /// Whether it is an `after` without its point, which runs only if an earlier run has left it unfinished.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_of_earlier_run: bool,
}

impl Plan {
    /// Returns the attached block that contains a scope.
    pub fn attached_block(&self, scope: ScopeId) -> Option<&AttachedBlock> {
        if self.attached.is_empty() {
            return None;
        }
        let find = |scope| self.attached.binary_search_by_key(&scope, |block| block.scope).ok();
        self.around(scope).find_map(find).map(|at| &self.attached[at])
    }

    /// Returns the attachment that has added a step.
    pub fn attachment_of(&self, id: StepId) -> Option<&PlanAttachment> {
        Some(&self.attachments[self.attached_block(self.step(id).scope)?.attachment])
    }

    /// Returns whether an attachment has added a step.
    pub fn is_attached(&self, id: StepId) -> bool {
        self.attachment_of(id).is_some()
    }
}

/// Returns a line for each value that holds only for some steps, with the attachment that gives it.
pub fn own_values(plan: &Plan) -> Vec<String> {
    // A value can contain the name of its node.
    const MOST: usize = 8;

    let mut lines = Vec::new();
    for PlanAttachment { place, text: point, values, replaced, .. } in &plan.attachments {
        lines.extend(replaced.iter().map(|line| format!("{line} ({place}, {point})")));
        for OwnValue { text, subjects } in values.iter().take(MOST) {
            let subjects: Vec<&str> = subjects.iter().map(String::as_str).collect();
            lines.push(format!("{text} for {} ({place}, {point})", names(&subjects)));
        }
        if let Some(more) = and_more(values.len(), MOST) {
            lines.push(format!("{more} from {place}; `kup plan --json` lists them all"));
        }
    }
    lines
}
