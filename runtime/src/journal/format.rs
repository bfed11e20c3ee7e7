//! The format of the journal's lines, version 1. [`engine::event::Event`] defines the fields of the events.
//!
//! ```text
//! {"kup":"journal","v":1,"run":..,"plan":..,"seed":..,"check":"<sha256 of the line without this>"}
//! {"seq":1,"at":0,"event":{"type":"run_started"},"v":2,"chain":"<sha256 of chain 0 + the line without this>"}
//! {"seq":2,"at":0,"event":{..},"v":2,"chain":"<sha256 of chain 1 + ..>"}  chain 0 = "kup journal 1 " + plan
//! ```
//!
//! "The line without this" is the line up to the last `,"chain":`, followed by the closing brace. So
//! `printf %s%s CHAIN LINE | sha256sum` verifies a line by hand.

use engine::hash::Sha256;
use serde::{Deserialize, Serialize};

use super::JournalError;

/// The version of the format that this version of kup writes.
pub const VERSION: u32 = 1;

/// The version of the events that this version of kup writes.
pub(super) const EVENT_VERSION: u32 = 2;

/// The first line of a journal, which identifies the run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalHeader {
    /// The id of the run.
    pub run: String,
    /// The UID of the cluster; empty for plain hosts.
    pub cluster: String,
    /// The host on which the run started.
    pub host: String,
    /// The user who started the run.
    pub user: String,
    /// The time when the run started, as RFC 3339.
    pub started: String,
    /// The digest of the plan.
    pub plan: String,
    /// The seed of the scheduler.
    pub seed: u64,
    /// The name of the cluster for people; empty in runs of older versions.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster_name: String,
    /// The address of the cluster's API; empty if there is none, and in runs of older versions.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub server: String,
    /// The clock time at which `at` is 0, in milliseconds since the Unix epoch. Runs of older versions have no clock times.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock: Option<u64>,
    /// The names of the options for access with which the run started, such as `--ssh-config`. Their values are only valid on
    /// that host.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub options: Vec<String>,
}

/// A line after the header, without its chain hash. Its event uses the keys of [`engine::keys::PlanKeys::in_journal`].
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JournalRecord<E> {
    pub(super) seq: u64,
    pub(super) at: u64,
    /// Replaces [`JournalHeader::clock`] from this record on, because `at` stops during a pause and while the machine sleeps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) clock: Option<u64>,
    pub(super) event: E,
    /// The version of the event. Each record has its own, because kup appends to the journals of earlier versions.
    #[serde(default)]
    pub(super) v: u32,
}

impl JournalHeader {
    /// Returns the first line, with its newline.
    pub(super) fn write(&self) -> Result<String, JournalError> {
        checked("journal", VERSION, self)
    }

    /// Reads the first line.
    pub(super) fn read(line: &str) -> Result<JournalHeader, JournalError> {
        let damaged = |reason: &str| JournalError::Damaged { offset: 0, reason: reason.to_string() };
        let not_ours = || damaged("the first line is not a journal header");
        // Check the version first, because a later version may have other fields.
        let any: serde_json::Value = serde_json::from_str(line).map_err(|_| not_ours())?;
        if any["kup"] != "journal" {
            return Err(not_ours());
        }
        let version = any["v"].as_u64().ok_or_else(not_ours)?;
        if version != u64::from(VERSION) {
            return Err(JournalError::Version(version));
        }
        let (body, check) = unseal(line, "check").ok_or_else(not_ours)?;
        if digest("", &body) != check {
            return Err(damaged("the header does not match its checksum"));
        }
        serde_json::from_str(&body).map_err(|_| not_ours())
    }

    /// Returns the start value for the chain hash of the first record.
    pub(super) fn chain(&self) -> String {
        format!("kup journal {VERSION} {}", self.plan)
    }
}

/// Returns the SHA-256 of the previous chain hash and a body, in hex. Without a chain, `previous` is empty.
pub(super) fn digest(previous: &str, body: impl AsRef<[u8]>) -> String {
    let mut hash = Sha256::default();
    hash.update(previous);
    hash.update(body);
    hash.hex()
}

/// Returns a line that begins with the kind of its file and the version of the format, and ends with its own
/// checksum and a newline.
pub(super) fn checked(kup: &str, v: u32, content: &impl Serialize) -> Result<String, JournalError> {
    #[derive(Serialize)]
    struct JournalLine<'c, C> {
        kup: &'c str,
        v: u32,
        #[serde(flatten)]
        content: &'c C,
    }
    let mut line = serde_json::to_vec(&JournalLine { kup, v, content }).map_err(JournalError::content)?;
    let check = digest("", &line);
    seal(&mut line, "check", &check);
    String::from_utf8(line).map_err(JournalError::content)
}

/// Completes a line by adding a field with a hash.
pub(super) fn seal(line: &mut Vec<u8>, field: &str, hash: &str) {
    line.pop(); // the closing brace
    for part in [",\"", field, "\":\"", hash, "\"}\n"] {
        line.extend_from_slice(part.as_bytes());
    }
}

/// Removes the last field of a line. Returns `None` if the line does not end with this field.
pub(super) fn unseal<'a>(line: &'a str, field: &str) -> Option<(String, &'a str)> {
    let rest = line.strip_suffix("\"}")?;
    let (open, hash) = rest.rsplit_once(&format!(",\"{field}\":\""))?;
    let hex = hash.len() == 64 && hash.bytes().all(|b| b.is_ascii_digit() || matches!(b, b'a'..=b'f'));
    hex.then(|| (format!("{open}}}"), hash))
}
