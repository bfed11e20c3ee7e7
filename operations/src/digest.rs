//! The hash with which kup names and compares texts.

/// Returns the SHA-256 of a text, as 64 hex digits.
pub fn digest(text: &str) -> String {
    engine::hash::of(text)
}
