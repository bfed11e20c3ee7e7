//! Lets a node refuse the commands of a kup that has lost the lock, and has not noticed. Each command that changes a node first
//! compares its fencing token with the highest one that the node has seen.

use super::persistent_shell::RawOutput;
use crate::port::{Command, ShellError};
use crate::shell_script::ShellScript;

/// The exit code of a refused command, and its error message, which ends with the name of the file.
const REFUSED: i32 = 76;
const MESSAGE: &str = "kup: refused because of ";

/// Compares the numbers, and then runs the command.
const SCRIPT: ShellScript = ShellScript::sh("sh", include_str!("fence.sh"));

/// The fencing token of this process.
pub(super) struct FencingToken {
    /// The file on a node with the highest token.
    file: String,
    mark: String,
}

impl FencingToken {
    pub(super) fn new(file: &str, mark: &str) -> FencingToken {
        FencingToken { file: file.to_string(), mark: mark.to_string() }
    }

    /// Returns a command that only runs if the node has not seen a higher number. Returns `None` if the command changes
    /// nothing.
    pub(super) fn around(&self, command: &Command) -> Option<Command> {
        // Only root can read the file.
        if !command.changes || !command.root {
            return None;
        }
        let check = SCRIPT.argv(&[&self.file, &self.mark]);
        let argv = check.into_iter().chain(command.argv.iter().cloned()).collect();
        Some(Command { argv, ..command.clone() })
    }
}

/// Returns the output of a command, or an error if the node has refused to run it.
pub(super) fn accepted(host: &str, output: RawOutput) -> Result<RawOutput, ShellError> {
    if output.0 != REFUSED {
        return Ok(output);
    }
    let errors = String::from_utf8_lossy(&output.2).into_owned();
    let Some(file) = errors.trim_end().strip_prefix(MESSAGE) else { return Ok(output) };
    Err(ShellError::Refused(format!(
        "{host} refused the command, because another kup process took over; if none is running, delete \
         {file} on {host}"
    )))
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn run(number: u64, file: &Path, argv: &[&str]) -> Result<RawOutput, ShellError> {
        let fence = FencingToken { file: file.display().to_string(), mark: format!("{number}") };
        let command = fence.around(&Command::change(argv.iter().copied())).unwrap();
        let ran = std::process::Command::new(&command.argv[0]).args(&command.argv[1..]).output().unwrap();
        accepted("w1", (ran.status.code().unwrap(), ran.stdout, ran.stderr))
    }

    #[test]
    fn a_node_refuses_a_command_of_an_earlier_process() {
        let root = tempfile::tempdir().unwrap();
        let file = root.path().join("a 'b'/.run");
        let touched = root.path().join("touched");
        assert_eq!(run(7, &file, &["printf", "<%s>", "a b", "$x"]).unwrap().1, b"<a b><$x>");
        assert_eq!(run(8, &file, &["true"]).unwrap().0, 0);
        let refused = run(7, &file, &["touch", touched.to_str().unwrap()]).unwrap_err().to_string();
        assert!(refused.ends_with("a 'b'/.run on w1"), "{refused}");
        assert!(!touched.exists());
        // The number stays, and the commands of the newest process keep their exit codes.
        for code in [0, 3, 76, 128 + 9] {
            let line = if code > 128 { "kill -9 $$".to_string() } else { format!("exit {code}") };
            assert_eq!(run(8, &file, &["sh", "-c", &line]).unwrap().0, code);
        }
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "8\n");
    }

    #[test]
    fn a_file_that_cannot_be_used_stops_no_command() {
        let root = tempfile::tempdir().unwrap();
        let damaged = root.path().join("damaged");
        let no_folder = root.path().join("file");
        std::fs::write(&damaged, "").unwrap();
        std::fs::write(&no_folder, "").unwrap();
        for file in [damaged, no_folder.join(".run")] {
            assert_eq!(run(7, &file, &["echo", "a"]).unwrap(), (0, b"a\n".to_vec(), Vec::new()), "{file:?}");
        }
    }

    #[test]
    fn only_changes_are_checked() {
        let fence = FencingToken::new("/run/kup/.r1", "7");
        assert_eq!(fence.around(&Command::change(["true"])).unwrap().argv[4], "/run/kup/.r1");
        assert_eq!(fence.around(&Command::read(["true"]).as_root()), None);
    }
}
