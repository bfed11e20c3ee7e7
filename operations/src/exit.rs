//! The exit codes, which are stable so that scripts can use them. `kup help --all` and
//! `docs/troubleshooting.md` contain this table.

use std::process::ExitCode;

use engine::event::Outcome;

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The command succeeded.
    Done = 0,
    /// A bug in kup.
    Bug = 1,
    /// A mistake in the command line or the playbook.
    Usage = 2,
    /// The run is paused and can be resumed.
    Paused = 3,
    /// A check or a law blocks the run.
    Blocked = 4,
    /// The run failed and was rolled back.
    Compensated = 5,
    /// The run failed, and some of its changes are still in place.
    Failed = 6,
    /// Another run holds the lock of the cluster.
    Locked = 7,
    /// The kubeconfig, the API, ssh, the disk or the journal cannot be used.
    Environment = 8,
}

impl Exit {
    /// All exit codes, for their table.
    const ALL: [Exit; 9] = [
        Exit::Done,
        Exit::Bug,
        Exit::Usage,
        Exit::Paused,
        Exit::Blocked,
        Exit::Compensated,
        Exit::Failed,
        Exit::Locked,
        Exit::Environment,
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
        match self {
            Exit::Done => "success",
            Exit::Bug => "internal error (a bug in kup)",
            Exit::Usage => "invalid command line or playbook",
            Exit::Paused => "the run is paused; `kup status` shows the reason and the next command",
            Exit::Blocked => "blocked by a check or a safety rule; nothing was changed",
            Exit::Compensated => "failed and rolled back",
            Exit::Failed => "failed; some changes remain",
            Exit::Locked => "another run holds the cluster lock",
            Exit::Environment => {
                "cannot use the kubeconfig, API server, SSH, disk or journal; nothing was changed"
            }
        }
    }

    /// Returns the table of exit codes for `kup help --all`.
    pub fn table() -> String {
        let line = |exit: Exit| format!("\n  {}  {}", exit.code(), exit.meaning());
        format!("Exit codes:{}", Exit::ALL.map(line).concat())
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> ExitCode {
        ExitCode::from(exit.code())
    }
}
