//! Each run's owner, as an annotation of the Lease. Any machine can show the run with it, and a copy of the run can tell whether
//! it is still the current one.

use std::collections::BTreeMap;

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

/// The prefix of the annotations. The ID of a run follows.
const PREFIX: &str = "owners.kup.dev/";

/// How many annotations stay, of open runs and of the others.
const KEPT: usize = 30;

/// What a run's last process has told the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RunOwner {
    /// The user and the host.
    pub by: String,
    /// Identifies the run's directory on that host.
    pub copy: String,
    /// The journal's last event that a copy must not lack. `None` excludes all other copies.
    pub tip: Option<JournalTip>,
    /// The run's state, in the words of `kup runs`.
    pub state: String,
    /// Whether the run can continue.
    pub is_open: bool,
    /// The playbook's title.
    pub title: String,
    /// The command that starts the same run on any machine, if there is one.
    pub command: Option<String>,
    /// The options that continue it on any machine, if its journal is in Secrets.
    pub journal_options: String,
    /// How far the run is.
    pub progress: String,
    /// The nodes that it has cordoned.
    pub cordoned: Vec<String>,
    /// When the process wrote this.
    pub time: Timestamp,
}

/// An event of a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalTip {
    /// Its position.
    pub index: usize,
    /// Its clock time in milliseconds, which differs in a journal that has diverged.
    pub time: u64,
}

impl RunOwner {
    /// Returns whether a copy of the run is current. `times` has the clock time of each of its events.
    pub fn allows(&self, copy: &str, times: &[u64]) -> bool {
        self.copy == copy || self.tip.is_some_and(|tip| times.get(tip.index) == Some(&tip.time))
    }
}

/// Returns the owners in a Lease's annotations, by run.
pub(super) fn parse(annotations: BTreeMap<String, String>) -> BTreeMap<String, RunOwner> {
    let read = |(name, text): (String, String)| {
        Some((name.strip_prefix(PREFIX)?.to_string(), serde_json::from_str(&text).ok()?))
    };
    annotations.into_iter().filter_map(read).collect()
}

/// Returns the annotations that record a run's owner, and remove the oldest others.
pub(super) fn patch(
    known: &BTreeMap<String, RunOwner>,
    run: &str,
    owner: &RunOwner,
) -> BTreeMap<String, Option<String>> {
    let mut others = Vec::from_iter(known.iter().filter(|(other, _)| *other != run));
    others.sort_by_key(|(_, other)| other.time);
    let (open, closed): (Vec<_>, Vec<_>) = others.into_iter().rev().partition(|(_, other)| other.is_open);

    let old = open.into_iter().skip(KEPT).chain(closed.into_iter().skip(KEPT));
    let removed = old.map(|(other, _)| (format!("{PREFIX}{other}"), None));
    removed.chain([(format!("{PREFIX}{run}"), serde_json::to_string(owner).ok())]).collect()
}
