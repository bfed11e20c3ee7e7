//! The output of kup: results are printed to stdout, and everything else to stderr. If the reader closes the
//! pipe (`kup show | head`), the output ends, but the run continues. Any other error of stdout is reported at the end.

use std::io::{self, IsTerminal, Read, Write};
use std::sync::{LazyLock, OnceLock};

use anstream::{AutoStream, ColorChoice};
use operations::error::reason;
use operations::options::GlobalOptions;
use operations::{Error, Exit, Result, one_line, printable};
use runtime::credentials::mask;
use rustix::termios::{LocalModes, OptionalActions, tcgetattr, tcgetwinsize, tcsetattr};

use crate::layout::Layout;
use crate::style::{BOLD, CYAN, OutputStyle, RED, RESET, YELLOW};
use crate::terminal::held_waits::HeldWaits;
use crate::terminal::live_view::LiveView;
use crate::terminal::waiting;

/// The first error of stdout. After it, kup writes nothing more, so that the output has no gaps.
static STDOUT_ERROR: OnceLock<io::Error> = OnceLock::new();

/// Whether stdout was a terminal when kup started. A person can close it during a run.
static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());

/// Whether the locale has no UTF-8. The first of these variables that has a value decides, as for the C library.
static IS_ASCII: LazyLock<bool> = LazyLock::new(|| {
    let values = ["LC_ALL", "LC_CTYPE", "LANG"].map(|name| std::env::var(name).unwrap_or_default());
    let locale = values.into_iter().find(|value| !value.is_empty()).unwrap_or_default();
    !locale.to_lowercase().replace('-', "").contains("utf8")
});

/// The width of a terminal that does not report its size, such as a serial console.
const DEFAULT_WIDTH: usize = 80;

/// Returns whether stdout accepts no more output, for example after `| head` has ended.
pub(crate) fn is_closed() -> bool {
    STDOUT_ERROR.get().is_some()
}

/// The output of the process.
#[derive(Clone, Copy)]
pub(crate) struct Console {
    /// The output format.
    pub(crate) style: OutputStyle,
    /// Whether only results and errors are printed.
    pub(crate) quiet: bool,
    /// Whether a terminal gets a row for each step.
    pub(crate) verbose: bool,
    /// The options of this process, for the commands in hints.
    options: &'static GlobalOptions,
    /// The last lines of the terminal. While they show a run, all text is printed above them.
    pub(crate) view: &'static LiveView,
    /// The lines of a log that are not printed yet.
    pub(crate) waits: &'static HeldWaits,
}

impl Console {
    /// Creates the console of this process.
    pub(crate) fn new(style: OutputStyle, quiet: bool, verbose: bool, global: &GlobalOptions) -> Console {
        LazyLock::force(&IS_TERMINAL);
        // A console lives until the process ends.
        let options = Box::leak(Box::new(global.clone()));
        Console {
            style,
            quiet,
            verbose,
            options,
            view: Box::leak(Box::default()),
            waits: Box::leak(Box::default()),
        }
    }

    /// Returns whether screens are short. A pipe gets the details of `--verbose`, because nobody can ask a log for more.
    pub(crate) fn is_brief(&self) -> bool {
        self.style == OutputStyle::Human && !self.verbose
    }

    /// Returns what the output can show now. A person can resize a terminal at any time.
    pub(crate) fn layout(&self) -> Layout {
        if self.style != OutputStyle::Human {
            return Layout::UNLIMITED;
        }
        let columns = tcgetwinsize(io::stdout()).map_or(0, |size| usize::from(size.ws_col));
        Layout::new(if columns == 0 { DEFAULT_WIDTH } else { columns }, *IS_ASCII)
    }

    /// Prints a result to stdout. The colors of kup are removed if the output does not support them. Text
    /// from other sources must be passed through [`printable`] first.
    pub(crate) fn result(&self, text: &str) {
        /// Whether stdout takes colors. A run prints many lines, and this needs several questions to the system.
        static COLORS: LazyLock<ColorChoice> = LazyLock::new(|| AutoStream::choice(&std::io::stdout()));
        // JSON and proposed commands do not pass through `printable`.
        let text = mask(text);
        let text = &*self.layout().symbols(&text);
        waiting::erase();
        if self.view.print_above(text) {
            return;
        }

        if has_escapes(text) {
            to_stdout(|| put(AutoStream::new(std::io::stdout(), *COLORS), text));
        } else {
            // `AutoStream` would take long to search a large plan for colors.
            to_stdout(|| put(std::io::stdout(), text));
        }
    }

    /// Prints a result that consists of sentences. On a terminal, they wrap.
    pub(crate) fn wrapped(&self, text: &str) {
        self.result(&self.layout().line(text));
    }

    /// Ends the output of a run: removes its live view, and prints the lines that were held back.
    pub(crate) fn end_run(&self) {
        self.view.close();
        self.waits.end(|line| self.result(line));
    }

    /// Prints a result for people. The JSON output does not have it.
    pub(crate) fn result_for_people(&self, text: &str) {
        if self.style != OutputStyle::Json {
            self.result(text);
        }
    }

    /// Prints a text without adding a line break, for example the content of a file.
    pub(crate) fn text(&self, text: &str) {
        waiting::erase();
        let mut stdout = std::io::stdout();
        // A terminal would interpret escape sequences in the text. A file or a pipe gets the text unchanged.
        let text = if stdout.is_terminal() { printable(text) } else { text.into() };
        to_stdout(|| stdout.write_all(text.as_bytes()).and_then(|()| stdout.flush()));
    }

    /// Prints a message to stderr, unless `--quiet` is set.
    pub(crate) fn say(&self, text: &str) {
        if !self.quiet {
            self.alarm(text);
        }
    }

    /// Prints a message to stderr, even if `--quiet` is set. A single line wraps on a terminal. Several lines have their layout already.
    pub(crate) fn alarm(&self, text: &str) {
        if text.contains('\n') { self.print_message(text) } else { self.print_message(&self.fitted(text)) }
    }

    /// Wraps a message if stderr is a terminal.
    fn fitted(&self, text: &str) -> String {
        if stderr_is_terminal() { self.layout().line(text) } else { text.to_string() }
    }

    fn print_message(&self, text: &str) {
        let text = mask(text);
        let text = &*self.layout().symbols(&text);
        waiting::erase();
        if !stderr_is_terminal() || !self.view.print_above(text) {
            let _ = to_stderr(text);
        }
    }

    /// Prints a warning on one line, unless `--quiet` is set. The text is escaped.
    pub(crate) fn warn(&self, text: &str) {
        self.say(&self.labeled(YELLOW, "warning", &one_line(text)));
    }

    /// Prints a warning on one line, even if `--quiet` is set. The text is escaped.
    pub(crate) fn warn_always(&self, text: &str) {
        Console { quiet: false, ..*self }.warn(text);
    }

    /// Prints a note, unless `--quiet` is set.
    pub(crate) fn note(&self, text: &str) {
        self.say(&self.labeled(YELLOW, "note", text));
    }

    /// Prints a note, even if `--quiet` is set.
    pub(crate) fn note_always(&self, text: &str) {
        Console { quiet: false, ..*self }.note(text);
    }

    /// Returns a message after its label. On a terminal, it wraps.
    fn labeled(&self, color: &str, label: &str, text: &str) -> String {
        self.fitted(&format!("{color}{label}{RESET}: {text}"))
    }

    /// Proposes a command, unless `--quiet` is set.
    pub(crate) fn next(&self, command: &str) {
        if !self.quiet {
            self.print_message(&format!("{CYAN}next{RESET}: {command}"));
        }
    }

    /// Prints a command after its label. `--quiet` hides it if it is only the next one.
    pub(crate) fn propose(&self, label: &str, command: &str) {
        let line = format!("{CYAN}{label}{RESET}: {}", printable(command));
        if !label.ends_with("next") {
            self.alarm(&line);
        } else if !self.quiet {
            self.print_message(&line);
        }
    }

    /// Prints an error with its hints. The commands in the hints get the options of this process.
    pub(crate) fn error(&self, error: &Error) {
        if !error.message.is_empty() {
            self.alarm(&self.labeled(RED, "error", &printable(&error.message)));
        }
        for hint in &error.hints {
            let hint = self.options.complete_hint(hint);
            self.alarm(&self.labeled(CYAN, "hint", &printable(&hint)));
        }
    }

    /// Returns whether there is a terminal to ask questions on.
    pub(crate) fn can_ask(&self) -> bool {
        std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
    }

    /// Fails if kup will have to ask, because there is no `--yes`, and cannot. `look` is the command that shows what
    /// `--yes` would agree to.
    pub(crate) fn must_be_able_to_ask(&self, yes: bool, look: &str) -> Result<()> {
        if yes || self.can_ask() {
            return Ok(());
        }
        Err(Error::usage("cannot prompt without a terminal, and `--yes` was not given")
            .hint(format!("review `{look}` first, then add `--yes`")))
    }

    /// Asks for confirmation, unless there is a `--yes`. Fails if the user does not agree.
    pub(crate) fn confirm(&self, yes: bool, question: &str) -> Result<()> {
        if yes || self.ask(question) == Some(true) {
            return Ok(());
        }
        self.say("nothing was changed");
        Err(Error::reported(Exit::Usage))
    }

    /// Reports a bug in kup.
    pub(crate) fn bug(text: &str) {
        let _ = put(anstream::stderr(), text);
    }

    /// Asks a yes-or-no question on the terminal, and repeats it after an invalid answer. Returns `None` if
    /// there is no terminal.
    pub(crate) fn ask(&self, question: &str) -> Option<bool> {
        let mut question = format!("{BOLD}{}{RESET} [y/N] ", printable(question));
        loop {
            if !self.can_ask() {
                return None;
            }
            match self.ask_text(&question).map(|answer| answer.to_lowercase()).as_deref() {
                Some("y" | "yes") => return Some(true),
                Some("" | "n" | "no") => return Some(false),
                Some(_) => question = "please answer `y` for yes or `n` for no: ".to_string(),
                // If the terminal was closed while the question was open, this is not an answer.
                None if !self.can_ask() => return None,
                None => return Some(false),
            }
        }
    }

    /// Asks for a line of text on the terminal. Returns `None` at the end of the input. The question must be
    /// passed through [`printable`] first.
    pub(crate) fn ask_text(&self, question: &str) -> Option<String> {
        waiting::erase();
        self.view.hide();
        // Do not lock stderr while waiting for the answer, because other threads print messages in the
        // meantime.
        let mut stderr = anstream::stderr();
        let question = self.layout().line(question);
        let _ = write!(stderr, "{question}").and_then(|()| stderr.flush());

        let mut answer = String::new();
        let read = std::io::stdin().read_line(&mut answer);
        self.view.show();
        match read {
            Ok(0) | Err(_) => None,
            Ok(_) => Some(answer.trim().to_string()),
        }
    }

    /// Asks for a line of text on the terminal without showing the input. Returns `None` if there is no
    /// answer.
    pub(crate) fn ask_secret(&self, question: &str) -> Option<String> {
        waiting::erase();
        let mut stderr = anstream::stderr();
        let _ = write!(stderr, "{question}").and_then(|()| stderr.flush());
        let read = read_unseen();
        let _ = writeln!(stderr);
        read.ok().flatten()
    }
}

/// Reads a line from the terminal without showing it. Returns `None` after Ctrl-C or Ctrl-D.
fn read_unseen() -> std::io::Result<Option<String>> {
    const CTRL_C: u8 = 0x03;
    const CTRL_D: u8 = 0x04;
    const CTRL_U: u8 = 0x15;
    const BACKSPACE: u8 = 0x08;
    const DELETE: u8 = 0x7f;

    let stdin = std::io::stdin();
    let before = tcgetattr(&stdin)?;
    let mut silent = before.clone();
    // Disable signals too. If a signal ended kup here, the terminal would stay without echo.
    silent.local_modes.remove(LocalModes::ECHO | LocalModes::ICANON | LocalModes::ISIG);
    tcsetattr(&stdin, OptionalActions::Flush, &silent)?;

    let mut line = Vec::new();
    let mut lock = stdin.lock();
    let read = loop {
        let mut byte = [0];
        match (lock.read(&mut byte), byte[0]) {
            (Err(e), _) => break Err(e),
            (Ok(0), _) | (_, CTRL_C | CTRL_D) => break Ok(None),
            (_, b'\n' | b'\r') => break Ok(Some(String::from_utf8_lossy(&line).into_owned())),
            (_, CTRL_U) => line.clear(),
            (_, BACKSPACE | DELETE) => {
                // Remove all bytes of the last character. Only its first byte is not a continuation byte.
                while line.pop().is_some_and(|byte| byte & 0xc0 == 0x80) {}
            }
            (_, byte) => line.push(byte),
        }
    };

    tcsetattr(&stdin, OptionalActions::Drain, &before)?;
    read
}

/// Returns whether a text has control characters other than white space, for example those of colors.
fn has_escapes(text: &str) -> bool {
    text.bytes().any(|byte| byte.is_ascii_control() && !byte.is_ascii_whitespace())
}

/// Writes a line.
fn put(mut stream: impl Write, text: &str) -> io::Result<()> {
    writeln!(stream, "{text}").and_then(|()| stream.flush())
}

/// Returns whether stderr is a terminal. A person can close a terminal, but a file or a pipe never becomes one.
fn stderr_is_terminal() -> bool {
    static WAS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stderr().is_terminal());
    *WAS_TERMINAL && io::stderr().is_terminal()
}

/// Writes a line to stderr at once. Stderr has no buffer, so each part between two colors would be a call of the system.
fn to_stderr(text: &str) -> io::Result<()> {
    static COLORS: LazyLock<ColorChoice> = LazyLock::new(|| AutoStream::choice(&io::stderr()));
    let mut line = AutoStream::new(Vec::<u8>::with_capacity(text.len() + 1), *COLORS);
    put(&mut line, text)?;
    io::stderr().write_all(&line.into_inner())
}

/// Performs a write to stdout, and keeps its error for [`lost_output`].
pub(crate) fn to_stdout(write: impl FnOnce() -> io::Result<()>) {
    if STDOUT_ERROR.get().is_none()
        && let Err(error) = write()
        && !*IS_TERMINAL
    {
        let _ = STDOUT_ERROR.set(error);
    }
}

/// Returns an error if a part of stdout is lost. A pipe that the reader has closed is not an error.
pub(crate) fn lost_output() -> Option<Error> {
    let error = STDOUT_ERROR.get().filter(|error| error.kind() != io::ErrorKind::BrokenPipe)?;
    Some(Error::environment(format!("the output is incomplete: cannot write to stdout: {}", reason(error))))
}

#[cfg(test)]
mod tests {
    use anstream::adapter::strip_bytes;

    use super::*;

    #[test]
    fn only_a_text_with_escapes_needs_a_stream_that_removes_colors() {
        let plain = |text: &str| String::from_utf8(strip_bytes(text.as_bytes()).into_vec()).unwrap();
        for text in ["a plan\r\n\twith ü and →\n", ""] {
            assert!(!has_escapes(text), "{text:?}");
            assert_eq!(plain(text), text);
        }
        for text in [format!("{RED}blocked{RESET}"), "a\u{7f}".to_string(), "a\0".to_string()] {
            assert!(has_escapes(&text), "{text:?}");
            assert_ne!(plain(&text), text);
        }
    }
}
