//! Shows a text that is longer than the screen in the pager of the user.

use std::io::{self, Write};
use std::process::{Command, Stdio};

use anstream::AutoStream;
use rustix::termios::tcgetwinsize;

use crate::style::OutputStyle;
use crate::terminal::Console;

/// The options of less: it ends if the text fits, shows colors, leaves the text on the screen, and ends with Ctrl-C, as kup does.
const LESS_OPTIONS: &str = "-FRXK";

/// Prints a result. A person at a terminal gets a long one in `$PAGER`, or in less.
pub(crate) fn page(console: Console, text: &str) {
    let rows = tcgetwinsize(io::stdout()).map_or(0, |size| usize::from(size.ws_row));
    // The prompt of the shell needs a row too.
    let is_long = rows > 0 && text.lines().count() >= rows;
    let pager = std::env::var("PAGER").unwrap_or_else(|_| format!("less {LESS_OPTIONS}"));

    let wants_pager =
        console.style == OutputStyle::Human && console.can_ask() && is_long && !pager.trim().is_empty();
    if !wants_pager || !has_shown(&pager, &console.layout().symbols(text)) {
        console.result(text);
    }
}

/// Runs a pager until the user leaves it. Returns false if it does not work, for example on a machine without less.
fn has_shown(pager: &str, text: &str) -> bool {
    // As for git and man, the variable is a line for the shell.
    let mut command = Command::new("sh");
    command.args(["-c", pager]).stdin(Stdio::piped()).stderr(Stdio::null());
    if std::env::var_os("LESS").is_none() {
        command.env("LESS", LESS_OPTIONS);
    }
    let Ok(mut child) = command.spawn() else { return false };

    if let Some(stdin) = child.stdin.take() {
        let mut stream =
            AutoStream::new(Box::new(stdin) as Box<dyn Write>, AutoStream::choice(&io::stdout()));
        // The user can leave the pager before it has read everything.
        let _ = writeln!(stream, "{text}");
    }
    child.wait().is_ok_and(|status| status.success())
}
