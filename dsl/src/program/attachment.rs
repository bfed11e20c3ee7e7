//! Checked attachments: the steps and policies that a file adds to a place in a playbook.

use super::{Block, Expr, Policy, Step, Stmt};
use crate::span::Span;

/// `at POINT where CONDITION { }`: steps and policies for a place in a playbook.
#[derive(Clone, Debug)]
pub struct Attachment {
    /// The places that it matches.
    pub point: AttachmentPoint,
    /// A set that contains the node of the point if the condition after `where` holds, and is empty otherwise.
    pub filter: Option<Expr>,
    /// The policies that replace those of the point.
    pub policy: Policy,
    /// The values of parameters and settings inside the point, by their IDs.
    pub settings: Vec<(u32, Expr)>,
    /// Whether it has `set batch=1` at `outage`. This limits any loop, also one that does not read the setting.
    pub is_one_at_a_time: bool,
    /// The steps before the point.
    pub before: Block,
    /// The steps after the point. They have the same frame as those before it.
    pub after: Block,
    /// Its name on the cluster, such as `ceph.kup at outage`, if its `after` must follow a change of its `before`. An edit of
    /// the file keeps this name.
    pub record: Option<String>,
    /// The number of slots that the steps need.
    pub slots: u32,
    /// Why it may match nothing.
    pub may_miss: Option<String>,
    /// Whether it may be meant for other playbooks, which have its point. A values file's extensions are.
    pub is_optional: bool,
    /// The name of its file without `.kup`, for the keys of its steps.
    pub name: String,
    /// Its file and line, such as `ceph.kup:4`.
    pub place: String,
    /// Its first line, such as `at outage where pool == "web"`.
    pub text: String,
    /// The position of the point and its condition in the source.
    pub span: Span,
}

/// The steps that record an unfinished `after`. Their arguments are the first two slots of their frame: the name of the
/// attachment, and its node or its stage.
#[derive(Clone, Debug)]
pub struct RecordingSteps {
    /// The step before the first change of a `before`.
    pub begin: Step,
    /// The last step of an `after`.
    pub end: Step,
}

/// The places that an attachment matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttachmentPoint {
    /// Each call of the verb or task with this name.
    Verb(String),
    /// The stage with this name, or each stage.
    Stage(Option<String>),
    /// Each `each` with outages of control plane nodes.
    ControlPlane,
    /// Each `each` with outages of other nodes.
    Workers,
    /// Each lane with a step that cordons or disrupts its node.
    Outage,
    /// Each outage that is a canary.
    Canary,
}

impl AttachmentPoint {
    /// Returns whether the point can have a node.
    pub fn has_node(&self) -> bool {
        match self {
            AttachmentPoint::Verb(_) | AttachmentPoint::Outage | AttachmentPoint::Canary => true,
            AttachmentPoint::Stage(_) | AttachmentPoint::ControlPlane | AttachmentPoint::Workers => false,
        }
    }
}

impl Attachment {
    /// The setting that limits how many of the matching nodes are out of service.
    pub const BATCH: &str = "batch";
    /// The slot of the variable `node`.
    pub const NODE: u32 = 0;
    /// The slot of the variable `stage`.
    pub const STAGE: u32 = 1;
    /// The slot of the variable `result`.
    pub const RESULT: u32 = 2;
    /// The number of these slots.
    pub(crate) const SLOTS: u32 = 3;
    /// Those of [`RUN_SETTINGS`](super::RUN_SETTINGS) that it can give to the nodes of its points.
    pub const NODE_SETTINGS: [&str; 2] = ["health", "recovery_timeout"];

    /// Returns whether its `after` can run in another playbook: it uses neither the stage, nor a result of its point or its `before`.
    pub fn can_end_alone(&self) -> bool {
        let bound =
            |stmt: &Stmt| if let Stmt::Step(step) = stmt { Some(step.result.as_ref()?.slot) } else { None };
        let mut missing: Vec<u32> = self.before.all().into_iter().filter_map(bound).collect();
        missing.extend([Attachment::STAGE, Attachment::RESULT]);

        let mut parts = Vec::new();
        self.after.add_expressions(None, &mut parts);
        !parts.into_iter().flat_map(Expr::slots).any(|(slot, _)| missing.contains(&slot))
    }

    /// Returns whether its steps, its question or its values use the variable in a slot.
    pub fn uses(&self, slot: u32) -> bool {
        let mut parts: Vec<&Expr> = self.settings.iter().map(|(_, value)| value).collect();
        self.before.add_expressions(Some(&self.policy), &mut parts);
        self.after.add_expressions(None, &mut parts);
        parts.into_iter().flat_map(Expr::slots).any(|(used, _)| used == slot)
    }
}
