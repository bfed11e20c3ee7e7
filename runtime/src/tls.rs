//! Chooses the cryptography of kup's TLS connections.

use rustls::crypto::CryptoProvider;

/// Returns the algorithms of ring.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but aws-lc is a much larger C build")]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
