//! The backup of the files that one step changes, and their restore, which deletes no file.
//!
//! The copies stay on the host, because a journal must not contain them. A note there has the state of each file before and after
//! the step. kup writes it after the copies and before the change. It outlasts the copies, so an expired backup is reported.

use engine::problem::{Advice, Failure, Remedy};
use engine::text::shell_word;
use runtime::action::Context;
use runtime::failed_read::OrLog;
use runtime::step_warnings::warn_in_step;
use serde::{Deserialize, Serialize};

use crate::commands::file::{self, HostFile, beside};
use crate::commands::file_states::{self, FileState, FileStates, GLOB, differences};
use crate::commands::own_edits::OwnEdits;
use crate::commands::{backup_directory, host_notes};
use crate::host::{FOLDER, Host};
use crate::verb::{Result, first_of};

#[derive(Serialize, Deserialize)]
pub(super) struct FileBackup {
    /// The run and the step, as the names of the copies contain them.
    id: String,
    /// The files, directories and patterns.
    pub(super) paths: Vec<String>,
    /// The directory with the copies. `None` if they are beside the originals.
    directory: Option<String>,
    #[serde(default)]
    pub(super) is_restored: bool,
    before: FileStates,
    /// `None` if kup has not seen the step end.
    pub(super) after: Option<FileStates>,
    has_failed: bool,
}

impl FileBackup {
    pub(super) fn new(
        id: String,
        paths: Vec<String>,
        directory: Option<String>,
        before: FileStates,
    ) -> FileBackup {
        FileBackup { id, paths, directory, is_restored: false, before, after: None, has_failed: false }
    }

    /// Copies the files of a step that is about to start.
    pub(super) async fn create(
        cx: &Context,
        host: &Host,
        id: String,
        paths: Vec<String>,
    ) -> Result<FileBackup> {
        let before = file_states::read(host, &paths).await?;
        let directory = Some(format!("{}/original/{}", backup_directory::path(cx, host), step_of(&id)));
        let backup = FileBackup::new(id, paths, directory, before);

        if !backup.before.is_empty() {
            backup_directory::prune(cx, host).await.or_log();
            backup_directory::create(cx, host, &backup.copies()).await?;
        } else if !host.is_local() {
            host.make_folder(FOLDER).await?;
        }

        // A copy gets its name at the end, so none with this name is incomplete.
        for root in backup.roots() {
            let copy = backup.copy_of(root);
            let part = beside(&copy, "part");
            if backup.before[root].is_directory() {
                file::change(host, &["rm", "-rf", &part, &copy]).await?;
            }
            file::change(host, &["cp", "-a", "-T", root, &part]).await?;
            file::change(host, &["mv", "-f", "-T", &part, &copy]).await?;
        }

        // Parallel steps on one host can collide here. At worst, an undo asks the user.
        OwnEdits::watch(cx, host, &backup.id, &backup.paths).await.or_log();
        Ok(backup)
    }

    /// Reads the note of a step. There is none before its start.
    pub(super) async fn read(host: &Host, id: &str) -> Result<Option<FileBackup>> {
        host_notes::read(host, &format!("{id}.backup")).await
    }

    /// Writes the note. The step must not change a file before this.
    pub(super) async fn save(&self, host: &Host) -> Result<()> {
        host_notes::write(host, &format!("{}.backup", self.id), self).await
    }

    /// Reads the current states of the files.
    pub(super) async fn states(&self, host: &Host) -> Result<FileStates> {
        file_states::read(host, &self.paths).await
    }

    /// Records how a command has left the files.
    pub(super) async fn finish(mut self, host: &Host, has_failed: bool) -> Result<()> {
        let after = self.states(host).await?;
        for path in &self.paths {
            let is_missing = match path.strip_prefix(GLOB) {
                Some(_) => self.before.is_empty() && after.is_empty(),
                None => !self.before.contains_key(path) && !after.contains_key(path),
            };
            if is_missing && !has_failed {
                let path = path.trim_start_matches(GLOB);
                warn_in_step(format!(
                    "`keeps` lists {path}, which did not exist before or after the command"
                ));
            }
        }

        self.after = Some(after);
        self.has_failed = has_failed;
        self.save(host).await
    }

    /// Returns whether the files still have the changes of a failed attempt.
    pub(super) async fn is_half_done(&self, host: &Host) -> Result<bool> {
        if !self.has_failed || self.is_restored {
            return Ok(false);
        }
        let now = self.states(host).await?;
        Ok(now != self.before && self.after.as_ref() == Some(&now))
    }

    /// Returns whether a file that the step has changed is still as its run left it.
    pub(super) async fn is_in_place(&self, cx: &Context, host: &Host) -> Result<bool> {
        let now = self.states(host).await?;
        let mut changed = differences(&self.before, &now);
        if let Some(after) = &self.after {
            let own = OwnEdits::read(cx, host).await?;
            changed.retain(|path| own.explains(path, after.get(path), now.get(path)));
        }
        Ok(!self.is_restored && !changed.is_empty())
    }

    /// Restores the files once. After a conflict it has changed nothing.
    pub(super) async fn restore(mut self, cx: &Context, host: &Host) -> Result<()> {
        if self.is_restored {
            return Ok(());
        }

        let now = self.states(host).await?;
        let own = OwnEdits::read(cx, host).await?;
        let (mut changed, mut edited) = self.compare(host, &own, &now);
        if !edited.is_empty() {
            let reverted = self.reverted_further(host, &own, &now).await?;
            changed.retain(|path| !(edited.contains(path) && reverted.contains(path)));
            edited.retain(|path| !reverted.contains(path));
        }
        if self.after.is_some() && !edited.is_empty() && !cx.again {
            return Err(self.conflict(cx, host, &edited, &now));
        }

        let copies = self.copies();
        let found = file_states::read(host, &copies).await?;
        for path in &changed {
            if self.before.contains_key(path) && !found.contains_key(&self.copy_of(path)) {
                return Err(lost(host, path, &self.copy_of(path)));
            }
        }

        let mut files = changed.clone();
        files.retain(|path| now.get(path).is_some_and(|state| !state.is_directory()));
        let saved = self.save_undone(cx, host, &files).await?;
        for (path, saved) in files.iter().zip(saved) {
            let is_as_left = self.after.as_ref().is_some_and(|after| after.get(path) == now.get(path));
            if edited.contains(path) || (own.uncertain.contains(path) && !is_as_left) {
                let why = if self.after.is_some() { "was edited" } else { "may have been edited" };
                let name = &host.name;
                warn_in_step(format!(
                    "{path} on {name} {why} after this step; that version is saved as {saved}"
                ));
            }
        }

        for path in changed.iter().rev() {
            self.remove_if_new(host, path, now.get(path)).await?;
        }
        self.put_back(host, &changed, &now).await?;
        self.warn_of_lost_owners(&changed, &found);

        if self.directory.is_none() && !host.is_local() {
            host.make_folder(FOLDER).await?;
        }
        self.is_restored = true;
        self.save(host).await?;
        if self.directory.is_some() {
            return Ok(());
        }

        // Programs such as logrotate would read copies that stay beside the files.
        let list = host_notes::path(host, &format!("{}.kept", self.id));
        let mut remove = vec!["rm", "-rf", list.as_str()];
        remove.extend(copies.iter().map(String::as_str));
        file::change(host, &remove).await
    }

    /// Returns the paths that are back at an older backup of this run. A later run restores one if it has adopted that change.
    async fn reverted_further(&self, host: &Host, own: &OwnEdits, now: &FileStates) -> Result<Vec<String>> {
        let mut reverted = Vec::new();
        for id in own.backups_before(&self.id) {
            if let Some(older) = FileBackup::read(host, id).await?
                && older.is_restored
                && let Some(after) = &older.after
            {
                let changed = differences(&older.before, after);
                reverted.extend(changed.into_iter().filter(|path| older.before.get(path) == now.get(path)));
            }
        }
        Ok(reverted)
    }

    /// Returns the paths to restore, and those among them that someone else may have edited.
    fn compare(&self, host: &Host, own: &OwnEdits, now: &FileStates) -> (Vec<String>, Vec<String>) {
        let mut paths = differences(&self.before, now);
        paths.retain(|path| !(file::is_copy(path) && now.contains_key(path)));
        let Some(after) = &self.after else { return (paths.clone(), paths) };

        let mut changed = Vec::new();
        let mut edited = Vec::new();
        let mut untouched = Vec::new();
        for path in paths {
            if own.explains(&path, after.get(&path), now.get(&path)) {
                changed.push(path);
            } else if self.before.get(&path) != after.get(&path) {
                changed.push(path.clone());
                edited.push(path);
            } else if !file::is_copy(&path) {
                untouched.push(path);
            }
        }

        if !untouched.is_empty() {
            let paths = first_of(&untouched, 3);
            warn_in_step(format!(
                "not restored on {}, because this step did not make the change: {paths}",
                host.name
            ));
        }
        (changed, edited)
    }

    /// Returns the failure for files that were edited after the step. It shows no content, because the journal stores it.
    fn conflict(&self, cx: &Context, host: &Host, edited: &[String], now: &FileStates) -> Failure {
        let path = &edited[0];
        let how = match (self.after.as_ref().and_then(|after| after.get(path)), now.get(path)) {
            (_, None) => "deleted".to_string(),
            (None, Some(_)) => "recreated".to_string(),
            (Some(left), Some(now)) if left.hash == now.hash => {
                format!("changed from {} {} to {} {}", left.mode, left.owner, now.mode, now.owner)
            }
            (Some(_), Some(_)) => "edited".to_string(),
        };
        let mut text =
            format!("{path} on {} was {how} after this step, so kup did not restore it", host.name);
        if edited.len() > 1 {
            text += &format!(" (also changed: {})", first_of(&edited[1..], 5));
        }

        let file = shell_word(path);
        let (look, by_hand) = if self.before.contains_key(path) {
            let copy = shell_word(&self.copy_of(path));
            let look = format!("compare it with the original: `diff -uN {copy} {file}`");
            (look, format!("cp -aT {copy} {file}"))
        } else {
            ("the undo would remove it".to_string(), format!("rm {file}"))
        };
        // The rollback of one node accepts no decision about an undo.
        if cx.repairs_node {
            let hint =
                format!("{look}; save the edit, run `{by_hand}` on {}, and roll back again", host.name);
            return Failure::last(text).with_hint(hint);
        }
        let hint = format!(
            "{look}; then skip the step to keep the files as they are, or retry it to undo the step and save a copy of the edit"
        );
        Failure::last(text).with_hint(Advice::with_remedies(&hint, vec![Remedy::SKIP, Remedy::RETRY]))
    }

    /// Saves the files that the restore removes or replaces, and returns their new paths.
    async fn save_undone(&self, cx: &Context, host: &Host, files: &[String]) -> Result<Vec<String>> {
        let Some(first) = files.first() else { return Ok(Vec::new()) };
        let first = HostFile { host: host.clone(), path: first };
        let prefix = format!("{}/undone/{}", backup_directory::path(cx, host), step_of(&self.id));
        let mut number = 1;
        while first.is("-e", &format!("{prefix}-{number}")).await? {
            number += 1;
        }

        let directory = format!("{prefix}-{number}");
        let saved: Vec<String> = files.iter().map(|path| backup_directory::place(&directory, path)).collect();
        backup_directory::create(cx, host, &saved).await?;
        for (path, saved) in files.iter().zip(&saved) {
            if self.before.contains_key(path) {
                file::change(host, &["cp", "-a", "-T", path, saved]).await?;
            } else {
                // Across file systems, `mv` removes the source only after the copy is complete.
                file::change(host, &["mv", "-T", path, saved]).await?;
            }
        }
        Ok(saved)
    }

    /// Removes a new directory, or a saved file that is in the way of the original directory.
    async fn remove_if_new(&self, host: &Host, path: &str, now: Option<&FileState>) -> Result<()> {
        let Some(now) = now else { return Ok(()) };
        if self.before.get(path).is_some_and(|old| old.is_directory() == now.is_directory()) {
            return Ok(());
        }
        if now.is_directory() {
            return file::remove_if_empty(host, path).await;
        }
        if self.before.contains_key(path) {
            file::change(host, &["rm", "-f", path]).await?;
        }
        Ok(())
    }

    async fn put_back(&self, host: &Host, paths: &[String], now: &FileStates) -> Result<()> {
        // A deleted directory is copied with its content, because `mkdir` would lose its ACL and extended attributes.
        let mut copied: Vec<String> = Vec::new();
        for path in paths {
            let Some(old) = self.before.get(path) else { continue };
            if old.is_directory() && now.get(path).is_some_and(FileState::is_directory) {
                file::change(host, &["chown", &old.owner, path]).await?;
                file::change(host, &["chmod", &old.mode, path]).await?;
                continue;
            }

            if !copied.iter().any(|directory| path.starts_with(directory.as_str())) {
                // The backup may be on another file system, and only a rename within one is atomic.
                let part = beside(path, &format!("{}-part", self.id));
                if old.is_directory() {
                    file::change(host, &["mkdir", "-p", "-m", "0700", &part]).await?;
                    copied.push(format!("{path}/"));
                }
                file::change(host, &["cp", "-a", "-T", &self.copy_of(path), &part]).await?;
                file::change(host, &["mv", "-f", "-T", &part, path]).await?;
            }
            host.relabel_restored(path).await?;
        }
        Ok(())
    }

    /// Without root, `cp -a` silently makes the current user the owner of a copy.
    fn warn_of_lost_owners(&self, paths: &[String], copies: &FileStates) {
        for path in paths {
            if let Some(old) = self.before.get(path)
                && copies.get(&self.copy_of(path)).is_some_and(|copy| copy.owner != old.owner)
            {
                let chown = format!("sudo chown -h {} {}", old.owner, shell_word(path));
                warn_in_step(format!("restored {path}, but could not restore its owner: run `{chown}`"));
            }
        }
    }

    fn copies(&self) -> Vec<String> {
        self.roots().into_iter().map(|root| self.copy_of(root)).collect()
    }

    /// Returns the paths that have their own copy, because they are not inside a copied directory.
    fn roots(&self) -> Vec<&str> {
        self.before.keys().map(String::as_str).filter(|path| self.root_of(path) == *path).collect()
    }

    fn root_of<'p>(&self, mut path: &'p str) -> &'p str {
        while let Some((outer, _)) = path.rsplit_once('/')
            && self.before.get(outer).is_some_and(FileState::is_directory)
        {
            path = outer;
        }
        path
    }

    fn copy_of(&self, path: &str) -> String {
        if let Some(directory) = &self.directory {
            return backup_directory::place(directory, path);
        }
        let root = self.root_of(path);
        format!("{}{}", beside(root, &self.id), &path[root.len()..])
    }
}

/// Returns the hash of the step in a backup's ID.
fn step_of(id: &str) -> &str {
    id.rsplit('-').next().unwrap_or(id)
}

pub(super) fn lost(host: &Host, path: &str, copy: &str) -> Failure {
    Failure::last(format!("the backup {copy} is missing on {}", host.name))
        .with_hint(format!("it held the original {path}: restore that file manually"))
}
