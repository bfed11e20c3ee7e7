//! Separates a run's edits from those of other people. A playbook may write a file, and then change it with a command that does not
//! keep it. The undo does not treat that as a conflict.
//!
//! Someone else may edit a file while a `long` command runs, or before kup sees its end, so the undo saves a copy of such a file.
//! An edit is missed if kup never sees its command end. The undo then stops, which is the safe side.

use std::collections::{BTreeMap, BTreeSet};

use runtime::action::Context;
use serde::{Deserialize, Serialize};

use crate::commands::file_states::{self, FileState, FileStates};
use crate::commands::host_notes;
use crate::host::Host;
use crate::verb::Result;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct OwnEdits {
    /// The paths that the run has backed up on this host.
    paths: Vec<String>,
    /// The IDs of those backups, oldest first.
    #[serde(default)]
    backups: Vec<String>,
    /// Each edit, as a path with its old and new state.
    edits: Vec<(String, Option<FileState>, Option<FileState>)>,
    /// The files before each unfinished `long` command, by step.
    #[serde(default)]
    running: BTreeMap<String, FilesBefore>,
    /// The files that changed during a `long` command.
    #[serde(default)]
    pub(super) uncertain: BTreeSet<String>,
}

/// The watched files before a command.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct FilesBefore {
    paths: Vec<String>,
    states: FileStates,
}

impl OwnEdits {
    pub(super) async fn read(cx: &Context, host: &Host) -> Result<OwnEdits> {
        Ok(host_notes::read(host, &note_name(cx)).await?.unwrap_or_default())
    }

    /// Lets the later commands of the run report their edits of a backup's paths.
    pub(super) async fn watch(cx: &Context, host: &Host, backup: &str, paths: &[String]) -> Result<()> {
        let mut own = OwnEdits::read(cx, host).await?;
        for path in paths {
            if !own.paths.contains(path) {
                own.paths.push(path.clone());
            }
        }
        own.backups.retain(|id| id != backup);
        own.backups.push(backup.to_string());
        host_notes::write(host, &note_name(cx), &own).await
    }

    pub(super) fn backups_before(&self, backup: &str) -> &[String] {
        &self.backups[..self.backups.iter().position(|id| id == backup).unwrap_or(0)]
    }

    /// Reads the states of the watched files before a command.
    pub(super) async fn before(cx: &Context, host: &Host) -> Result<FilesBefore> {
        // The read costs a round trip, which doubles the time of a short command.
        if !cx.has_backups {
            return Ok(FilesBefore::default());
        }
        let paths = OwnEdits::read(cx, host).await?.paths;
        Ok(FilesBefore { states: file_states::read(host, &paths).await?, paths })
    }

    /// Stores these states on the host, because another kup process may see a `long` command end.
    pub(super) async fn store(cx: &Context, host: &Host, before: FilesBefore) -> Result<()> {
        if before.paths.is_empty() {
            return Ok(());
        }
        let mut own = OwnEdits::read(cx, host).await?;
        // After a resume, the command may already be running.
        own.running.entry(cx.key.clone()).or_insert(before);
        host_notes::write(host, &note_name(cx), &own).await
    }

    /// Records what a command has changed since `before`, or since the stored states.
    pub(super) async fn record(cx: &Context, host: &Host, before: Option<FilesBefore>) -> Result<()> {
        if !cx.has_backups || before.as_ref().is_some_and(|before| before.paths.is_empty()) {
            return Ok(());
        }
        let mut own = OwnEdits::read(cx, host).await?;
        let stored = own.running.remove(&cx.key);
        let is_long = stored.is_some();
        let Some(FilesBefore { paths, states: mut old }) = stored.or(before) else { return Ok(()) };

        let mut new = file_states::read(host, &paths).await?;
        if new == old && !is_long {
            return Ok(());
        }
        for path in file_states::differences(&old, &new) {
            own.edits.push((path.clone(), old.remove(&path), new.remove(&path)));
            if is_long {
                own.uncertain.insert(path);
            }
        }
        host_notes::write(host, &note_name(cx), &own).await
    }

    /// Returns whether two states of a file are equal, or the run's own edits lead from the first to the second.
    pub(super) fn explains(&self, path: &str, from: Option<&FileState>, to: Option<&FileState>) -> bool {
        let mut reached = vec![from];
        for (edited, old, new) in &self.edits {
            if edited == path && reached.contains(&old.as_ref()) {
                reached.push(new.as_ref());
            }
        }
        reached.contains(&to)
    }
}

fn note_name(cx: &Context) -> String {
    format!("{}.edits", cx.run_id)
}
