//! Real runs whose commands only write to a log, so that a test sees what ran, and in which order.

use std::fs;

use crate::cli::with_playbook;
use crate::support::sshd::{Hosts, OPTIONS};
use crate::support::{Kup, Ran};

/// Logs its arguments. The call whose number is in `kill-at` kills kup, and a call fails if `broken` has its line.
const LOG: &str = r#"cd "$(dirname "$0")"
echo "$*" >> log
if [ "$(wc -l < log)" = "$(cat kill-at)" ]; then kill -9 "$(cat pid)"; fi
! grep -qxF -- "$*" broken
"#;

pub(super) struct LoggedRun {
    pub(super) kup: Kup,
    _hosts: Hosts,
}

impl LoggedRun {
    /// In `text`, `LOG` stands for the logging command, and `CHANGE(x)` for a step that logs `x`, with an undo that logs `undo x`.
    pub(super) fn new(text: &str) -> Option<LoggedRun> {
        let mut parts = text.split("CHANGE(");
        let mut playbook = format!("playbook \"p\"\n{}", parts.next().unwrap());
        for (line, rest) in parts.map(|part| part.split_once(')').unwrap()) {
            let undo = format!("undo {{ run command \"LOG undo {line}\" on=local }}");
            playbook += &format!("run command \"LOG {line}\" on=local {{ {undo} }}{rest}");
        }

        let kup = Kup::new().with("log.sh", LOG).with("log", "").with("broken", "").with("kill-at", "");
        let kup = with_playbook(kup, "p.kup", &playbook.replace("LOG", "sh HERE/log.sh"));
        let hosts = Hosts::start(&kup, &["a", "b"])?;
        Some(LoggedRun { kup, _hosts: hosts })
    }

    pub(super) fn write(&self, file: &str, text: &str) {
        fs::write(self.kup.path(file), text).unwrap();
    }

    pub(super) fn run(&self) -> Ran {
        self.kup.run(&format!("run p.kup --yes {OPTIONS}"))
    }

    /// Starts the run, and kills it during a call of the logging command.
    pub(super) fn run_until(&self, call: usize) {
        self.write("kill-at", &call.to_string());
        let mut child = self.kup.begin(&format!("run p.kup --yes {OPTIONS}"));
        self.write("pid", &child.id().to_string());
        assert_eq!(child.wait().unwrap().code(), None, "call {call} was not reached: {}", self.log());
    }

    /// Returns the calls since the last look.
    pub(super) fn log(&self) -> String {
        let log = fs::read_to_string(self.kup.path("log")).unwrap();
        self.write("log", "");
        self.write("kill-at", "");
        Vec::from_iter(log.lines()).join(", ")
    }
}
