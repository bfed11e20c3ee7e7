//! A file of the user on a host, and the copy that kup keeps of it. The copy stays in the same folder, because a journal must not
//! contain it.

use crate::host::hash;
use crate::verb::*;

/// The format for `stat`: the mode, the user and the group by their numbers, then by their names, and the type.
const FORMAT: &str = "%a|%u|%g|%U|%G|%F";

/// A file on its host.
pub(super) struct File<'c> {
    pub(super) host: Host,
    pub(super) path: &'c str,
}

impl<'c> File<'c> {
    pub(super) fn at(cx: &Context, path: &'c str) -> Result<File<'c>> {
        if !path.starts_with('/') || path.ends_with('/') {
            return Err(Failure::last(format!("`{path}` is not the full path of a file"))
                .with_hint("write for example \"/etc/app.conf\"")
                .for_certain());
        }
        Ok(File { host: Host::of(cx)?, path })
    }

    pub(super) fn reading<const N: usize>(&self, argv: [&str; N]) -> Command {
        Command { root: !self.host.is_local(), ..Command::read(argv) }
    }

    pub(super) async fn change<const N: usize>(&self, argv: [&str; N]) -> Result<()> {
        let command = Command { root: !self.host.is_local(), ..Command::change(argv) };
        self.host.ask(command).await.map(drop)
    }

    /// Returns the attributes of the file, or `None` if it does not exist.
    pub(super) async fn attributes(&self) -> Result<Option<Attributes>> {
        let output = self.host.run(self.reading(["stat", "-c", FORMAT, self.path])).await?;
        if !output.ok() && output.stderr.contains("No such file or directory") {
            return Ok(None);
        }
        let line = failure::expect("stat", output)?.stdout;
        let unreadable = || Failure::last(format!("`stat` printed `{}`", failure::tail(&line)));
        let fields: Vec<&str> = line.trim_end().split('|').collect();
        let [mode, uid, gid, user, group, kind] = fields[..] else { return Err(unreadable()) };
        let mode = u32::from_str_radix(mode, 8).map_err(|_| unreadable())?;
        if !kind.starts_with("regular") {
            let text = format!("{} on {} is a {kind}", self.path, self.host.name);
            return Err(Failure::last(text).with_hint("write the path of the file itself").for_certain());
        }
        let user = [uid, user].map(str::to_string);
        let group = [gid, group].map(str::to_string);
        Ok(Some(Attributes { mode, user, group }))
    }

    pub(super) async fn hash(&self) -> Result<String> {
        let output = self.host.ask(self.reading(["sha256sum", self.path])).await?;
        Ok(hash::in_line(&output).to_string())
    }

    pub(super) fn folder(&self) -> &str {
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

    /// Returns the path of another version of the file, in the same folder. Programs that read all files of a folder, such
    /// as the kubelet and cron, ignore names with a dot at the beginning.
    pub(super) fn part(&self, version: &str) -> String {
        let name = self.path.rsplit('/').next().unwrap_or_default();
        format!("{}/.{name}.kup-{version}", self.folder().trim_end_matches('/'))
    }

    /// Keeps a copy of the old file as this version. It gets its name at the end, so no copy with this name is incomplete.
    pub(super) async fn keep(&self, version: &str) -> Result<()> {
        let kept = self.part(version);
        let part = self.part("new");
        if self.is("-e", &kept).await? {
            // An earlier attempt may have replaced the file.
            return Ok(());
        }
        self.change(["cp", "-a", self.path, &part]).await?;
        self.change(["mv", "-f", "-T", &part, &kept]).await
    }

    /// Replaces the file by another one in the same folder.
    pub(super) async fn put(&self, part: &str) -> Result<()> {
        self.change(["mv", "-f", "-T", part, self.path]).await?;
        self.host.relabel(&[self.path]).await
    }
}

/// The attributes of a file. The user and the group have a number and a name.
pub(super) struct Attributes {
    pub(super) mode: u32,
    user: [String; 2],
    group: [String; 2],
}

impl Attributes {
    pub(super) fn owner(&self) -> String {
        format!("{}:{}", self.user[1], self.group[1])
    }

    pub(super) fn belongs_to(&self, user: &str, group: &str) -> bool {
        self.user.iter().any(|known| known == user) && self.group.iter().any(|known| known == group)
    }
}
