//! Support for the unit tests of this crate.

use std::sync::Arc;

use crate::options::GlobalOptions;
use crate::{Context, Error, Listener, Notice, PasswordSource, Result};

/// A caller without a person.
struct Unattended;

impl Listener for Unattended {
    fn notice(&self, notice: Notice<'_>) {
        if let Notice::Diagnostics { found, .. } = notice {
            // A failed test shows this.
            found.iter().for_each(|diagnostic| eprintln!("{}", diagnostic.message));
        }
    }
}

impl PasswordSource for Unattended {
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
        listener: Arc::new(Unattended),
        passwords: Arc::new(Unattended),
    }
}
