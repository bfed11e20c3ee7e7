//! Runs a command or a script of the user at most once, unless it has an `unless` check.
//!
//! Without `unless`, a marker file on the host records that the command was started, and how it ended. kup writes the
//! file before the command runs, and it survives a reboot. If a command was started but its result is unknown, kup
//! does not run it again, and the user decides: `kup retry` starts it again.

use dsl::value::Value;
use engine::plan::ResultUse;
use engine::problem::{Advice, Failure, Remedy};
use runtime::action::{Check, Context, Progress};
use runtime::failed_read::{OrLog, retried};
use runtime::port::{Command, NOT_STARTED, OnceOutput, Output, STARTED, SUCCEEDED, ShellError};

use crate::args;
use crate::commands::own_edits::{FilesBefore, OwnEdits};
use crate::commands::{host_notes, kept_files, read_secret, reading_line, result};
use crate::host::background::{self, UnitState};
use crate::host::{FOLDER, Host, failure, unit_log};
use crate::verb::{Result, done, needs};

const WHAT: &str = "the command";

/// Runs the command in `unless`, if there is one, to check whether the work is done.
pub(crate) async fn check(cx: &Context) -> Result<Check> {
    result::check(cx)?;
    let host = Host::of(cx)?;
    if let Some(unless) = args::optional_text(cx, "unless") {
        if unless.trim().is_empty() {
            let text = "`unless` is empty, so it always succeeds and the step would never run";
            let hint = "remove `unless`, or use a command that succeeds when the work is already done";
            return Err(Failure::last(text).with_hint(hint).for_certain());
        }
        // The changes of a failed attempt can satisfy `unless`.
        if host.run(reading_line(cx, &host, unless)).await?.ok()
            && !kept_files::is_half_done(cx, &host).await?
        {
            return Ok(done("already done, according to `unless`"));
        }
    }
    kept_files::check(cx, &host).await?;
    Ok(needs("", ""))
}

/// Runs the command, or starts it as a detached unit if the step is `long`.
pub(crate) async fn start(cx: &Context, host: &Host, argv: Vec<String>) -> Result<Progress> {
    let mut command =
        Command { root: !host.is_local(), sensitive: result::is_sensitive(cx), ..Command::change(argv) };
    let detached = cx.long && !host.is_local();
    if let Some(content) = read_secret::reveal(cx, cx.args.get("stdin")).await? {
        if detached {
            return Err(Failure::last("a `long` command runs in the background and has no standard input")
                .with_hint("remove `long` or `stdin`"));
        }
        command.stdin = content.into_bytes();
    }

    let before = OwnEdits::before(cx, host).await.or_log().unwrap_or_default();
    if detached {
        OwnEdits::store(cx, host, before).await.or_log();
        return start_detached(cx, host, command).await;
    }

    let output = match run(cx, host, command).await? {
        OnceOutput::Ran(output) => output,
        OnceOutput::StartedBefore(text) => return earlier_result(cx, host, RunOnceMarker::of(&text)),
    };
    ended(cx, host, output, Some(before)).await
}

/// Runs a command to its end, unless its marker forbids this.
async fn run(cx: &Context, host: &Host, command: Command) -> Result<OnceOutput> {
    if args::optional_text(cx, "unless").is_some() {
        kept_files::keep(cx, host).await?;
        return host.run(command).await.map(OnceOutput::Ran);
    }

    if cx.again && RunOnceMarker::read(cx, host).await?.is_unclear(cx) {
        RunOnceMarker::None.write(cx, host).await?;
    }
    if kept_files::has_any(cx) && RunOnceMarker::read(cx, host).await? == RunOnceMarker::None {
        kept_files::keep(cx, host).await?;
    }
    match host.shell.once(&command, &RunOnceMarker::path(cx, host)).await {
        Ok(output) => Ok(output),
        Err(ShellError::Lost { .. }) => Err(half_done(host)),
        Err(error) => Err(failure::shell(&error)),
    }
}

async fn start_detached(cx: &Context, host: &Host, command: Command) -> Result<Progress> {
    // This may fail, so it comes before the marker is written.
    let command = Command { passes_umask: true, ..host.with_proxies(command).await? };
    if args::optional_text(cx, "unless").is_none() {
        if let Some(progress) = begun_before(cx, host).await? {
            return Ok(progress);
        }
    } else if kept_files::has_any(cx) && background::find(cx, host).await?.is_none() {
        kept_files::keep(cx, host).await?;
    }
    background::start(cx, host, &command, WHAT).await
}

/// Returns the progress of a long command that was started before, and does not have to start again. Otherwise writes the
/// marker for it.
async fn begun_before(cx: &Context, host: &Host) -> Result<Option<Progress>> {
    let marker = RunOnceMarker::read(cx, host).await?;
    // If its unit still exists, its result is available.
    if marker == RunOnceMarker::Started
        && let Some(handle) = background::find_any(cx, host).await?
    {
        return Ok(Some(background::started(cx, &handle, host, WHAT)));
    }
    if marker == RunOnceMarker::None || (cx.again && marker.is_unclear(cx)) {
        kept_files::keep(cx, host).await?;
        RunOnceMarker::Started.write(cx, host).await?;
        return Ok(None);
    }
    earlier_result(cx, host, marker).map(Some)
}

/// Returns the result of a command that was started before kup stopped.
fn earlier_result(cx: &Context, host: &Host, marker: RunOnceMarker) -> Result<Progress> {
    match marker {
        RunOnceMarker::Ended(None) if cx.gives => {
            let text =
                format!("the command succeeded on {}, but its output was lost when kup stopped", host.name);
            Err(Failure::unknown(text).with_hint(Advice::new("", Remedy::RETRY, " runs it again")))
        }
        RunOnceMarker::Ended(said) => Ok(Progress::Done(Value::Text(said.unwrap_or_default()))),
        RunOnceMarker::None | RunOnceMarker::Started => Err(half_done(host)),
    }
}

/// Polls a long command.
pub(crate) async fn poll(cx: &Context, handle: &Value) -> Result<Progress> {
    let host = Host::of(cx)?;
    match background::poll(cx, &host, handle, WHAT).await? {
        UnitState::Ended(output) => ended(cx, &host, output, None).await,
        UnitState::Runs(_) if result::is_sensitive(cx) => Ok(background::started(cx, handle, &host, WHAT)),
        unit @ (UnitState::Runs(_) | UnitState::Away) => {
            Ok(background::pending(cx, handle, &host, WHAT, &unit))
        }
    }
}

async fn ended(cx: &Context, host: &Host, output: Output, before: Option<FilesBefore>) -> Result<Progress> {
    unit_log::log_failed_jobs(host, &output);
    OwnEdits::record(cx, host, before).await.or_log();

    // Without this note, the undo saves a copy of each file that it replaces.
    let has_failed = !output.ok();
    retried(&cx.ports, || kept_files::finish(cx, host, has_failed)).await.or_log();

    let detached = cx.long && !host.is_local();
    let marked = args::optional_text(cx, "unless").is_none();
    if output.ok() {
        let said = result::of(cx, output)?;
        // The host already records the success, in the marker or in the unit. This also stores the output for a later process.
        if marked && (detached || cx.gives) {
            RunOnceMarker::Ended(Some(said.clone())).write(cx, host).await?;
        }
        return Ok(Progress::Done(Value::Text(said)));
    }
    if marked && detached {
        RunOnceMarker::None.write(cx, host).await?;
    }
    Err(failure::exit_code(&result::shown(cx, output)))
}

fn half_done(host: &Host) -> Failure {
    let hint = "check what it did: `kup retry` runs it again, and `kup skip` skips it. To let kup decide, \
        add `unless=\"...\"` with a command that succeeds when the work is done";
    Failure::unknown(format!("the command was started on {}, but its outcome is unknown", host.name))
        .with_hint(Advice::with_remedies(hint, vec![Remedy::RETRY, Remedy::SKIP]))
}

/// The marker for a command without `unless`.
#[derive(Clone, Debug, PartialEq)]
enum RunOnceMarker {
    /// The command was not started, or it failed and may run again.
    None,
    /// The command was started.
    Started,
    /// The command ended with exit code 0. Contains its output, if it was stored.
    Ended(Option<String>),
}

impl RunOnceMarker {
    fn path(cx: &Context, host: &Host) -> String {
        host_notes::path(host, &background::step_file(cx, "once"))
    }

    /// Returns whether only a user can decide if the command must run again.
    fn is_unclear(&self, cx: &Context) -> bool {
        match self {
            RunOnceMarker::None => false,
            // The stored output may be what has failed the step, because it does not fit its type.
            RunOnceMarker::Ended(Some(_)) => cx.result_use == ResultUse::Content,
            RunOnceMarker::Started => true,
            RunOnceMarker::Ended(None) => cx.gives,
        }
    }

    async fn read(cx: &Context, host: &Host) -> Result<RunOnceMarker> {
        let text = host.read(&RunOnceMarker::path(cx, host)).await?;
        Ok(text.as_deref().map_or(RunOnceMarker::None, RunOnceMarker::of))
    }

    fn of(text: &str) -> RunOnceMarker {
        let (word, said) = text.split_once('\n').unwrap_or((text, ""));
        match word.trim() {
            NOT_STARTED => RunOnceMarker::None,
            SUCCEEDED => RunOnceMarker::Ended(None),
            "done" => RunOnceMarker::Ended(Some(said.to_string())),
            _ => RunOnceMarker::Started,
        }
    }

    async fn write(self, cx: &Context, host: &Host) -> Result<()> {
        let text = match &self {
            RunOnceMarker::None => format!("{NOT_STARTED}\n"),
            RunOnceMarker::Started => format!("{STARTED}\n"),
            RunOnceMarker::Ended(None) => format!("{SUCCEEDED}\n"),
            RunOnceMarker::Ended(Some(said)) => format!("done\n{said}"),
        };
        if !host.is_local() && self == RunOnceMarker::Started {
            host.make_folder(FOLDER).await?;
        }
        host.write(&RunOnceMarker::path(cx, host), &text, 0o600).await
    }
}
