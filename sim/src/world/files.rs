//! The files of a simulated node: paths, content, modes and owners. They exist only in memory.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::LazyLock;
use std::time::Duration;

use tokio::time::Instant;

/// The folders that hosts have, even if the simulation keeps no files there. kup creates the last two before it needs them.
static FOLDERS: LazyLock<Vec<&str>> =
    LazyLock::new(|| include_str!("folders.txt").lines().map(trimmed).collect());

/// The files of a node, by path.
#[derive(Clone, Debug, Default)]
pub struct NodeFileSystem {
    files: BTreeMap<String, File>,
    /// The folders that are empty, or whose mode or owner was set. Other folders exist as long as they have files.
    folders: BTreeMap<String, File>,
    /// The number of writes so far.
    writes: u64,
}

/// A file or folder in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// The content of the file.
    pub content: Vec<u8>,
    /// The file mode, as for `chmod`.
    pub mode: u32,
    /// The number of the write that created this content. A newer file has a higher number.
    pub written: u64,
    /// The owner and the group, such as `app:app`. `None` for `root:root`.
    pub owner: Option<String>,
    /// When the file was last written or moved.
    changed: Instant,
}

impl File {
    /// Creates a file of root.
    pub(crate) fn new(content: Vec<u8>, mode: u32, written: u64) -> File {
        File { content, mode, written, owner: None, changed: Instant::now() }
    }
}

impl NodeFileSystem {
    /// Returns the content of a file.
    pub fn read(&self, path: &str) -> Option<&[u8]> {
        self.files.get(path).map(|f| f.content.as_slice())
    }

    /// Returns the content of a file as text. Replaces bytes that are not valid UTF-8.
    pub fn text(&self, path: &str) -> Option<String> {
        self.read(path).map(|content| lossy(content).into_owned())
    }

    /// Returns a file with its metadata.
    pub fn get(&self, path: &str) -> Option<&File> {
        self.files.get(path)
    }

    /// Returns a file or folder, to read or change its mode and owner.
    pub(crate) fn get_mut(&mut self, path: &str) -> Option<&mut File> {
        if self.is_folder(path) {
            let new = File::new(Vec::new(), 0o755, 0);
            return Some(self.folders.entry(trimmed(path).to_string()).or_insert(new));
        }
        self.files.get_mut(path)
    }

    /// Creates or replaces a file. Its owner is root.
    pub fn write(&mut self, path: &str, content: impl Into<Vec<u8>>, mode: u32) {
        self.writes += 1;
        let file = File::new(content.into(), mode, self.writes);
        self.files.insert(path.to_string(), file);
    }

    /// Appends to a file. Creates it if it does not exist.
    pub fn append(&mut self, path: &str, content: &[u8]) {
        self.writes += 1;
        let new = File::new(Vec::new(), 0o644, 0);
        let file = self.files.entry(path.to_string()).or_insert(new);
        file.content.extend_from_slice(content);
        file.written = self.writes;
        file.changed = Instant::now();
    }

    /// Creates a folder, and the folders above it.
    pub fn make_folder(&mut self, path: &str) {
        let mut path = trimmed(path);
        while !self.has_folder(path) {
            let new = File::new(Vec::new(), 0o755, self.writes);
            self.folders.insert(path.to_string(), new);
            path = folder_of(path);
        }
    }

    /// Renames a file, or a directory with all its files.
    pub fn rename(&mut self, from: &str, to: &str) {
        let inside = format!("{from}/");
        for all in [&mut self.files, &mut self.folders] {
            let moved: Vec<_> =
                all.extract_if(.., |path, _| path == from || path.starts_with(&inside)).collect();
            for (path, file) in moved {
                all.insert(format!("{to}{}", &path[from.len()..]), File { changed: Instant::now(), ..file });
            }
        }
    }

    /// Removes a file, or a directory with all its files. Returns whether anything was removed.
    pub fn remove(&mut self, path: &str) -> bool {
        let path = trimmed(path);
        let mut is_removed = false;
        for all in [&mut self.files, &mut self.folders] {
            let inside: Vec<String> = under(all, path).map(str::to_string).collect();
            is_removed |= all.remove(path).is_some() || !inside.is_empty();
            for path in inside {
                all.remove(&path);
            }
        }
        is_removed
    }

    /// Removes the files at or below some paths. Folders that were created stay.
    pub(crate) fn remove_files(&mut self, paths: &[&str]) {
        let is_below = |file: &str, path| {
            file.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        self.files.retain(|file, _| !paths.iter().any(|path| is_below(file, *path)));
    }

    /// Returns whether a path is a file, a folder that was created, or a directory that contains files.
    pub fn exists(&self, path: &str) -> bool {
        self.files.contains_key(path) || self.folders.contains_key(trimmed(path)) || self.has_files(path)
    }

    /// Returns whether a path is a folder.
    pub(crate) fn has_folder(&self, path: &str) -> bool {
        let path = trimmed(path);
        FOLDERS.contains(&path) || self.folders.contains_key(path) || self.has_files(path)
    }

    /// Returns whether a path is a folder, and no file has the same path.
    pub(crate) fn is_folder(&self, path: &str) -> bool {
        self.get(path).is_none() && self.has_folder(path)
    }

    /// Returns whether a folder or one of its subfolders contains a file.
    pub(crate) fn has_files(&self, folder: &str) -> bool {
        self.under(trimmed(folder)).next().is_some()
    }

    /// Returns the number of the latest write to a file or to any file in a directory.
    pub fn written(&self, path: &str) -> u64 {
        let inside = format!("{}/", trimmed(path));
        let of = self.files.iter().filter(|(p, _)| *p == path || p.starts_with(&inside));
        of.map(|(_, file)| file.written).max().unwrap_or_default()
    }

    /// Returns how long ago a file, or any file in a directory, has changed.
    pub(crate) fn age(&self, path: &str) -> Option<Duration> {
        let files = self.under(path).chain([path]).filter_map(|path| self.get(path));
        files.map(|file| file.changed.elapsed()).min()
    }

    /// Returns the paths of all files in a directory and its subdirectories.
    pub fn under<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = &'a str> {
        under(&self.files, folder)
    }

    /// Returns the paths of the folders in a directory that can be empty.
    pub(crate) fn folders_under<'a>(&'a self, folder: &'a str) -> impl Iterator<Item = &'a str> {
        under(&self.folders, folder)
    }
}

/// Returns the paths in a folder and its subfolders. Paths that begin in the same way follow each other in the map.
fn under<'a>(all: &'a BTreeMap<String, File>, folder: &'a str) -> impl Iterator<Item = &'a str> {
    let is_inside = move |path: &&str| folder.ends_with('/') || path[folder.len()..].starts_with('/');
    let from = all.range::<str, _>((Bound::Included(folder), Bound::Unbounded));
    from.map(|(path, _)| path.as_str()).take_while(move |path| path.starts_with(folder)).filter(is_inside)
}

/// Returns a content as text. Replaces bytes that are not valid UTF-8. `from_utf8` is faster for the usual text.
pub(crate) fn lossy(content: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(content).map_or_else(|_| String::from_utf8_lossy(content), Cow::Borrowed)
}

/// Returns the path of a folder without a `/` at its end.
fn trimmed(path: &str) -> &str {
    path.trim_end_matches('/')
}

/// Returns the folder that contains a file or folder.
pub(crate) fn folder_of(path: &str) -> &str {
    trimmed(path).rsplit_once('/').map_or("", |(folder, _)| folder)
}

/// Returns the last part of a path.
pub(crate) fn name_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or(path)
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_folder_is_removed_with_what_is_in_it() {
        let mut files = NodeFileSystem::default();
        files.write("/run/kup/a.out", "a", 0o600);
        files.write("/run/kupx", "b", 0o600);
        // `-` is before `/` in the order of the paths.
        files.write("/run/kup-old/a", "c", 0o600);
        assert!(files.exists("/run/kup"));
        assert_eq!(files.under("/run/kup").collect::<Vec<_>>(), ["/run/kup/a.out"]);
        assert!(files.remove("/run/kup"));
        assert!(!files.exists("/run/kup"));
        assert!(files.exists("/run/kupx") && files.exists("/run/kup-old"));
        assert!(!files.remove("/run/kup"));
    }

    #[test]
    fn a_created_folder_needs_no_files() {
        let mut files = NodeFileSystem::default();
        assert!(files.has_folder("/etc/") && !files.exists("/etc"));
        assert!(!files.has_folder("/etc/app/conf.d"));
        files.make_folder("/etc/app/conf.d/");
        assert!(files.has_folder("/etc/app") && files.exists("/etc/app/conf.d"));
        files.rename("/etc/app", "/etc/old");
        assert!(files.exists("/etc/old/conf.d") && !files.exists("/etc/app"));
        assert!(files.remove("/etc/old/conf.d/") && !files.exists("/etc/old/conf.d"));
        assert!(files.remove("/etc/old") && !files.has_folder("/etc/old"));
    }
}
