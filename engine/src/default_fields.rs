//! A journal leaves out the fields that have their default value, and `--json` keeps them.

use std::cell::Cell;

thread_local! {
    /// Whether this thread is writing a journal.
    pub(crate) static IS_JOURNAL: Cell<bool> = const { Cell::new(false) };
}

/// Returns whether a field of an event is left out.
pub(crate) fn omits<T: Default + PartialEq>(field: &T) -> bool {
    IS_JOURNAL.get() && *field == T::default()
}
