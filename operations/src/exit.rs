//! The exit codes, which are stable so that scripts can use them. `kup --help` and
//! `docs/troubleshooting.md` contain this table.

use std::process::ExitCode;

use engine::event::Outcome;

/// The exit code of a command. The members are in the order of their numbers, which begin with 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The command succeeded.
    Done,
    /// A bug in kup.
    Bug,
    /// A mistake in the command line or the playbook.
    Usage,
    /// The run is paused and can be resumed.
    Paused,
    /// A check or a law blocks the run.
    Blocked,
    /// The run failed and was rolled back.
    Compensated,
    /// The run failed, and some of its changes are still in place.
    Failed,
    /// Another run holds the lock of the cluster.
    Locked,
    /// The kubeconfig, the API, ssh, the disk or the journal cannot be used.
    Environment,
}

impl Exit {
    /// The meanings of the exit codes, in their order.
    const MEANINGS: [&str; 9] = [
        "done",
        "a bug in kup",
        "the command line or the playbook is wrong",
        "the run is paused; `kup status` shows the reason and the next command",
        "blocked by a check or a law; nothing was changed",
        "failed, and rolled back",
        "failed, and some changes remain",
        "another run holds the lock of this cluster",
        "the environment (kubeconfig, API, ssh, disk, journal) does not work; nothing was changed",
    ];

    /// Returns the exit code for the outcome of a run. If the user asked for a rollback, a complete rollback is a
    /// success.
    pub(crate) fn of(outcome: Outcome, is_rollback: bool) -> Exit {
        match outcome {
            Outcome::Done => Exit::Done,
            Outcome::Paused => Exit::Paused,
            Outcome::Compensated if is_rollback => Exit::Done,
            Outcome::Compensated => Exit::Compensated,
            Outcome::Failed => Exit::Failed,
        }
    }

    /// Returns the number of the exit code.
    pub fn code(self) -> u8 {
        self as u8
    }

    /// Returns the meaning of the exit code.
    pub fn meaning(self) -> &'static str {
        Exit::MEANINGS[usize::from(self.code())]
    }

    /// Returns the table of exit codes for `--help`.
    pub fn table() -> String {
        let line = |(code, meaning): (usize, &&str)| format!("\n  {code}  {meaning}");
        format!("Exit codes:{}", Exit::MEANINGS.iter().enumerate().map(line).collect::<String>())
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit.code())
    }
}
