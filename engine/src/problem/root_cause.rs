//! The root cause of a wait or a failure: the node or workload at the end of its causes. The step that fails is often only the one
//! that waited. So views and proposals follow the root cause, and never search a message for names.

use std::time::Duration;

use dsl::value::Value;
use serde::{Deserialize, Serialize};

use crate::problem::{Failure, Reason};

/// How long a step waits for a problem that waiting cannot cure, because such a problem can also show for a moment while a node
/// starts. A wait can take half a minute to look for the cause, and the run must pause within two minutes.
const PATIENCE: Duration = Duration::from_secs(75);

/// How long a problem can be out of sight, and still be the same one. A container in a crash loop runs for a moment.
const LONGEST_GAP: Duration = Duration::from_secs(45);

/// How long a step waits for a node that has answered before. A node that reboots, or has lost power, is back by then.
pub const ABSENCE: Duration = Duration::from_secs(5 * 60);

/// What someone has to repair.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RootCause {
    /// What it is.
    pub kind: RootCauseKind,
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
    /// Whether the problem is the same on every node, so that rolling back one node cannot help.
    #[serde(default, rename = "everywhere", skip_serializing_if = "std::ops::Not::not")]
    pub is_everywhere: bool,
}

/// The kinds of root causes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RootCauseKind {
    /// A node, or another host of the run.
    Node,
    /// A workload, a pod without one, or the object of an operator.
    Workload,
    /// No single node or workload, but for example the API, a mirror or a setting.
    Cluster,
}

impl RootCause {
    /// Blames a node.
    pub fn node(name: impl Into<String>) -> RootCause {
        RootCause { kind: RootCauseKind::Node, name: name.into(), ..RootCause::cluster() }
    }

    /// Blames a workload, by `NAMESPACE/KIND/NAME`.
    pub fn workload(name: impl Into<String>) -> RootCause {
        RootCause { kind: RootCauseKind::Workload, name: name.into(), ..RootCause::cluster() }
    }

    /// Blames no single node or workload.
    pub fn cluster() -> RootCause {
        RootCause {
            kind: RootCauseKind::Cluster,
            name: String::new(),
            waiting_helps: true,
            is_down: false,
            blocks: String::new(),
            is_everywhere: false,
        }
    }

    /// Says that waiting cannot help.
    pub fn lasting(self) -> RootCause {
        RootCause { waiting_helps: false, ..self }
    }

    /// Says that the problem is the same on every node.
    pub fn everywhere(self) -> RootCause {
        RootCause { is_everywhere: true, ..self }
    }

    /// Says that the node does not answer.
    pub fn down(self) -> RootCause {
        RootCause { is_down: true, ..self }
    }

    /// Says that the workload cannot leave a node.
    pub fn blocking(self, node: impl Into<String>) -> RootCause {
        RootCause { blocks: node.into(), ..self }
    }

    /// Returns the name, if this is a node.
    pub fn as_node(&self) -> Option<&str> {
        (self.kind == RootCauseKind::Node).then_some(self.name.as_str())
    }
}

/// The problem of a wait that waiting cannot cure: the name of its root cause, and when it was seen first and last.
#[derive(Clone, Debug, Default)]
pub struct LastingProblem(Option<(String, Duration, Duration)>);

impl LastingProblem {
    /// Notes the reason of a wait. Fails if waiting cannot help, and this has been so for a while.
    pub fn note(&mut self, reason: &Reason, now: Duration) -> Result<(), Failure> {
        let Some(cause) = reason.cause.as_ref().filter(|_| reason.is_lasting()) else {
            return Ok(());
        };

        let since = match &self.0 {
            Some((name, since, last)) if *name == cause.name && now <= *last + LONGEST_GAP => *since,
            Some(_) | None => now,
        };
        self.0 = Some((cause.name.clone(), since, now));
        if now < since + PATIENCE {
            return Ok(());
        }

        let waited = Value::Duration(PATIENCE.as_secs() * 1000);
        Err(Failure::last(format!("gave up after {waited}")).waiting_for(reason))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the second at which a wait gives up. `reason` returns its reason in each second.
    fn end(reason: impl Fn(u64) -> Reason) -> Option<u64> {
        let mut problem = LastingProblem::default();
        (0..600).find(|second| problem.note(&reason(*second), Duration::from_secs(*second)).is_err())
    }

    #[test]
    fn a_wait_ends_only_if_the_same_lasting_problem_stays() {
        let lasting = |node: &str| Reason::from("it crashes").blaming(RootCause::node(node).lasting());
        assert_eq!(end(|_| lasting("w1")), Some(75));
        assert_eq!(end(|second| if second % 20 == 19 { "it runs".into() } else { lasting("w1") }), Some(75));

        assert_eq!(end(|_| Reason::from("it is off").blaming(RootCause::node("w1").down())), None);
        assert_eq!(end(|second| lasting(&format!("w{}", second / 60))), None);
        assert_eq!(end(|second| if second % 100 < 50 { lasting("w1") } else { "it starts".into() }), None);
    }
}
