//! Whether kup lacks a valid login to the API. Its requests then fail although the API is up.

use std::sync::atomic::{AtomicBool, Ordering};

static IS_EXPIRED: AtomicBool = AtomicBool::new(false);

/// Returns whether the login has expired, and kup has no new one yet.
pub fn is_expired() -> bool {
    IS_EXPIRED.load(Ordering::Relaxed)
}

pub(crate) fn set_expired(is_expired: bool) {
    IS_EXPIRED.store(is_expired, Ordering::Relaxed);
}
