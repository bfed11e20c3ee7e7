//! Commands, scripts and files of the user, and steps that wait. The verbs are declared in `run.kup`.

use crate::verb::*;

mod read_command;
mod run_command;
mod run_once;
pub(crate) mod run_script;
mod soak;
mod template;
mod wait_until;
mod write_file;

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    vec![
        verb("read command", read_command::ReadCommand),
        verb("run command", run_command::RunCommand),
        verb("run script", run_script::RunScript),
        verb("soak", soak::Soak),
        verb("wait until", wait_until::WaitUntil),
        verb("write file", write_file::WriteFile),
    ]
}

/// Returns the command for a line of the user that only reads. On a node it runs as root.
fn reading_line(host: &Host, line: &str) -> Command {
    Command { root: !host.is_local(), ..Command::read(["sh", "-c", line]) }
}
