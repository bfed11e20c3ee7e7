//! Packages: folders with modules, playbooks, tests, scripts and tables, which kup copies into `lib/`. The file `kup.lock`
//! has the source of each package and the hash of each file, so a run needs no network.

pub mod change;
pub mod files;
pub mod source;
pub mod tables;
pub mod update;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use dsl::wording::and_more;
use serde::{Deserialize, Serialize};

use self::files::{FileDifference, FileHashes};
use crate::files::loader;
use crate::files::paths::{normalized, short};
use crate::{Error, Result, one_line, shell_word};

/// The name of the lock file.
pub(crate) const LOCK: &str = "kup.lock";

/// The folder of the packages, next to the lock file.
const LIB: &str = "lib";

/// The number of files that an error names.
const MOST_NAMED: usize = 20;

/// The content of the lock file.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct LockFile {
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    package: BTreeMap<String, Locked>,
}

/// A package in the lock file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Locked {
    /// The address, with `//FOLDER` for a folder in a repository. A relative path starts at the lock file.
    pub source: String,
    /// The tag, branch or commit that the user has named.
    #[serde(rename = "ref")]
    pub reference: Option<String>,
    /// The commit of the files. A plain folder has none.
    pub(crate) commit: Option<String>,
    /// The files that differ from the source, because the user has accepted a change.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub accepted: BTreeSet<String>,
    /// The hash of each file.
    pub files: FileHashes,
}

impl Locked {
    /// Returns the version for messages, such as `v1.2 (0123456789ab)`.
    pub fn version(&self) -> String {
        let Some(commit) = &self.commit else { return "a local directory".to_string() };
        one_line(&format!("{} ({commit:.12})", self.reference.as_deref().unwrap_or("HEAD")))
    }
}

/// A folder with its lock file.
#[derive(Clone, Debug, Default)]
pub struct Project {
    /// The folder with the lock file.
    pub root: PathBuf,
    /// The packages, by name.
    pub packages: BTreeMap<String, Locked>,
    /// The temporary folders of the packages that are fetched, but not yet in `lib/`.
    staged: BTreeMap<String, PathBuf>,
}

impl Project {
    /// Returns the project of the working directory.
    pub fn here() -> Result<Project> {
        Project::of(Path::new("."))
    }

    /// Reads the nearest lock file above a playbook. For a shipped playbook or a pipe, the search starts in the working
    /// directory.
    pub fn of(file: &Path) -> Result<Project> {
        Project::at(root_of(file))
    }

    /// Reads the nearest lock file in a folder or above it.
    fn around(folder: &Path) -> Result<Project> {
        Project::at(root_above(folder))
    }

    fn at(root: PathBuf) -> Result<Project> {
        let lock = short(root.join(LOCK));
        if lock.symlink_metadata().is_err() {
            return Ok(Project { root, ..Project::default() });
        }
        let broken = |error: Error| error.hint("kup generates this file; restore it from version control");
        let text = loader::read(&lock, "lock file").map_err(broken)?;
        let LockFile { package: packages } = loader::toml(&lock, &text).map_err(broken)?;
        if let Some(name) = packages.keys().find(|name| !is_name(name)) {
            let message = format!("`{}`: `{}` is not a valid package name", lock.display(), one_line(name));
            return Err(broken(Error::usage(message)));
        }
        Ok(Project { root, packages, staged: BTreeMap::new() })
    }

    /// Returns a package, or the error for a name that the lock file does not have.
    pub fn package(&self, name: &str) -> Result<&Locked> {
        self.packages.get(name).ok_or_else(|| {
            let names: Vec<&str> = self.packages.keys().map(String::as_str).collect();
            let hint = match names.as_slice() {
                [] => "add one with `kup add URL@TAG`".to_string(),
                names => format!("{LOCK} lists {}", names.join(", ")),
            };
            Error::usage(format!("unknown package `{}`", one_line(name))).hint(hint)
        })
    }

    /// Returns the folder of a package in `lib/`.
    pub fn folder(&self, name: &str) -> PathBuf {
        self.root.join(LIB).join(name)
    }

    /// Returns the package that has a path, and the rest of the path.
    pub fn package_of(&self, path: &Path) -> Option<(&str, PathBuf)> {
        let path = normalized(path);
        let inside = |name: &String| Some(path.strip_prefix(self.folder(name)).ok()?.to_path_buf());
        self.packages.keys().chain(self.staged.keys()).find_map(|name| Some((name.as_str(), inside(name)?)))
    }

    /// Returns where the content of a path is now. This is the path itself, unless its package is staged.
    pub fn locate(&self, path: &Path) -> PathBuf {
        let staged = self.package_of(path).and_then(|(name, rest)| Some(self.staged.get(name)?.join(rest)));
        staged.unwrap_or_else(|| path.to_path_buf())
    }

    /// Returns how the files of a package in `lib/` differ from the lock file.
    pub(crate) fn differences(&self, name: &str) -> Result<Vec<(String, FileDifference)>> {
        Ok(files::compare(&self.package(name)?.files, &files::hashes(&self.folder(name))?))
    }

    /// Fails if a package has a changed, missing or unknown file.
    pub fn verify(&self) -> Result<()> {
        let mut lines = Vec::new();
        let mut names = String::new();
        for name in self.packages.keys() {
            let differences = self.differences(name)?;
            names.extend((!differences.is_empty()).then(|| format!(" {name}")));
            lines.extend(differences.iter().map(|(file, difference)| {
                let file = short(self.folder(name).join(file));
                format!("\n  {}: {}", difference.word(), one_line(&file.to_string_lossy()))
            }));
        }
        if lines.is_empty() {
            return Ok(());
        }
        if let Some(more) = and_more(lines.len(), MOST_NAMED) {
            lines.truncate(MOST_NAMED);
            lines.push(format!("\n  {more}"));
        }
        let update = match root_of(Path::new(".")) == self.root {
            true => "kup update".to_string(),
            false => format!("cd {} && kup update", shell_word(&self.root.to_string_lossy())),
        };
        let lock = short(self.root.join(LOCK));
        Err(Error::usage(format!("package files differ from `{}`:{}", lock.display(), lines.concat()))
            .hint(format!(
                "to discard the changes, fetch the locked files again: `{update} --restore{names}`"
            ))
            .hint(format!("to keep the changes: `{update} --accept{names}`")))
    }
}

/// Returns the root of the project that a file belongs to.
pub fn root_of(file: &Path) -> PathBuf {
    let folder =
        file.parent().filter(|folder| file.is_file() && folder.is_dir() && !folder.starts_with("/dev"));
    root_above(folder.unwrap_or(Path::new(".")))
}

/// Returns the folder of the nearest lock file. Without one, returns the folder where the search has started.
fn root_above(folder: &Path) -> PathBuf {
    let start = folder.canonicalize().unwrap_or_default();
    let root = start.ancestors().find(|folder| folder.join(LOCK).symlink_metadata().is_ok());
    root.unwrap_or(&start).to_path_buf()
}

/// Returns whether a text can be the name of a package, which is a folder and a part of a `use`.
pub fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_'))
}
