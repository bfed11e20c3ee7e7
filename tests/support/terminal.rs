//! A real terminal for tests: tmux, whose screen can be read as text.

use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use super::tool;
use super::{Kup, binary};

/// A terminal in which kup runs. Dropping the value closes it.
pub(crate) struct Terminal<'k> {
    kup: &'k Kup,
    socket: PathBuf,
}

impl<'k> Terminal<'k> {
    /// Opens a terminal with this size and runs a shell command line in it, where `kup` is the tested binary.
    /// Afterwards the terminal shows the exit code, such as `exit 0`. Without tmux, skips the test and
    /// returns `None`.
    pub(crate) fn open(kup: &'k Kup, (columns, rows): (u16, u16), line: &str) -> Option<Terminal<'k>> {
        if !tool::has(&["tmux"]) {
            return None;
        }
        // Each terminal needs a new socket, because a server that is exiting still has its old one.
        static OPENED: AtomicU32 = AtomicU32::new(0);
        let socket = kup.path(&format!("tmux-{}", OPENED.fetch_add(1, Ordering::Relaxed)));
        let terminal = Terminal { kup, socket };
        let script = format!(
            "unset LC_ALL LC_CTYPE\nexport LANG=C.UTF-8\nkup() {{ \"{}\" \"$@\"; }}\n{line}\necho \"exit $?\"\nexec sleep 600\n",
            binary()
        );
        std::fs::write(kup.path("in-terminal.sh"), script).unwrap();
        let size = [columns.to_string(), rows.to_string()];
        let [columns, rows] = &size;
        terminal.tmux(&["new-session", "-d", "-x", columns, "-y", rows, "exec bash in-terminal.sh"]);
        terminal.tmux(&["set-option", "-g", "status", "off"]);
        terminal.resize((size[0].parse().unwrap(), size[1].parse().unwrap()));
        Some(terminal)
    }

    fn tmux(&self, args: &[&str]) -> String {
        let socket = self.socket.display().to_string();
        let ran =
            self.kup.output(Command::new("tmux").args(["-u", "-f", "/dev/null", "-S", &socket]).args(args));
        ran.exits(0).stdout
    }

    /// Changes the size of the terminal.
    pub(crate) fn resize(&self, (columns, rows): (u16, u16)) {
        self.tmux(&["resize-window", "-x", &columns.to_string(), "-y", &rows.to_string()]);
    }

    /// Types a line and presses Enter.
    pub(crate) fn types(&self, text: &str) {
        self.tmux(&["send-keys", text, "Enter"]);
    }

    /// Presses a key, such as `C-c`.
    pub(crate) fn presses(&self, key: &str) {
        self.tmux(&["send-keys", key]);
    }

    /// Returns all rows that the output has filled, also those that have left the screen.
    pub(crate) fn rows(&self) -> Vec<String> {
        let all = self.tmux(&["capture-pane", "-p", "-S", "-"]);
        all.trim_end().lines().map(|row| row.trim_end().to_string()).collect()
    }

    /// Returns the lines that were too long for the terminal, so that it had to break them.
    pub(crate) fn broken_rows(&self) -> Vec<String> {
        let rows = self.rows();
        let mut lines: Vec<String> =
            self.scrolled().lines().map(|line| line.trim_end().to_string()).collect();
        lines.retain(|line| !line.is_empty() && !rows.contains(line));
        lines
    }

    /// Returns the text on the screen, without empty rows at the end.
    pub(crate) fn screen(&self) -> String {
        let screen = self.tmux(&["capture-pane", "-p"]);
        screen.trim_end().lines().map(|l| format!("{}\n", l.trim_end())).collect()
    }

    /// Returns the screen and everything that can be scrolled back.
    pub(crate) fn scrolled(&self) -> String {
        self.tmux(&["capture-pane", "-p", "-J", "-S", "-"])
    }

    /// Waits until the screen contains a text, and returns the screen.
    #[track_caller]
    pub(crate) fn shows(&self, text: &str) -> String {
        let since = Instant::now();
        loop {
            let screen = self.screen();
            if screen.contains(text) {
                return screen;
            }
            assert!(since.elapsed() < Duration::from_secs(60), "`{text}` does not come; there is:\n{screen}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for Terminal<'_> {
    fn drop(&mut self) {
        let socket = self.socket.display().to_string();
        let _ = Command::new("tmux").args(["-S", &socket, "kill-server"]).output();
    }
}

/// Replaces times by fixed words, so that the screens of two runs can be compared.
pub(crate) fn timeless(screen: &str) -> String {
    let mut out = String::new();
    for line in screen.lines() {
        let mut first = true;
        for word in line.split(' ') {
            if !first {
                out.push(' ');
            }
            first = false;
            let bare = word.trim_end_matches(['.', ',']);
            if bare.ends_with('s') && bare.starts_with(|c: char| c.is_ascii_digit()) {
                // The number of spaces before a time depends on its length.
                out.truncate(out.trim_end_matches(' ').len());
                out.push_str(" TIME");
                out.push_str(&word[bare.len()..]);
            } else if word.len() == 8 && word.bytes().filter(|b| *b == b':').count() == 2 {
                out.push_str("hh:mm:ss");
            } else {
                out.push_str(word);
            }
        }
        out.push('\n');
    }
    out
}
