//! The error type of the commands: a message, hints and an exit code.

use std::io;
use std::path::Path;

use engine::problem::Failure;
use runtime::hinted_error::HintedError;
use runtime::journal::{JournalError, RunDir, SecretsError};
use runtime::lock::LockError;

use crate::Exit;

/// The result of a command or of a part of it.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// An error that ends a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// The exit code.
    pub exit: Exit,
    /// A lowercase fragment with the user's words in backticks. It is empty if everything was already
    /// reported.
    pub message: String,
    /// Suggestions, each a sentence fragment.
    pub hints: Vec<String>,
}

impl Error {
    /// Creates an error with an exit code.
    pub fn new(exit: Exit, message: impl Into<String>) -> Error {
        Error { exit, message: message.into(), hints: Vec::new() }
    }

    /// Creates an error for a mistake in the command line or the playbook.
    pub fn usage(message: impl Into<String>) -> Error {
        Error::new(Exit::Usage, message)
    }

    /// Creates an error for an unusable environment. Nothing was changed.
    pub fn environment(message: impl Into<String>) -> Error {
        Error::new(Exit::Environment, message)
    }

    /// Creates an error for a file that kup cannot `read` or `write`.
    pub fn of_file(exit: Exit, verb: &str, path: &Path, error: &io::Error) -> Error {
        Error::new(exit, format!("cannot {verb} `{}`: {}", path.display(), reason(error)))
    }

    /// Creates an error for something that the system refuses, such as `start threads`.
    pub fn cannot(what: &str, error: &io::Error) -> Error {
        Error::environment(format!("cannot {what}: {}", reason(error)))
    }

    /// Creates an error for a cluster that kup cannot read.
    pub fn of_failure(failure: Failure) -> Error {
        Error::environment(failure.message).hint(&*failure.hint)
    }

    /// Creates an error from that of a library.
    pub fn of(exit: Exit, HintedError { message, hints }: HintedError) -> Error {
        // The message can quote the output of a Windows host.
        Error { exit, message: message.replace("\r\n", "\n"), hints }
    }

    /// Creates an error for a mistake in a file.
    pub fn in_file(path: &Path, why: impl Into<HintedError>) -> Error {
        Error::of(Exit::Usage, why.into().about(&format!("`{}`", path.display())))
    }

    /// Creates an error without a message, because the reason was already reported.
    pub fn reported(exit: Exit) -> Error {
        Error::new(exit, "")
    }

    /// Creates an error for the journal of a run, which names the run once.
    pub(crate) fn of_journal(error: JournalError, folder: &RunDir) -> Error {
        // The path of a file has the name of its run.
        let has_path = matches!(error, JournalError::Read { .. } | JournalError::Write { .. });
        if has_path { Error::from(error) } else { Error::from(error).in_run(folder) }
    }

    /// Begins the message with the name of a run.
    pub(crate) fn in_run(self, folder: &RunDir) -> Error {
        Error { message: format!("run {}: {}", folder.run(), self.message), ..self }
    }

    /// Adds a hint, unless it is empty.
    pub fn hint(mut self, hint: impl Into<String>) -> Error {
        let hint = hint.into();
        if !hint.is_empty() {
            self.hints.push(hint);
        }
        self
    }

    /// Adds the most similar name as a hint. If no name is similar, adds the other hint.
    pub(crate) fn did_you_mean<'n>(
        self,
        name: &str,
        names: impl IntoIterator<Item = &'n str>,
        otherwise: &str,
    ) -> Error {
        match dsl::nearest(name, names) {
            Some(near) => self.hint(format!("did you mean `{near}`?")),
            None => self.hint(otherwise),
        }
    }

    /// Adds the hint to look at a run.
    pub fn see_status(self, run: &str) -> Error {
        self.hint(format!("check it with `kup status {run}`"))
    }
}

/// Formats an I/O error without its error number.
pub fn reason(e: &std::io::Error) -> String {
    let text = e.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut chars = text.chars();
    chars.next().map_or(String::new(), |c| c.to_lowercase().chain(chars).collect())
}

impl From<JournalError> for Error {
    fn from(e: JournalError) -> Error {
        let exit = match &e {
            JournalError::NoRun(_)
            | JournalError::NoRuns
            | JournalError::Ambiguous { .. }
            | JournalError::NoOrder { .. } => Exit::Usage,
            JournalError::Busy(_)
            | JournalError::Secrets(SecretsError::Busy { .. } | SecretsError::TakenOver { .. }) => {
                Exit::Locked
            }
            JournalError::Write { .. }
            | JournalError::NotStarted { .. }
            | JournalError::Closed
            | JournalError::Secrets(_)
            | JournalError::Read { .. }
            | JournalError::Damaged { .. }
            | JournalError::Version(_)
            | JournalError::OtherRun { .. }
            | JournalError::Content(_) => Exit::Environment,
        };
        Error::of(exit, e.hinted())
    }
}

impl From<LockError> for Error {
    fn from(e: LockError) -> Error {
        let exit = match &e {
            LockError::Held { .. } | LockError::Overtaken(_) => Exit::Locked,
            LockError::Continued(_) => Exit::Blocked,
            LockError::File { .. } | LockError::Forbidden(_) | LockError::Api(_) => Exit::Environment,
        };
        Error::of(exit, e.hinted())
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn text_from_outside_that_looks_like_a_hint_stays_in_the_message() {
        let refused = SecretsError::Unavailable { name: "kup/a".into(), reason: "denied\nhint: x".into() };
        let error = Error::from(JournalError::from(refused));
        assert_eq!(error.message, "cannot use the Secret `kup/a` for the journal: denied\nhint: x");
        assert_eq!(error.hints, ["fix this, then repeat the command to continue the run"]);
    }
}
