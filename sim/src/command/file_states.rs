//! The script `kup-file-states`, on a node or on the computer that runs kup.

use std::collections::BTreeSet;

use runtime::port::Output;

use crate::cli::{lines, matches_pattern, sha256, success};
use crate::world::NodeFileSystem;
use crate::world::files::folder_of;

/// Prints the state of each path and of everything below it. Of the wildcards in a pattern, it knows only `*`.
pub(super) fn run(files: &mut NodeFileSystem, words: &[&str]) -> Output {
    let mut paths = BTreeSet::new();
    for word in words {
        match word.strip_prefix("glob:") {
            Some(pattern) => paths.extend(tree(files, "/").into_iter().filter(|path| is_in(pattern, path))),
            None => paths.extend(tree(files, word)),
        }
    }

    let mut states = Vec::new();
    for path in paths {
        let is_folder = files.is_folder(&path);
        let Some(file) = files.get_mut(&path) else { continue };
        let (kind, hash) =
            if is_folder { ("directory", "-".to_string()) } else { ("file", sha256(&file.content)) };
        let owner = file.owner.as_deref().unwrap_or("root:root");
        states.push(format!("{kind} {:o} {owner} {hash} {path}", file.mode));
    }
    success(lines(states))
}

/// Returns a path with all files and directories below it.
fn tree(files: &NodeFileSystem, root: &str) -> BTreeSet<String> {
    let mut paths = BTreeSet::from([root.to_string()]);
    for mut path in files.under(root).chain(files.folders_under(root)) {
        while path.len() > root.len() {
            paths.insert(path.to_string());
            path = folder_of(path);
        }
    }
    paths
}

/// Returns whether a pattern matches a path, or a directory above it. As in a shell, `*` matches no leading dot.
fn is_in(pattern: &str, path: &str) -> bool {
    let mut names = path.split('/');
    pattern.split('/').all(|part| {
        names
            .next()
            .is_some_and(|name| matches_pattern(part, name) && name.starts_with('.') == part.starts_with('.'))
    })
}
