//! Commands, scripts, files, services and conditions of the user, and steps that wait. The verbs are declared in `run.kup`.

use runtime::action::{Context, Verb, verb};
use runtime::port::Command;

use crate::addons::ensure_field::EnsureField;
use crate::checks::api_check;
use crate::host::Host;
use crate::packages::ensure::EnsurePackages;

mod backup;
mod backup_directory;
mod ensure_line;
mod file;
mod file_states;
mod host_notes;
mod kept_files;
mod migration;
mod own_edits;
pub(crate) mod pending_changes;
mod read_command;
mod read_secret;
mod replace_file;
mod require;
mod result;
mod run_command;
mod run_once;
pub(crate) mod run_script;
mod service;
mod soak;
mod template;
mod wait_until;
mod write_file;

/// Returns the actions of the native verbs.
pub(crate) fn verbs() -> Vec<Verb> {
    vec![
        verb("ensure annotation", EnsureField::Annotation),
        verb("ensure field", EnsureField::Field),
        verb("ensure label", EnsureField::Label),
        verb("ensure line", ensure_line::EnsureLine),
        verb("ensure packages", EnsurePackages),
        verb("ensure service", service::EnsureService),
        verb("read command", read_command::ReadCommand),
        verb("read secret", read_secret::ReadSecret),
        api_check("require", |cx| Box::pin(require::check(cx))),
        verb("restart service", service::RestartService),
        verb("restore kept files", kept_files::RestoreKeptFiles),
        verb("run command", run_command::RunCommand),
        verb("run script", run_script::RunScript),
        verb("soak", soak::Soak),
        api_check("wait approval", |_| Box::pin(async { Ok(String::new()) })),
        verb("wait until", wait_until::WaitUntil),
        verb("write file", write_file::WriteFile),
    ]
}

/// Returns the command for a line of the user that only reads. On a node it runs as root.
fn reading_line(cx: &Context, host: &Host, line: &str) -> Command {
    Command {
        root: !host.is_local(),
        sensitive: result::is_sensitive(cx),
        ..Command::read(engine::shell::invocation(line))
    }
}
