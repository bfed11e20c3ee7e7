//! Support for the unit tests of this crate.

use std::sync::Arc;

use crate::options::GlobalOptions;
use crate::{Context, Error, Notice, NoticeListener, PasswordSource, Result};

/// A caller without a person.
struct UnattendedCaller;

impl NoticeListener for UnattendedCaller {
    fn notice(&self, notice: Notice<'_>) {
        if let Notice::Diagnostics { found, .. } = notice {
            // A failed test shows this.
            found.iter().for_each(|diagnostic| eprintln!("{}", diagnostic.message));
        }
    }
}

impl PasswordSource for UnattendedCaller {
    fn is_available(&self) -> bool {
        false
    }

    fn sudo_password(&self) -> Result<String> {
        Err(Error::usage("a test has no password"))
    }
}

/// Returns a context with the default options.
pub(crate) fn context() -> Context {
    Context {
        global: GlobalOptions::default(),
        listener: Arc::new(UnattendedCaller),
        passwords: Arc::new(UnattendedCaller),
    }
}
