//! Reads the backups of kup 0.6.0. It put each copy beside its original, and wrote no note with the states of the files.

use dsl::value::Value;
use runtime::action::Context;

use crate::commands::backup::{FileBackup, lost};
use crate::commands::file::{HostFile, backup_id, beside};
use crate::commands::file_states::{self, FileStates};
use crate::commands::host_notes;
use crate::host::Host;
use crate::verb::Result;

/// Finds the backup of a command. Its list has only the files that did not exist.
pub(super) async fn of_command(host: &Host, id: String, paths: Vec<String>) -> Result<Option<FileBackup>> {
    let Some(list) = host.read(&host_notes::path(host, &format!("{id}.kept"))).await? else {
        return Ok(None);
    };
    from_copies(host, id, paths, &Vec::from_iter(list.lines())).await.map(Some)
}

/// Finds the backup of a replaced file. There is none if the step failed early, or is already undone.
pub(super) async fn of_file(
    cx: &Context,
    file: &HostFile<'_>,
    before: &Value,
    is_written: bool,
) -> Result<Option<FileBackup>> {
    let is_new = before.get("new") == Some(&Value::Bool(true));
    if !is_new && !is_written && !file.is("-e", &beside(file.path, &backup_id(cx))).await? {
        return Ok(None);
    }

    let created = if is_new { vec![file.path] } else { Vec::new() };
    let mut backup = from_copies(&file.host, backup_id(cx), vec![file.path.to_string()], &created).await?;
    if is_written {
        backup.after = Some(backup.states(&file.host).await?);
    }
    Ok(Some(backup))
}

async fn from_copies(host: &Host, id: String, paths: Vec<String>, created: &[&str]) -> Result<FileBackup> {
    let mut before = FileStates::new();
    for path in paths.iter().filter(|path| !created.contains(&path.as_str())) {
        let copy = beside(path, &id);
        let state = file_states::read(host, std::slice::from_ref(&copy)).await?.remove(&copy);
        before.insert(path.clone(), state.ok_or_else(|| lost(host, path, &copy))?);
    }
    Ok(FileBackup::new(id, paths, None, before))
}
