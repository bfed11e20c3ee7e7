//! One row that says what kup does before it has a result. The next output replaces it.

use std::io::{self, IsTerminal, Write};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::style::{DIM, OutputStyle, RESET};
use crate::terminal::console::Console;

/// Whether the cursor is at the end of such a row.
static IS_SHOWN: AtomicBool = AtomicBool::new(false);

impl Console {
    /// Shows a text until the next output, if there is a terminal that can erase it.
    pub(crate) fn waiting(&self, text: &str) {
        let can_erase =
            io::stderr().is_terminal() && std::env::var_os("TERM").is_some_and(|term| term != "dumb");
        if self.style != OutputStyle::Human || self.quiet || !can_erase {
            return;
        }

        erase();
        let layout = self.layout();
        let text = layout.shorten(&format!("{text} …"), layout.width() - 1);
        IS_SHOWN.store(true, Ordering::Relaxed);
        let _ = write!(anstream::stderr(), "{DIM}{text}{RESET}");
    }
}

/// Erases the row, if it is shown.
pub(super) fn erase() {
    if IS_SHOWN.swap(false, Ordering::Relaxed) {
        let _ = write!(io::stderr(), "\r\x1b[K");
    }
}
