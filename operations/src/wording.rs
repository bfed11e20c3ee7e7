//! Writes numbers, lists and times as all messages of kup have them.

use std::path::Path;

use dsl::program::VerbKind;
use engine::plan::Step;
use jiff::Timestamp;
use jiff::tz::TimeZone;
use stdlib::args;

use crate::files::paths::{normalized, short};

pub use stdlib::verb::count;

/// Returns the first three names, and how many more there are.
pub fn first_of(names: &[String]) -> String {
    dsl::wording::first_of(names, 3)
}

/// Returns the short name of a step for screens. It uses the manual's term where only playbook authors know the verb.
pub fn step_label(step: &Step) -> String {
    let text = step.short_text();
    let is_baseline = step.prepares && step.ensures.iter().any(|claim| claim.parts().0 == "workloads");
    match text.strip_prefix(&step.action) {
        Some(rest) if step.kind == VerbKind::NodeTest => format!("node test{rest}"),
        Some("") if is_baseline => "workload baseline".to_string(),
        Some(_) | None => text,
    }
}

/// Returns the directory of a step's snapshot, as seen from the working directory.
pub fn snapshot_place(step: &Step, playbook_dir: &Path) -> Option<String> {
    let written = args::snapshot_directory(step)?;
    let real = normalized(&engine::local_path(playbook_dir, &written).ok()?);
    let is_right = written.starts_with('~') || real == normalized(Path::new(&written));
    Some(if is_right { written } else { Path::new(".").join(short(real)).display().to_string() })
}

/// Replaces the name of a node with `*`, where it is a separate word.
pub fn without_node(text: &str, node: &str) -> String {
    with_node_as(text, node, "*")
}

/// The same with another mark. In a command, `*` would have a meaning.
pub fn with_node_as(text: &str, node: &str, mark: &str) -> String {
    if node.is_empty() || !text.contains(node) {
        return text.to_string();
    }

    let is_word = |c: char| c.is_alphanumeric() || matches!(c, '-' | '_' | '.');
    let mut out = String::with_capacity(text.len());
    for part in text.split_inclusive(|c: char| !is_word(c)) {
        let word = part.trim_end_matches(|c: char| !is_word(c));
        out.push_str(if word == node { mark } else { word });
        out.push_str(&part[word.len()..]);
    }
    out
}

/// Formats who requested something, and the reason if there is one. The result is not escaped.
pub fn said_by(by: &str, why: &str) -> String {
    if why.is_empty() { by.to_string() } else { format!("{by}: {why}") }
}

/// Formats a duration in milliseconds with at most two units. Durations below ten seconds have one decimal.
pub fn took(ms: u64) -> String {
    let s = ms / 1000;
    match s {
        0..10 if ms % 1000 >= 100 => format!("{s}.{}s", ms % 1000 / 100),
        0..60 => format!("{s}s"),
        60..3600 => format!("{}m{:02}s", s / 60, s % 60),
        3600..172_800 => format!("{}h{:02}m", s / 3600, s / 60 % 60),
        _ => format!("{}d{:02}h", s / 86_400, s / 3600 % 24),
    }
}

/// Formats a clock time for logs and programs, as RFC 3339 with this number of decimals.
pub fn utc_time(time: u64, decimals: usize) -> String {
    format!("{:.decimals$}", timestamp(time))
}

/// Formats a clock time for people, in the time zone of this machine.
pub fn local_time(time: u64, format: &str) -> String {
    let zone = TimeZone::try_system().unwrap_or(TimeZone::UTC);
    timestamp(time).to_zoned_datetime(zone).strftime(format).to_string()
}

fn timestamp(time: u64) -> Timestamp {
    Timestamp::from_millisecond(i64::try_from(time).unwrap_or(i64::MAX)).unwrap_or_default()
}

/// Formats the time since the start of a run as a clock: `00:12:07`.
pub fn clock(ms: u64) -> String {
    let s = ms / 1000;
    format!("{:02}:{:02}:{:02}", s / 3600, s / 60 % 60, s % 60)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn times_are_short() {
        assert_eq!([took(0), took(1_250), took(61_000), took(3_720_000)], ["0s", "1.2s", "1m01s", "1h02m"]);
        assert_eq!([took(172_799_000), took(605_100_000)], ["47h59m", "7d00h"]);
        assert_eq!(clock(3_727_000), "01:02:07");
    }
}
