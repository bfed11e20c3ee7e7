//! One line of the command log, and the cleaning of its output.

use dsl::printed::printable;
use engine::problem::Failure;
use serde::{Deserialize, Serialize};

use crate::credentials::{mask, mask_stdout};
use crate::port::Output;
use crate::secret::Secrets;

/// The maximum number of bytes that an entry keeps of stdout, and of stderr.
const MAX_OUTPUT: usize = 1 << 20;

/// An entry of the command log. `kup logs --json` prints the same fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LogEntry {
    /// What it describes.
    pub kind: EntryKind,
    /// When the command ended or the step failed, in milliseconds since the Unix epoch.
    pub time: u64,
    /// The key of the step, if the entry belongs to one.
    pub step: Option<String>,
    /// The node of that step.
    pub node: Option<String>,
    /// Whether the step was being undone.
    pub undo: bool,
    /// Where the command ran: a node, `local` or `API`. For a failure, the node that caused it.
    pub host: Option<String>,
    /// The command line, or the message.
    pub text: String,
    /// How it ended, such as `exit code 1`.
    pub result: String,
    /// Whether that is a failure.
    pub failed: bool,
    /// The standard output. For a failure, its details.
    pub stdout: String,
    /// The standard error output.
    pub stderr: String,
}

/// The kinds of entries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntryKind {
    /// A command or an API write of the run.
    #[default]
    Command,
    /// A log that kup fetched from a node because a step failed.
    NodeLog,
    /// A failed attempt, undo or hook, or a wait that a pause has interrupted.
    Failure,
    /// A pause, a resume, a rollback or an interruption of the whole run.
    Run,
    /// Lost entries.
    Gap,
}

impl LogEntry {
    pub(super) fn gap(text: &str) -> LogEntry {
        LogEntry { kind: EntryKind::Gap, text: text.to_string(), ..LogEntry::default() }
    }

    /// Returns the part of an entry that says how a command has ended.
    pub(crate) fn of_output(output: &Output, is_sensitive: bool) -> LogEntry {
        let Output { code, stdout, stderr } = if is_sensitive { output.hidden() } else { output.clone() };
        LogEntry {
            result: format!("exit code {code}"),
            failed: code != 0,
            stdout,
            stderr,
            ..LogEntry::default()
        }
    }

    /// Returns the entry for a failure, without its time and its step.
    pub(super) fn of_failure(result: &str, failure: &Failure) -> LogEntry {
        let mut details = failure.output.clone();
        if !failure.hint.is_empty() {
            details += &format!("\nhint: {}", &*failure.hint);
        }
        LogEntry {
            kind: EntryKind::Failure,
            host: failure.cause.as_ref().and_then(|cause| cause.as_node()).map(str::to_string),
            text: failure.message.clone(),
            result: result.to_string(),
            failed: true,
            stdout: details.trim_start_matches('\n').to_string(),
            ..LogEntry::default()
        }
    }

    /// Masks a stored entry again, because older versions recognized fewer credentials.
    pub(crate) fn masked(self) -> LogEntry {
        LogEntry {
            stdout: mask_stdout(&self.text, &self.stdout),
            stderr: mask(&self.stderr).into_owned(),
            text: mask(&self.text).into_owned(),
            result: mask(&self.result).into_owned(),
            ..self
        }
    }

    /// Returns the entry as it may be stored: printable, without secrets, and within the size limit.
    pub(super) fn cleaned(self, secrets: &Secrets) -> LogEntry {
        LogEntry {
            stdout: mask_stdout(&self.text, &cleaned(self.stdout, secrets)),
            text: secrets.mask(self.text),
            result: secrets.mask(self.result),
            stderr: cleaned(self.stderr, secrets),
            ..self
        }
    }
}

fn cleaned(output: String, secrets: &Secrets) -> String {
    if output.is_empty() {
        return output;
    }

    // A progress bar redraws its line after each carriage return.
    let masked = secrets.mask_data(output);
    let last_drawn = masked
        .trim_end()
        .lines()
        .map(|line| line.rsplit('\r').find(|part| !part.is_empty()).unwrap_or_default());
    let lines = Vec::from_iter(last_drawn).join("\n");

    // Color codes can hide a secret from the first pass. The cut comes last, because it could split one.
    shortened(secrets.mask(printable(&lines)))
}

/// Removes the middle of an output that exceeds the limit.
fn shortened(output: String) -> String {
    if output.len() <= MAX_OUTPUT {
        return output;
    }
    let head = output.floor_char_boundary(MAX_OUTPUT / 2);
    let tail = output.ceil_char_boundary(output.len() - MAX_OUTPUT / 2);
    format!("{}\n[kup omitted {} bytes]\n{}", &output[..head], tail - head, &output[tail..])
}

#[cfg(test)]
mod tests {
    use dsl::value::Secret;

    use super::*;

    #[test]
    fn a_long_output_keeps_both_ends_and_no_part_of_a_secret() {
        let secrets = Secrets::closed();
        secrets.remember(&Secret::Env("TOKEN".into()), "zq9-zq9-zq9-zq9");
        let filler = "ü".repeat(MAX_OUTPUT / 4 - 8);
        let output =
            format!("first\n{filler}zq9-zq9-zq9-zq9{filler}{filler}\nzq9-zq9-\x1b[1mzq9-zq9\nlast\n");

        let kept = cleaned(output, &secrets);
        assert!(kept.starts_with("first\n") && kept.ends_with("\n***\nlast"));
        assert!(kept.contains("\n[kup omitted ") && !kept.contains("zq9"));
        assert!(kept.len() < MAX_OUTPUT + 40);
    }

    #[test]
    fn private_keys_are_masked() {
        let output = "-----BEGIN EC PRIVATE KEY-----\nMHcC+AQEE/\nAwEH==\n-----END EC PRIVATE KEY-----\n    \
                      client-key-data: LS0tLS1C\n10%\r100%\r\ndone";
        assert_eq!(
            cleaned(output.to_string(), &Secrets::closed()),
            "-----BEGIN EC PRIVATE KEY-----\n***\n***\n-----END EC PRIVATE KEY-----\n    client-key-data: ***\n100%\ndone"
        );
    }
}
