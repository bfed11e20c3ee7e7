//! The scopes of a plan: the blocks around its steps, such as stages and the lanes of an `each`.

use petgraph::stable_graph::NodeIndex;
use serde::{Deserialize, Serialize};

use super::{Branch, OrderQuestion, PoolLimits, ScopeId};

/// A block of the playbook.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Scope {
    /// A permanent name, for example `workers/w1`.
    pub key: String,
    /// The kind of the block.
    pub kind: ScopeKind,
    /// The scope that contains this one.
    pub parent: Option<ScopeId>,
    /// The vertex of the beginning.
    pub open: NodeIndex,
    /// The vertex of the end.
    pub close: NodeIndex,
}

/// The kind of a scope.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScopeKind {
    /// The whole playbook.
    Playbook,
    /// A stage, with its name.
    Stage(String),
    /// All lanes of an `each`. The scheduler opens them in order, and never more at once than the batch size allows.
    Each(Lanes),
    /// One lane of an `each`.
    Lane {
        /// The element of the lane: the name of a node, or another value as text.
        of: String,
        /// Whether the element is a node.
        is_node: bool,
    },
    /// A call of a task that is written in kup.
    Task(String),
    /// `when cond { }` or its `else` branch. The condition is decided during the run.
    When(Box<Branch>),
    /// The block `parallel { }`.
    Parallel,
}

impl ScopeKind {
    /// Returns whether the children of the scope run one after the other, in the order of the plan.
    pub(crate) fn keeps_order(&self) -> bool {
        match self {
            ScopeKind::Stage(_) | ScopeKind::Lane { .. } | ScopeKind::Task(_) | ScopeKind::When(_) => true,
            ScopeKind::Each(lanes) => lanes.keep_order(),
            ScopeKind::Parallel | ScopeKind::Playbook => false,
        }
    }

    /// Returns the lanes that are canaries in any case. They run before all other children.
    pub(crate) fn canaries(&self) -> &[ScopeId] {
        if let ScopeKind::Each(lanes) = self { lanes.canaries() } else { &[] }
    }
}

/// The lanes of an `each`, and how many may run at once.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Lanes {
    /// The lanes, in order.
    pub lanes: Vec<ScopeId>,
    /// The batch sizes: how many lanes may be open at once. When as many lanes as the current batch size have
    /// succeeded, the next size applies. The list is never empty, and no size is 0.
    #[serde(rename = "windows")]
    pub batches: Vec<usize>,
    /// The number of canaries: lanes that must succeed before any other lane opens.
    pub canary: usize,
    /// How long to wait after the canaries, in milliseconds.
    pub soak: u64,
    /// The questions of the run about each lane, in the same order. Lanes with the answer yes come last. Empty if the plan
    /// decides the order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub questions: Vec<OrderQuestion>,
    /// The limits for the pools of the nodes.
    #[serde(default, skip_serializing_if = "PoolLimits::is_empty")]
    pub pools: PoolLimits,
}

impl Lanes {
    /// Returns whether the lanes run one after the other.
    pub(crate) fn is_sequence(&self) -> bool {
        self.batches.iter().all(|size| *size == 1)
    }

    /// Returns whether the lanes run one after the other, in the order of the plan.
    pub(crate) fn keep_order(&self) -> bool {
        self.is_sequence() && self.has_known_order()
    }

    /// Returns whether the plan knows which lanes come first.
    fn has_known_order(&self) -> bool {
        self.questions.is_empty() && !self.pools.has_own_windows
    }

    /// Returns the largest batch size, which is at least 1.
    pub(crate) fn largest_batch(&self) -> usize {
        self.batches.iter().copied().fold(1, usize::max)
    }

    /// Returns the lanes that are canaries in any case.
    pub(crate) fn canaries(&self) -> &[ScopeId] {
        let count = if self.has_known_order() { self.canary.min(self.lanes.len()) } else { 0 };
        &self.lanes[..count]
    }
}

/// Returns a name as it appears in a key.
pub(super) fn key_part(name: &str) -> impl Iterator<Item = char> {
    name.chars().map(|c| if c.is_alphanumeric() || matches!(c, '.' | '-' | '_' | ':') { c } else { '-' })
}
