//! A file of the user on a host.

use engine::problem::Failure;
use runtime::action::Context;
use runtime::local_files::MAX_IN_MEMORY;
use runtime::port::Command;

use crate::host::{Host, background, failure, hash};
use crate::verb::Result;

/// The format for `stat`: the mode, the user and the group by their numbers, then by their names, the size and the type.
const FORMAT: &str = "%a|%u|%g|%U|%G|%s|%F";

/// A file on its host.
pub(super) struct HostFile<'c> {
    pub(super) host: Host,
    pub(super) path: &'c str,
}

impl<'c> HostFile<'c> {
    pub(super) fn at(cx: &Context, path: &'c str) -> Result<HostFile<'c>> {
        if !path.starts_with('/') || path.ends_with('/') {
            return Err(not_a_full_path(path));
        }
        Ok(HostFile { host: Host::of(cx)?, path })
    }

    fn reading<const N: usize>(&self, argv: [&str; N]) -> Command {
        Command { root: !self.host.is_local(), ..Command::read(argv) }
    }

    /// Returns the content, or `None` if the file does not exist.
    pub(super) async fn read(&self) -> Result<Option<Vec<u8>>> {
        self.host.shell.read(self.path).await.map_err(|error| failure::shell(&error))
    }

    /// Returns the attributes of the file, or `None` if it does not exist.
    pub(super) async fn attributes(&self) -> Result<Option<FileAttributes>> {
        let output = self.host.run(self.reading(["stat", "-c", FORMAT, self.path])).await?;
        if !output.ok() && output.stderr.contains("No such file or directory") {
            return Ok(None);
        }
        let line = failure::expect("stat", output)?.stdout;
        let unreadable = || Failure::last(format!("`stat` printed `{}`", failure::tail(&line)));
        let fields: Vec<&str> = line.trim_end().split('|').collect();
        let [mode, uid, gid, user, group, size, kind] = fields[..] else { return Err(unreadable()) };
        let mode = u32::from_str_radix(mode, 8).map_err(|_| unreadable())?;
        let size = size.parse().map_err(|_| unreadable())?;
        if !kind.starts_with("regular") {
            let text = format!("{} on {} is a {kind}", self.path, self.host.name);
            return Err(Failure::last(text).with_hint("use the path of a regular file").for_certain());
        }
        let user = [uid, user].map(str::to_string);
        let group = [gid, group].map(str::to_string);
        Ok(Some(FileAttributes { mode, size, user, group }))
    }

    pub(super) async fn hash(&self) -> Result<String> {
        let output = self.host.ask(self.reading(["sha256sum", self.path])).await?;
        Ok(hash::in_line(&output).to_string())
    }

    fn folder(&self) -> &str {
        match self.path.rsplit_once('/') {
            Some(("", _)) | None => "/",
            Some((folder, _)) => folder,
        }
    }

    /// Returns the folders of the file that do not exist, the outermost first.
    pub(super) async fn missing_folders(&self) -> Result<Vec<String>> {
        let mut missing = Vec::new();
        let mut folder = self.folder();
        while folder.len() > 1 && !self.is("-d", folder).await? {
            missing.insert(0, folder.to_string());
            folder = folder.rsplit_once('/').map_or("", |(outer, _)| outer);
        }
        Ok(missing)
    }

    /// Returns what `test` says about a path.
    pub(super) async fn is(&self, flag: &str, path: &str) -> Result<bool> {
        Ok(self.host.run(self.reading(["test", flag, path])).await?.ok())
    }

    /// Replaces the file by another one in the same folder.
    pub(super) async fn put(&self, part: &str) -> Result<()> {
        change(&self.host, &["mv", "-f", "-T", part, self.path]).await?;
        self.host.relabel(&[self.path]).await
    }
}

pub(super) fn not_a_full_path(path: &str) -> Failure {
    Failure::last(format!("`{path}` is not an absolute file path"))
        .with_hint("for example, use \"/etc/app.conf\"")
        .for_certain()
}

/// Fails if a file is too large to edit.
pub(super) fn expect_size(path: &str, size: usize) -> Result<()> {
    if size as u64 <= MAX_IN_MEMORY {
        return Ok(());
    }
    let text = format!("{path} exceeds the {} MiB limit for templates and edited files", MAX_IN_MEMORY >> 20);
    let hint = "edit it on the node with `run command`, and list it in `keeps`";
    Err(Failure::last(text).with_hint(hint).for_certain())
}

/// Runs a command that changes files. On a node it runs as root.
pub(super) async fn change(host: &Host, argv: &[&str]) -> Result<()> {
    let command = Command { root: !host.is_local(), ..Command::change(argv.to_vec()) };
    host.ask(command).await.map(drop)
}

/// Removes a directory, unless something else has put a file into it.
pub(super) async fn remove_if_empty(host: &Host, folder: &str) -> Result<()> {
    host.run(Command { root: !host.is_local(), ..Command::change(["rmdir", folder]) }).await.map(drop)
}

/// Returns the path of a temporary version of a file, in the same directory. The kubelet and cron ignore names with a leading dot.
pub(super) fn beside(path: &str, version: &str) -> String {
    let (folder, name) = path.rsplit_once('/').unwrap_or_default();
    format!("{folder}/.{name}.kup-{version}")
}

/// Returns whether a path is such a version, or is inside one.
pub(super) fn is_copy(path: &str) -> bool {
    path.split('/').any(|name| name.starts_with('.') && name.contains(".kup-"))
}

/// Returns the version under which this step keeps the old file.
pub(super) fn backup_id(cx: &Context) -> String {
    format!("{}-{}", cx.run_id, background::step_hash(cx))
}

/// The attributes of a file. The user and the group have a number and a name.
pub(super) struct FileAttributes {
    pub(super) mode: u32,
    pub(super) size: usize,
    user: [String; 2],
    group: [String; 2],
}

impl FileAttributes {
    pub(super) fn owner(&self) -> String {
        format!("{}:{}", self.user[1], self.group[1])
    }

    pub(super) fn belongs_to(&self, user: &str, group: &str) -> bool {
        self.user.iter().any(|known| known == user) && self.group.iter().any(|known| known == group)
    }
}
