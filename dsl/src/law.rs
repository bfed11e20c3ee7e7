//! The names, codes and sentences of the laws. The language needs them for `allow`. The rules that judge a plan
//! are in `engine/src/law/`.

use crate::code;

/// A law: a rule that no plan may break.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Law {
    /// Workers follow the control plane.
    ControlPlaneFirst,
    /// One control plane node is out of service at a time.
    OneControlPlaneAtATime,
    /// The versions of all components keep the version skew policy.
    NoSkew,
    /// An API server runs each minor version on its way.
    OneMinorAtATime,
    /// A snapshot of etcd comes before the first change to a control plane.
    SnapshotFirst,
    /// A node is drained before its pods are interrupted.
    DrainFirst,
    /// The batches limit how many workers are out of service.
    Budget,
    /// A step can be undone, or the playbook says why it need not be. This is only a warning.
    UndoOrSaySo,
    /// A task of the user starts after everything that it `needs`.
    NeedsFirst,
}

impl Law {
    /// All laws, in the order of the reference.
    pub const ALL: [Law; 9] = [
        Law::ControlPlaneFirst,
        Law::OneControlPlaneAtATime,
        Law::NoSkew,
        Law::OneMinorAtATime,
        Law::SnapshotFirst,
        Law::DrainFirst,
        Law::Budget,
        Law::UndoOrSaySo,
        Law::NeedsFirst,
    ];

    /// Returns the code, for example `K0806`.
    pub fn code(self) -> &'static str {
        match self {
            Law::ControlPlaneFirst => code::K0801,
            Law::OneControlPlaneAtATime => code::K0802,
            Law::NoSkew => code::K0803,
            Law::OneMinorAtATime => code::K0804,
            Law::SnapshotFirst => code::K0805,
            Law::DrainFirst => code::K0806,
            Law::Budget => code::K0807,
            Law::UndoOrSaySo => code::K0808,
            Law::NeedsFirst => code::K0809,
        }
    }

    /// Returns the name that `allow` takes, for example `drain-first`. It is also the title of the page.
    pub fn name(self) -> &'static str {
        match self {
            Law::ControlPlaneFirst => "control-plane-first",
            Law::OneControlPlaneAtATime => "one-control-plane-at-a-time",
            Law::NoSkew => "no-skew",
            Law::OneMinorAtATime => "one-minor-at-a-time",
            Law::SnapshotFirst => "snapshot-first",
            Law::DrainFirst => "drain-first",
            Law::Budget => "budget",
            Law::UndoOrSaySo => "undo-or-say-so",
            Law::NeedsFirst => "needs-first",
        }
    }

    /// Returns the law as the `by` of the event `stopping`.
    pub fn as_stopper(self) -> String {
        format!("the safety rule {}", self.name())
    }

    /// Returns the law in one sentence.
    pub fn sentence(self) -> &'static str {
        match self {
            Law::ControlPlaneFirst => "workers move to a new minor version only after all API servers",
            Law::OneControlPlaneAtATime => {
                "only one control plane node or etcd member is out of service at a time"
            }
            Law::NoSkew => {
                "no component is newer than an API server, and no kubelet is more than three minor \
                 versions older"
            }
            Law::OneMinorAtATime => "an API server never skips a minor version",
            Law::SnapshotFirst => "an etcd snapshot is taken before the first control plane change",
            Law::DrainFirst => "a node is drained before a step disrupts its pods",
            Law::Budget => {
                "no more nodes are out of service than `batch` allows; a drained node is out of \
                 service until it is uncordoned or deleted"
            }
            Law::UndoOrSaySo => {
                "with `on failure { rollback }`, every step except the control plane upgrade has an undo \
                 or a reason for not needing one (warning only)"
            }
            Law::NeedsFirst => "everything a task `needs` is ensured before it starts",
        }
    }
}
