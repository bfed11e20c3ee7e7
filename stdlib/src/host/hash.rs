//! SHA-256 hashes in the form that `sha256sum` prints.

use sha2::{Digest, Sha256};

/// Returns the hash of some data.
pub(crate) fn of(content: impl AsRef<[u8]>) -> String {
    hex(&Sha256::digest(content.as_ref()))
}

/// Writes bytes as lowercase hexadecimal digits.
pub(crate) fn hex(bytes: &[u8]) -> String {
    let digit = |value: u8| char::from(b"0123456789abcdef"[usize::from(value)]);
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}

/// Returns the hash in a line of `sha256sum`. A backslash before the hash means that the path is escaped.
pub(crate) fn in_line(line: &str) -> &str {
    line.split_whitespace().next().unwrap_or_default().trim_start_matches('\\')
}
