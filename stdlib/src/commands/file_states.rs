//! The type, mode, owner and checksum of files on a host. They never reach the journal, because a checksum can reveal a password.

use std::collections::BTreeMap;

use engine::problem::Failure;
use runtime::port::Command;
use serde::{Deserialize, Serialize};

use crate::host::{Host, failure};
use crate::scripts;
use crate::verb::Result;

/// The prefix that makes a path a pattern of the shell.
pub(super) const GLOB: &str = "glob:";

/// The exit code of the script if there are too many files.
const TOO_MANY: i32 = 3;

/// The states of files by path, so a directory comes before its content. A missing file has no entry.
pub(super) type FileStates = BTreeMap<String, FileState>;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileState {
    /// `file`, `directory`, `symlink` or `special`.
    pub(super) kind: String,
    pub(super) mode: String,
    pub(super) owner: String,
    pub(super) hash: String,
}

impl FileState {
    pub(super) fn is_directory(&self) -> bool {
        self.kind == "directory"
    }
}

/// Reads the states of some paths, and of everything below them.
pub(super) async fn read(host: &Host, paths: &[String]) -> Result<FileStates> {
    read_at_most(host, paths, 0).await
}

/// Does the same, but fails if there are more than `limit` files. 0 means no limit.
pub(super) async fn read_at_most(host: &Host, paths: &[String], limit: usize) -> Result<FileStates> {
    let mut states = FileStates::new();
    if paths.is_empty() {
        return Ok(states);
    }

    let mut argv = scripts::FILE_STATES.argv(&[&limit.to_string()]);
    argv.extend_from_slice(paths);
    let output = host.run(Command { root: !host.is_local(), ..Command::read(argv) }).await?;
    if output.code == TOO_MANY {
        let text = format!("`keeps` matches more than {limit} files on {}", host.name);
        let hint = "list only the files that the command changes, or write an `undo` block";
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }

    let name = scripts::FILE_STATES.name();
    for line in failure::expect(name, output)?.stdout.lines() {
        let fields: Vec<&str> = line.splitn(5, ' ').collect();
        let [kind, mode, owner, hash, path] = fields[..] else { return Err(odd_name(host, line)) };
        if !path.starts_with('/') || path.contains(char::REPLACEMENT_CHARACTER) {
            return Err(odd_name(host, line));
        }
        let state =
            FileState { kind: kind.into(), mode: mode.into(), owner: owner.into(), hash: hash.into() };
        states.insert(path.to_string(), state);
    }
    Ok(states)
}

fn odd_name(host: &Host, line: &str) -> Failure {
    let text = format!("a file name on {} contains a line break or is not valid UTF-8", host.name);
    Failure::last(text).with_output(failure::tail(line)).with_hint("rename the file")
}

/// Returns the paths whose states differ, in order.
pub(super) fn differences(old: &FileStates, new: &FileStates) -> Vec<String> {
    let mut paths: Vec<String> = old.keys().chain(new.keys()).cloned().collect();
    paths.retain(|path| old.get(path) != new.get(path));
    paths.sort();
    paths.dedup();
    paths
}
