//! The culprit of a wait or a failure: the node or workload at the end of its causes. The step that fails is often only the one
//! that waited. So views and proposals follow the culprit, and never search a message for names.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// How long a step waits for a problem that waiting cannot cure. Such a problem can also show for a moment while a node starts.
pub const PATIENCE: Duration = Duration::from_secs(90);

/// How long a step waits for a node that has answered before. A node that reboots, or has lost power, is back by then.
pub const ABSENCE: Duration = Duration::from_secs(5 * 60);

/// What someone has to repair.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Culprit {
    /// What it is.
    pub kind: Kind,
    /// The name of a node, or `NAMESPACE/KIND/NAME` of a workload. It is empty for the cluster.
    pub name: String,
    /// Whether the problem can end without a repair.
    pub waiting_helps: bool,
    /// Whether the node does not answer.
    #[serde(default, rename = "down", skip_serializing_if = "std::ops::Not::not")]
    pub is_down: bool,
    /// The node whose drain the workload blocks. The run can continue without this node.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub blocks: String,
}

/// The kinds of culprits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// A node, or another host of the run.
    Node,
    /// A workload, a pod without one, or the object of an operator.
    Workload,
    /// No single node or workload, but for example the API, a mirror or a setting.
    Cluster,
}

impl Culprit {
    /// Blames a node.
    pub fn node(name: impl Into<String>) -> Culprit {
        Culprit { kind: Kind::Node, name: name.into(), ..Culprit::cluster() }
    }

    /// Blames a workload, by `NAMESPACE/KIND/NAME`.
    pub fn workload(name: impl Into<String>) -> Culprit {
        Culprit { kind: Kind::Workload, name: name.into(), ..Culprit::cluster() }
    }

    /// Blames no single node or workload.
    pub fn cluster() -> Culprit {
        Culprit {
            kind: Kind::Cluster,
            name: String::new(),
            waiting_helps: true,
            is_down: false,
            blocks: String::new(),
        }
    }

    /// Says that waiting cannot help.
    pub fn lasting(self) -> Culprit {
        Culprit { waiting_helps: false, ..self }
    }

    /// Says that the node does not answer.
    pub fn down(self) -> Culprit {
        Culprit { is_down: true, ..self }
    }

    /// Says that the workload cannot leave a node.
    pub fn blocking(self, node: impl Into<String>) -> Culprit {
        Culprit { blocks: node.into(), ..self }
    }

    /// Returns the name, if this is a node.
    pub fn as_node(&self) -> Option<&str> {
        (self.kind == Kind::Node).then_some(self.name.as_str())
    }
}
