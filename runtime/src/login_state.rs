//! Whether kup lacks a valid login to the API. Its requests then fail although the API is up.

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The last line of the credential plugin, while the login has expired.
static EXPIRED: Mutex<Option<String>> = Mutex::new(None);

fn state() -> MutexGuard<'static, Option<String>> {
    EXPIRED.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns whether the login has expired, and kup has no new one yet.
pub fn is_expired() -> bool {
    state().is_some()
}

/// Returns what the credential plugin has said last, if the login has expired. It may have said nothing.
pub fn last_line() -> Option<String> {
    state().clone()
}

pub(crate) fn set_expired(is_expired: bool) {
    *state() = is_expired.then(String::new);
}

/// Keeps a line of a plugin that still runs, for the requests that time out before it.
pub(crate) fn set_last_line(line: String) {
    if let Some(last) = &mut *state() {
        *last = line;
    }
}
