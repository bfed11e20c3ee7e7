//! The files that a command `keeps`, and `restore kept files`, which is its undo.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};

use crate::commands::backup::FileBackup;
use crate::commands::file;
use crate::commands::file_states::{self, GLOB};
use crate::host::{Host, hash};
use crate::verb::{Result, done, needs, read_texts};

/// The most files that one command can keep. `keeps` is for configuration, and a copy of a data directory could fill the disk.
const MAX_FILES: usize = 1000;

/// Returns whether a command keeps any file.
pub(super) fn has_any(cx: &Context) -> bool {
    !read_texts(cx.args.get("keeps")).is_empty()
}

/// Fails if kup cannot keep one of the files of a command.
pub(super) async fn check(cx: &Context, host: &Host) -> Result<()> {
    let paths = paths(cx)?;
    let states = file_states::read_at_most(host, &paths, MAX_FILES).await?;
    for path in &paths {
        // A command would change the target of a symlink, which its copy does not contain.
        if states.get(path).is_some_and(|state| state.kind != "file" && !state.is_directory()) {
            let text = format!("{path} on {} is a symlink or a special file", host.name);
            let hint = "list its target in `keeps`, or the directory that contains it";
            return Err(Failure::last(text).with_hint(hint).for_certain());
        }
    }
    Ok(())
}

/// Returns whether the files still have the changes of a failed attempt.
pub(super) async fn is_half_done(cx: &Context, host: &Host) -> Result<bool> {
    if !has_any(cx) || cx.is_plan() {
        return Ok(false);
    }
    match FileBackup::read(host, &id_of_command(cx)).await? {
        Some(backup) => backup.is_half_done(host).await,
        None => Ok(false),
    }
}

/// Keeps the files of a command that is about to start. A retry first restores them, so no attempt may still be running.
pub(super) async fn keep(cx: &Context, host: &Host) -> Result<()> {
    if !has_any(cx) {
        return Ok(());
    }
    if let Some(earlier) = find(cx, host, id_of_command(cx), "keeps").await? {
        earlier.restore(cx, host).await?;
    }
    FileBackup::create(cx, host, id_of_command(cx), paths(cx)?).await?.save(host).await
}

/// Records how a command has left its files.
pub(super) async fn finish(cx: &Context, host: &Host, has_failed: bool) -> Result<()> {
    if !has_any(cx) {
        return Ok(());
    }
    match FileBackup::read(host, &id_of_command(cx)).await? {
        Some(backup) if backup.after.is_none() => backup.finish(host, has_failed).await,
        Some(_) | None => Ok(()),
    }
}

pub(super) struct RestoreKeptFiles;

#[async_trait]
impl Action for RestoreKeptFiles {
    async fn check(&self, cx: &Context) -> Result<Check> {
        Ok(match find(cx, &Host::of(cx)?, id_of_step(cx), "paths").await? {
            Some(_) => needs("", ""),
            None => done("the command never started, or its files are already restored"),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        if let Some(backup) = find(cx, &host, id_of_step(cx), "paths").await? {
            backup.restore(cx, &host).await?;
        }
        Ok(Progress::Done(Value::None))
    }
}

/// Finds the backup of a command, whose paths are in an argument.
async fn find(cx: &Context, host: &Host, id: String, argument: &str) -> Result<Option<FileBackup>> {
    if let Some(backup) = FileBackup::read(host, &id).await? {
        return Ok(if backup.is_restored { None } else { Some(backup) });
    }
    super::migration::of_command(host, id, read_texts(cx.args.get(argument))).await
}

/// Returns the paths and patterns in `keeps`.
fn paths(cx: &Context) -> Result<Vec<String>> {
    let mut paths = Vec::new();
    for written in read_texts(cx.args.get("keeps")) {
        let parts: Vec<&str> = written.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
        if !written.starts_with('/') || matches!(parts.last(), None | Some(&"..")) {
            return Err(file::not_a_full_path(&written));
        }
        if [",/", " /", "\n", "{", "**", "$", "`"].iter().any(|syntax| written.contains(*syntax)) {
            let text = format!("`keeps` cannot expand `{written}`");
            let hint = "use one string per path, with only `*`, `?` and `[...]` as wildcards: `keeps=\"/etc/a\", \"/etc/b.d/*.conf\"`";
            return Err(Failure::last(text).with_hint(hint).for_certain());
        }

        let prefix = if written.contains(['*', '?', '[']) { GLOB } else { "" };
        paths.push(format!("{prefix}/{}", parts.join("/")));
    }
    Ok(paths)
}

/// Returns the name that a step and its undo share, in each round.
pub(super) fn id_of_step(cx: &Context) -> String {
    let step = cx.key.split("/undo/").next().and_then(|key| key.split("/again/").next()).unwrap_or_default();
    format!("{}-{}", cx.run_id, &hash::of(step)[..10])
}

/// A command in an `undo` block must not use the backup of the step that it undoes.
fn id_of_command(cx: &Context) -> String {
    if cx.key.contains("/undo/") { file::backup_id(cx) } else { id_of_step(cx) }
}
