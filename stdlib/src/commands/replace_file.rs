//! Replaces the content of one file, and undoes this. The new file takes the place of the old one in a single step, so no program
//! reads half of it.

use std::path::PathBuf;

use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context};
use runtime::failed_read::if_available;
use runtime::preview::{MAX_SIZE, Preview};

use crate::args;
use crate::commands::backup::FileBackup;
use crate::commands::file::{self, FileAttributes, HostFile, backup_id, beside};
use crate::commands::file_states;
use crate::host::{Host, failure, hash};
use crate::verb::{Result, read_texts, record, texts};

/// The new content of a file.
#[derive(Debug, PartialEq)]
pub(super) enum FileContent {
    Bytes(Vec<u8>),
    /// A local file that is too large for the memory.
    Large {
        source: PathBuf,
        checksum: String,
    },
}

impl FileContent {
    pub(super) fn checksum(&self) -> String {
        match self {
            FileContent::Bytes(bytes) => hash::of(bytes),
            FileContent::Large { checksum, .. } => checksum.clone(),
        }
    }
}

/// Returns what an undo must know about a file before its change.
pub(super) async fn undo_state(file: &HostFile<'_>, exists: bool) -> Result<Value> {
    if exists {
        return Ok(record([("new", Value::Bool(false))]));
    }
    let folders = texts(&file.missing_folders().await?);
    Ok(record([("new", Value::Bool(true)), ("folders", folders)]))
}

/// Backs up a file and replaces it. Without the argument `owner`, an existing file keeps its owner.
pub(super) async fn replace(
    cx: &Context,
    file: &HostFile<'_>,
    exists: bool,
    content: &FileContent,
    mode: u32,
) -> Result<()> {
    let host = &file.host;
    if !exists {
        for folder in file.missing_folders().await? {
            file::change(host, &["mkdir", "-p", "-m", "0755", &folder]).await?;
        }
    }

    // If an earlier attempt has replaced the file, its backup has the original.
    let mut earlier = FileBackup::read(host, &backup_id(cx)).await?;
    if let Some(backup) = &earlier
        && (backup.is_restored || backup.after != Some(backup.states(host).await?))
    {
        earlier = None;
    }
    let mut backup = match earlier {
        Some(backup) => backup,
        None => FileBackup::create(cx, host, backup_id(cx), vec![file.path.to_string()]).await?,
    };

    let part = part_of(cx, file);
    let written = match content {
        FileContent::Bytes(bytes) => host.shell.write(&part, bytes, 0o600).await,
        FileContent::Large { source, .. } => host.shell.upload(source, &part, 0o600).await,
    };
    written.map_err(|error| failure::shell(&error))?;
    if let Some(owner) = args::optional_text(cx, "owner") {
        file::change(host, &["chown", owner, &part]).await?;
    } else if exists {
        file::change(host, &["chown", &format!("--reference={}", file.path), &part]).await?;
    }
    // `chown` can clear bits of the mode, so this comes later.
    file::change(host, &["chmod", &format!("{mode:o}"), &part]).await?;

    // The note has the new state before the file does, so that a crash leaves no doubt.
    let new = file_states::read(host, std::slice::from_ref(&part)).await?;
    if let FileContent::Large { source, checksum } = content
        && new.values().any(|state| state.hash != *checksum)
    {
        return Err(Failure::transient(format!(
            "{} changed while it was copied to {}",
            source.display(),
            host.name
        )));
    }
    backup.after = Some(new.into_values().map(|state| (file.path.to_string(), state)).collect());
    backup.save(host).await?;
    file.put(&part).await
}

/// Restores the file that `verb` has replaced, or moves away the one that it has created.
pub(super) async fn undo(verb: &dyn Action, cx: &Context, before: &Value) -> Result<()> {
    let file = HostFile::at(cx, args::text(cx, "path")?)?;
    let host = &file.host;
    let backup = match FileBackup::read(host, &backup_id(cx)).await? {
        // The key of an adopted step can be a guess.
        Some(backup) if backup.paths == [file.path] => Some(backup),
        Some(_) | None => {
            let is_written = matches!(if_available(verb.check(cx).await)?, Some(Check::Done(_)));
            super::migration::of_file(cx, &file, before, is_written).await?
        }
    };
    if let Some(backup) = backup {
        backup.restore(cx, host).await?;
    }

    file::change(host, &["rm", "-f", &part_of(cx, &file)]).await?;
    remove_new_folders(host, before).await
}

/// Removes the directories that a step has created for its file.
pub(super) async fn remove_new_folders(host: &Host, before: &Value) -> Result<()> {
    for folder in read_texts(before.get("folders")).iter().rev() {
        file::remove_if_empty(host, folder).await?;
    }
    Ok(())
}

fn part_of(cx: &Context, file: &HostFile<'_>) -> String {
    beside(file.path, &format!("{}-new", backup_id(cx)))
}

/// Returns the old and the new content of a file, if both are short texts.
pub(super) async fn preview(
    file: &HostFile<'_>,
    old: Option<&FileAttributes>,
    new: FileContent,
) -> Result<Preview> {
    let empty = Preview { subject: file.path.to_string(), ..Preview::default() };
    let new = match new {
        FileContent::Bytes(new) if new.len() <= MAX_SIZE && old.is_none_or(|old| old.size <= MAX_SIZE) => new,
        FileContent::Bytes(_) | FileContent::Large { .. } => {
            return Ok(Preview { note: Some("the file is too large for a diff".to_string()), ..empty });
        }
    };

    let old = file.read().await?;
    let as_text = |bytes: Vec<u8>| String::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    Ok(match (old.map(as_text), as_text(new)) {
        (Some(None), _) | (_, None) => Preview { note: Some("the file is binary".to_string()), ..empty },
        (old, new) => Preview { old: old.flatten(), new, ..empty },
    })
}
