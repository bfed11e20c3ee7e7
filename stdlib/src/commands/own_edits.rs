//! Separates a run's edits from those of other people. A playbook may write a file, and then change it with a command that has no
//! `keeps`. The undo does not treat that as a conflict.
//!
//! An edit is missed if its command is `long` or interrupted. The undo then stops, which is the safe side.

use serde::Serialize;

use crate::commands::file_states::{self, State, States};
use crate::commands::host_notes;
use crate::verb::*;

#[derive(Default, Serialize, Deserialize)]
pub(super) struct OwnEdits {
    /// The paths that the run has backed up on this host.
    paths: Vec<String>,
    /// Each edit, as a path with its old and new state.
    edits: Vec<(String, Option<State>, Option<State>)>,
}

impl OwnEdits {
    pub(super) async fn read(cx: &Context, host: &Host) -> Result<OwnEdits> {
        Ok(host_notes::read(host, &note_name(cx)).await?.unwrap_or_default())
    }

    /// Lets the later commands of the run report their edits of these paths.
    pub(super) async fn watch(cx: &Context, host: &Host, paths: &[String]) -> Result<()> {
        let mut own = OwnEdits::read(cx, host).await?;
        if paths.iter().all(|path| own.paths.contains(path)) {
            return Ok(());
        }
        own.paths.extend_from_slice(paths);
        host_notes::write(host, &note_name(cx), &own).await
    }

    /// Reads the states of the watched files.
    pub(super) async fn states(&self, host: &Host) -> Result<States> {
        file_states::read(host, &self.paths).await
    }

    /// Records what a command has changed since `old`.
    pub(super) async fn record(mut self, cx: &Context, host: &Host, mut old: States) -> Result<()> {
        let mut new = self.states(host).await?;
        if new == old {
            return Ok(());
        }
        for path in file_states::differences(&old, &new) {
            self.edits.push((path.clone(), old.remove(&path), new.remove(&path)));
        }
        host_notes::write(host, &note_name(cx), &self).await
    }

    /// Returns whether two states of a file are equal, or the run's own edits lead from the first to the second.
    pub(super) fn explains(&self, path: &str, from: Option<&State>, to: Option<&State>) -> bool {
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
