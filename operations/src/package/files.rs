//! The files of a package: lists, hashes, copies and compares them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use engine::hash::Sha256;
use runtime::file::is_from_macos;

use super::LOCK;
use crate::files::paths::short;
use crate::{Error, Exit, Result, one_line};

/// The SHA-256 of each file, by its path in the package.
pub type FileHashes = BTreeMap<String, String>;

/// The hash of a symbolic link, a pipe or a device. The lock file never has it.
pub(crate) const NOT_A_FILE: &str = "";

/// How a file differs from an earlier list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileDifference {
    /// It has another content.
    Changed,
    /// Only the list has it.
    Missing,
    /// The list does not have it.
    Unknown,
}

impl FileDifference {
    /// Returns the word for messages.
    pub fn word(self) -> &'static str {
        match self {
            FileDifference::Changed => "changed",
            FileDifference::Missing => "missing",
            FileDifference::Unknown => "unknown",
        }
    }
}

/// Returns the files that differ between two lists.
pub fn compare(old: &FileHashes, new: &FileHashes) -> Vec<(String, FileDifference)> {
    let difference = |path: &String| match (old.get(path), new.get(path)) {
        (None, _) => Some((path.clone(), FileDifference::Unknown)),
        // The lock files of older versions can list such a file.
        (_, None) if is_from_macos(path) => None,
        (_, None) => Some((path.clone(), FileDifference::Missing)),
        (old, new) => (old != new).then(|| (path.clone(), FileDifference::Changed)),
    };
    old.keys().chain(new.keys()).collect::<BTreeSet<_>>().into_iter().filter_map(difference).collect()
}

/// Returns whether a path of a source is left out of the package. The files of git would act on the repository of the user,
/// and a package has no packages of its own.
pub(super) fn is_excluded(path: &str) -> bool {
    path.split('/').any(|name| name.to_lowercase().starts_with(".git") || name == LOCK || is_from_macos(name))
}

/// Returns the hashes of all files in a folder, which does not have to exist.
pub fn hashes(folder: &Path) -> Result<FileHashes> {
    let mut found = FileHashes::new();
    if folder.is_dir() {
        add(folder, "", &mut found)
            .map_err(|e| Error::of_file(Exit::Usage, "read", &short(folder.into()), &e))?;
    }
    Ok(found)
}

fn add(folder: &Path, prefix: &str, found: &mut FileHashes) -> io::Result<()> {
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        let path = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if kind.is_dir() {
            add(&entry.path(), &format!("{path}/"), found)?;
        } else if !kind.is_file() {
            found.insert(path, NOT_A_FILE.to_string());
        } else if !is_from_macos(&path) {
            found.insert(path, hash(fs::read(entry.path())?));
        }
    }
    Ok(())
}

/// Returns the SHA-256 of a file. A text counts with Unix line ends, because git can change them in a checkout.
fn hash(content: Vec<u8>) -> String {
    let mut hash = Sha256::default();
    match std::str::from_utf8(&content) {
        Ok(text) if !text.contains('\0') => hash.update(text.replace("\r\n", "\n")),
        _ => hash.update(&content),
    }
    hash.hex()
}

/// Returns the error for a link in a package. Its target is not in the lock file, and could change.
pub(crate) fn not_a_file(path: &str) -> Error {
    let path = one_line(path);
    Error::usage(format!("`{path}` is not a regular file; a package cannot contain symlinks or submodules"))
        .hint("replace it with a copy, or use a directory without it: `URL//DIR@TAG`")
}

/// Copies the files of a package, with their modes.
pub(super) fn copy(files: &FileHashes, from: &Path, to: &Path) -> io::Result<()> {
    files.keys().try_for_each(|path| {
        let target = to.join(path);
        fs::create_dir_all(target.parent().unwrap_or(to))?;
        fs::copy(from.join(path), target).map(drop)
    })
}
