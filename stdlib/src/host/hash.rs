//! SHA-256 hashes in the form that `sha256sum` prints.

pub(crate) use engine::hash::of;

/// Returns the hash in a line of `sha256sum`. A backslash before the hash means that the path is escaped.
pub(crate) fn in_line(line: &str) -> &str {
    line.split_whitespace().next().unwrap_or_default().trim_start_matches('\\')
}
