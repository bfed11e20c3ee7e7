//! The hash with which kup names and compares texts.

use engine::hash::Sha256;

/// Returns the SHA-256 of a text, as 64 hex digits.
pub fn digest(text: &str) -> String {
    let mut hash = Sha256::default();
    hash.update(text);
    hash.hex()
}
