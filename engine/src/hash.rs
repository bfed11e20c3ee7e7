//! SHA-256 digests and their hex form, for plans, journal records and files.

use ring::digest::{Context, SHA256, digest};

/// Computes the digest of all bytes that were added.
pub struct Sha256(Context);

impl Default for Sha256 {
    fn default() -> Sha256 {
        Sha256(Context::new(&SHA256))
    }
}

impl Sha256 {
    /// Adds bytes.
    pub fn update(&mut self, bytes: impl AsRef<[u8]>) {
        self.0.update(bytes.as_ref());
    }

    /// Returns the digest in the form that `sha256sum` prints.
    pub fn hex(self) -> String {
        hex(self.0.finish().as_ref())
    }

    /// Returns the raw digest of some data.
    pub fn digest(content: impl AsRef<[u8]>) -> [u8; 32] {
        digest(&SHA256, content.as_ref()).as_ref().try_into().expect("a SHA-256 digest has 32 bytes")
    }
}

/// Returns the digest of some data in the form that `sha256sum` prints.
pub fn of(content: impl AsRef<[u8]>) -> String {
    hex(&Sha256::digest(content))
}

/// Encodes bytes as lowercase hex digits. `format!` for each byte would double the cost of a journal record.
pub fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let digit = |value: u8| char::from(DIGITS[usize::from(value)]);
    bytes.iter().flat_map(|byte| [digit(byte >> 4), digit(byte & 15)]).collect()
}
