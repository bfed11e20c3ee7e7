//! Fetches the files of a package from a git repository or a plain folder. kup reads the objects of git and makes no
//! checkout, so no hook and no filter runs.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use runtime::address::Address;

use super::{Locked, Project, files};
use crate::error::reason;
use crate::files::atomic_write;
use crate::files::paths::{normalized, relative};
use crate::{Error, Exit, Result, one_line, shell_word};

/// Reads `ADDRESS//FOLDER@REF`, where the folder and the ref are optional. The package has no files yet.
pub fn parse(project: &Project, text: &str) -> Result<Locked> {
    let start = path_start(text);
    // In `host:path@ref`, the colon does not begin a password.
    if text.contains("://") && Address(&text[..start]).has_login() {
        let plain = shell_word(&Address(text).without_login());
        let message = "the URL contains credentials, which would be written to kup.lock";
        return Err(Error::usage(message).hint(format!("use a Git credential helper, and pass only {plain}")));
    }
    let at = text[start..].rfind('@').filter(|_| !Path::new(text).is_dir()).map(|at| start + at);
    let (source, reference) = at.map_or((text, None), |at| (&text[..at], Some(&text[at + 1..])));
    let (mut address, folder) = split(source);
    let is_wrong = |text: &str| text.is_empty() || text.starts_with('-') || text.contains("//");
    if address.is_empty() || reference.is_some_and(is_wrong) || folder.split('/').any(|part| part == "..") {
        return Err(Error::usage(format!("`{}` is not a valid package source", one_line(text)))
            .hint("use `URL@TAG`, or `URL//DIR@TAG` for a subdirectory of the repository"));
    }
    // The command can run in a subfolder, and the lock file is the same for all users.
    let from_root = relative(&project.root, &normalized(Path::new(address)));
    if start == 0 && Path::new(address).is_relative() {
        address = &from_root;
    }
    let source = if folder.is_empty() { address.to_string() } else { format!("{address}//{folder}") };
    Ok(Locked { source, reference: reference.map(str::to_string), ..Locked::default() })
}

/// Returns where the path of an address starts. The `@` of a user is before it. For a local path, returns 0.
fn path_start(address: &str) -> usize {
    match (address.find("://"), address.find([':', '/'])) {
        (Some(at), _) => address[at + 3..].find('/').map_or(address.len(), |slash| at + 3 + slash),
        (None, Some(at)) if address[at..].starts_with(':') => at + 1,
        (None, _) => 0,
    }
}

/// Returns the address of the repository, and the folder in it.
fn split(source: &str) -> (&str, &str) {
    let start = path_start(source);
    let at = source[start..].find("//").map(|at| start + at);
    at.map_or((source, ""), |at| (&source[..at], source[at..].trim_matches('/')))
}

/// Returns the name for a package: the last part of its address.
pub fn name(source: &str) -> String {
    let address = source.trim_end_matches('/').trim_end_matches(".git");
    let last = address.rsplit(['/', ':']).find(|part| !part.is_empty());
    last.unwrap_or_default().to_lowercase().replace(['.', ' '], "-")
}

/// The place from which the files of a package come.
pub enum PackageSource {
    /// A plain folder.
    Folder(PathBuf),
    /// A Git repository.
    Git(GitClone),
}

/// A temporary clone.
pub struct GitClone {
    clone: PathBuf,
    /// The address and the folder, as in the lock file.
    source: String,
    /// The full names of all tags and branches.
    refs: Vec<String>,
}

impl PackageSource {
    /// Opens the source of a package. A repository is cloned into the new folder `clone`.
    pub(crate) fn open(project: &Project, package: &Locked, clone: PathBuf) -> Result<PackageSource> {
        let (address, folder) = split(&package.source);
        let is_local = path_start(address) == 0;
        let place = if is_local { project.root.join(address) } else { PathBuf::from(address) };
        if is_local && !place.exists() {
            return Err(Error::usage(format!("directory not found: `{}`", normalized(&place).display()))
                .hint("a Git source looks like `https://HOST/REPOSITORY@TAG` or `git@HOST:REPOSITORY@TAG`"));
        }
        let is_repository = [".git", "HEAD"].iter().any(|name| place.join(name).exists());
        if is_local && !is_repository && package.reference.is_none() && package.commit.is_none() {
            return Ok(PackageSource::Folder(place.join(folder)));
        }
        let failed = |e: Error| Error { message: format!("cannot fetch `{address}`: {}", e.message), ..e };
        let mut command = Command::new("git");
        run(command.args(["clone", "--quiet", "--bare", "--template=", "--"]).arg(&place).arg(&clone))
            .map_err(|e| failed(e).hint("nothing was changed; `git clone` must work with this URL"))?;
        let mut repository = GitClone { clone, source: package.source.clone(), refs: Vec::new() };
        let refs = repository.git(&["for-each-ref", "--sort=-creatordate", "--format=%(refname)"])?;
        repository.refs = String::from_utf8_lossy(&refs).lines().map(str::to_string).collect();
        Ok(PackageSource::Git(repository))
    }

    /// Writes the files of a package into a new folder. Without a commit, finds the commit of its ref.
    pub fn fetch(&self, mut package: Locked, into: &Path) -> Result<Locked> {
        match self {
            PackageSource::Folder(folder) => {
                let mut found = files::hashes(folder)?;
                found.retain(|path, _| !files::is_excluded(path));
                if let Some((link, _)) = found.iter().find(|(_, hash)| *hash == files::NOT_A_FILE) {
                    return Err(files::not_a_file(link));
                }
                files::copy(&found, folder, into)
                    .map_err(|e| Error::of_file(Exit::Usage, "copy", folder, &e))?;
            }
            PackageSource::Git(repository) => {
                let wanted = package.commit.as_deref().or(package.reference.as_deref());
                let commit = repository.commit(wanted.unwrap_or("HEAD"))?;
                repository.write(&commit, into)?;
                package.commit = Some(commit);
            }
        }
        Ok(Locked { files: files::hashes(into)?, accepted: Default::default(), ..package })
    }

    /// Returns the tag of the newest version that is spelled like a tag. Returns `None` if `reference` is not a tag.
    pub(crate) fn newest_tag<'s>(&'s self, reference: &'s str) -> Option<&'s str> {
        let PackageSource::Git(repository) = self else { return None };
        let is_tag = reference.starts_with("tags/") || repository.tags().any(|tag| tag == reference);
        is_tag.then(|| newest(reference, repository.tags()))
    }
}

/// Returns the highest version among the tags that differ from `own` only in the numbers at their end.
fn newest<'t>(own: &'t str, tags: impl Iterator<Item = &'t str>) -> &'t str {
    let parts = |tag: &'t str| {
        let prefix = tag.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
        (prefix, tag[prefix.len()..].split('.').map_while(|n| n.parse().ok()).collect::<Vec<u64>>())
    };
    let (prefix, numbers) = parts(own);
    let newer = tags.filter(|tag| parts(tag).0 == prefix && parts(tag).1 > numbers && !numbers.is_empty());
    newer.max_by_key(|tag| parts(tag).1).unwrap_or(own)
}

impl GitClone {
    fn git(&self, args: &[&str]) -> Result<Vec<u8>> {
        run(Command::new("git").arg("--git-dir").arg(&self.clone).args(args))
    }

    fn tags(&self) -> impl Iterator<Item = &str> {
        self.refs.iter().filter_map(|name| name.strip_prefix("refs/tags/"))
    }

    /// Returns the commit of a tag, a branch or the beginning of a commit.
    fn commit(&self, name: &str) -> Result<String> {
        let address = split(&self.source).0;
        let shown = one_line(name);
        if ["tags", "heads"].iter().all(|kind| self.refs.contains(&format!("refs/{kind}/{name}"))) {
            return Err(Error::usage(format!("`{shown}` is both a tag and a branch of `{address}`"))
                .hint(format!("use `@tags/{shown}` or `@heads/{shown}`")));
        }
        let found = self.git(&["rev-parse", "--verify", "--end-of-options", &format!("{name}^{{commit}}")]);
        if let Ok(commit) = found {
            return Ok(String::from_utf8_lossy(&commit).trim().to_string());
        }
        let names: Vec<&str> =
            self.refs.iter().filter_map(|name| name.splitn(3, '/').nth(2)).take(8).collect();
        let hint = if names.is_empty() {
            "the repository is empty".into()
        } else {
            format!("available: {}", names.join(", "))
        };
        Err(Error::usage(format!("`{address}` has no tag, branch or commit `{shown}`")).hint(hint))
    }

    /// Writes the files of a commit into a folder.
    fn write(&self, commit: &str, into: &Path) -> Result<()> {
        let (address, folder) = split(&self.source);
        let list = self.git(&["ls-tree", "-r", "-z", &format!("{commit}:{folder}")]).map_err(|_| {
            Error::usage(format!("`{address}` has no directory `{folder}` at commit {commit:.12}"))
        })?;
        for entry in String::from_utf8_lossy(&list).split_terminator('\0') {
            // An entry is `MODE TYPE OBJECT<tab>PATH`.
            let (about, path) = entry.split_once('\t').unwrap_or_default();
            if path.contains('\u{fffd}') || path.split('/').any(|part| matches!(part, "" | "." | "..")) {
                return Err(Error::usage(format!("`{}` is not a valid path in a package", one_line(path))));
            }
            let mode = match about.split(' ').next() {
                _ if files::is_excluded(path) => continue,
                Some("100644") => 0o666,
                Some("100755") => 0o777,
                _ => return Err(files::not_a_file(path)),
            };
            let content = self.git(&["cat-file", "blob", about.rsplit(' ').next().unwrap_or_default()])?;
            let file = into.join(path);
            fs::create_dir_all(file.parent().unwrap_or(into))
                .and_then(|()| atomic_write::create(&file, &content, mode))
                .map_err(|e| Error::of_file(Exit::Environment, "write", &file, &e))?;
        }
        Ok(())
    }
}

/// Runs git, and returns its output.
fn run(git: &mut Command) -> Result<Vec<u8>> {
    // In a hook of git, these variables name the repository of the user.
    for name in ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE", "GIT_OBJECT_DIRECTORY"] {
        git.env_remove(name);
    }
    let output = git.stdin(Stdio::null()).output();
    let output = output.map_err(|e| Error::environment(format!("cannot start `git`: {}", reason(&e))))?;
    match output.status.success() {
        true => Ok(output.stdout),
        false => Err(Error::environment(String::from_utf8_lossy(&output.stderr).trim())),
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_last_at_sign_of_the_path_starts_the_ref() {
        for (text, source, reference, named) in [
            ("https://git.example/a/books@v1.2", "https://git.example/a/books", Some("v1.2"), "books"),
            ("git@git.example:a/books.git", "git@git.example:a/books.git", None, "books"),
            ("git@git.example:books.git@release/1", "git@git.example:books.git", Some("release/1"), "books"),
            ("ssh://git@git.example:22/a/My.Books", "ssh://git@git.example:22/a/My.Books", None, "my-books"),
            (
                "ssh://git@git.example/a.git//x/ceph/@v1",
                "ssh://git@git.example/a.git//x/ceph",
                Some("v1"),
                "ceph",
            ),
            ("file:///srv/books//ceph@v1", "file:///srv/books//ceph", Some("v1"), "ceph"),
        ] {
            let package = parse(&Project::default(), text).unwrap();
            assert_eq!((package.source.as_str(), package.reference.as_deref()), (source, reference));
            assert_eq!(name(source), named);
        }
        for text in ["", "@v1", "/a@", "/a@--all", "/a//../b@v1", "/a@v1//b"] {
            assert!(parse(&Project::default(), text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_address_with_a_password_is_refused_and_not_repeated() {
        for text in ["https://me:hunter2@git.example/a@v1", "https://hunter2@git.example/a@v1"] {
            let error = format!("{:?}", parse(&Project::default(), text).unwrap_err());
            assert!(!error.contains("hunter2") && error.contains("https://git.example/a@v1"), "{error}");
        }
    }

    #[test]
    fn the_newest_tag_is_spelled_like_the_old_one() {
        let tags = ["v1.9", "v1.10", "v2.0-rc1", "ceph/v3.0", "stable", "stable2"];
        let newest = ["v1.2", "v1.10", "ceph/v1.0", "stable"].map(|own| newest(own, tags.into_iter()));
        assert_eq!(newest, ["v1.10", "v1.10", "ceph/v3.0", "stable"]);
    }
}
