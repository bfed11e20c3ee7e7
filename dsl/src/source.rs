//! Source texts and where they come from. The language never reads the file system: a [`Loader`] provides the
//! texts, and [`Sources`] keeps them so that diagnostics can quote them.

use std::sync::{Arc, OnceLock};

use crate::span::{FileId, Span};

/// The largest text that is read, in bytes: about 200,000 steps.
pub const LIMIT: usize = 16 << 20;

/// Provides the text of modules and playbooks.
pub trait Loader {
    /// Returns the text of `path`, which is either a shipped module such as `std/etcd` or the path of a file.
    fn load(&self, path: &str) -> Result<String, LoadError>;

    /// Returns a name that all paths of the same file share.
    fn identity(&self, path: &str) -> String {
        path.to_string()
    }

    /// Returns the shipped modules, such as `std/etcd`, which need no file. Hints and completions use them.
    fn shipped(&self) -> Vec<&'static str> {
        Vec::new()
    }

    /// Returns the path of the playbook with which an extension is checked, if its tests name none.
    fn usual_playbook(&self) -> Option<&'static str> {
        None
    }

    /// Returns the extensions that the user adds to the playbook, in order. They count as its last `use`.
    fn extensions(&self) -> &[String] {
        &[]
    }

    /// Returns the way from the folder of a playbook to a file that one of its modules names, if this file is next to the
    /// module.
    fn file_of_module(&self, _playbook: &str, _module: &str, _path: &str) -> Option<String> {
        None
    }

    /// Returns the text of a file that a playbook copies to its nodes, unless it is large or cannot be read.
    fn local_file(&self, _playbook: &str, _path: &str) -> Option<String> {
        None
    }

    /// Checks a script, which is written in another language. The script can use the variables with these names.
    /// The default implementation accepts every script.
    fn script(&self, _text: &str, _names: &[&str]) -> Result<(), BadScript> {
        Ok(())
    }

    /// Returns the calls of unknown functions in a script. The default implementation finds none.
    fn unknown_functions(&self, _script: &str) -> Vec<BadScript> {
        Vec::new()
    }

    /// Checks the syntax of a command line for a shell. The default implementation accepts every line.
    fn command_line(&self, _line: &str) -> Result<(), String> {
        Ok(())
    }
}

/// An error in a script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BadScript {
    /// The byte offset in the script where the error was detected.
    pub at: usize,
    /// The error message, as a fragment without a final period.
    pub message: String,
}

/// The reason why a text could not be loaded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LoadError {
    /// The module or file does not exist.
    #[error("no such file")]
    NotFound,
    /// The file is not valid UTF-8.
    #[error("it is not valid UTF-8")]
    NotUtf8,
    /// The file is larger than the limit.
    #[error("it is too large ({bytes} bytes; the limit is {limit})")]
    TooLarge {
        /// The size of the file in bytes.
        bytes: u64,
        /// The largest size that is accepted, in bytes.
        limit: u64,
    },
    /// The operating system returned an error.
    #[error("{0}")]
    Io(String),
}

/// All texts that a check has read. The playbook itself is file 0.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    files: Vec<Source>,
    /// Further paths of these files.
    other_paths: Vec<(String, FileId)>,
}

#[derive(Clone, Debug)]
struct Source {
    path: String,
    text: Arc<String>,
    /// The offset of the first byte of each line, computed on first use.
    lines: OnceLock<Vec<u32>>,
}

impl Sources {
    /// Adds a text and returns its ID.
    pub fn add(&mut self, path: &str, text: impl Into<String>) -> FileId {
        let text = Arc::new(text.into());
        self.files.push(Source { path: path.to_string(), text, lines: OnceLock::new() });
        FileId(self.files.len() as u32 - 1)
    }

    /// Records that a path leads to a file that was read already.
    pub(crate) fn add_path(&mut self, path: &str, file: FileId) {
        self.other_paths.push((path.to_string(), file));
    }

    /// Returns each further path of a file, with the path under which it was read.
    pub fn other_paths(&self) -> impl Iterator<Item = (&str, &str)> {
        self.other_paths.iter().map(|(path, file)| (path.as_str(), self.path(*file)))
    }

    /// Returns the path of a file, as it was passed to the loader.
    pub fn path(&self, file: FileId) -> &str {
        &self.files[file.0 as usize].path
    }

    /// Returns the text of a file.
    pub fn text(&self, file: FileId) -> &str {
        &self.files[file.0 as usize].text
    }

    /// Returns the text that a span covers.
    pub fn slice(&self, span: Span) -> &str {
        &self.text(span.file)[span.start as usize..span.end as usize]
    }

    /// Returns the line and the column of a byte offset. Both start at 1, and the column counts characters.
    pub fn line_col(&self, file: FileId, byte: u32) -> (usize, usize) {
        let source = &self.files[file.0 as usize];
        let lines = source.lines.get_or_init(|| {
            let starts = source.text.match_indices('\n').map(|(at, _)| at as u32 + 1);
            std::iter::once(0).chain(starts).collect()
        });
        let line = lines.partition_point(|start| *start <= byte) - 1;
        let start = lines[line] as usize;
        let end = source.text.floor_char_boundary(byte as usize);
        (line + 1, source.text[start.min(end)..end].chars().count() + 1)
    }

    /// Returns the name of the file and the line of a span, such as `ceph.kup:4`. It is the same on each machine.
    pub fn place(&self, span: Span) -> String {
        let path = self.path(span.file);
        let name = if path.starts_with("std/") { path } else { path.rsplit('/').next().unwrap_or(path) };
        format!("{name}:{}", self.line_col(span.file, span.start).0)
    }

    /// Returns all files in the order in which they were read.
    pub fn files(&self) -> impl Iterator<Item = FileId> + use<> {
        (0..self.files.len() as u32).map(FileId)
    }

    /// Returns whether no file has been read.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_and_columns_count_characters_from_one() {
        let mut sources = Sources::default();
        let file = sources.add("a.kup", "ab\nüx\n");
        assert_eq!(sources.line_col(file, 0), (1, 1));
        assert_eq!(sources.line_col(file, 3), (2, 1));
        assert_eq!(sources.line_col(file, 5), (2, 2));
        assert_eq!(sources.line_col(file, 99), (3, 1));
    }
}
