//! Reads playbooks and other text files from disk. A file that cannot be a playbook is rejected with the
//! reason.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use dsl::source;
use runtime::{file, syntax};
use serde::de::DeserializeOwned;

use crate::error::reason;
use crate::library::shipped;
use crate::{Error, Exit, Result};

/// The maximum size of a playbook. A larger file was probably given by mistake.
const MAX_BYTES: u64 = source::LIMIT as u64;

/// The kind of file for [`read`] that is used most often.
pub const PLAYBOOK: &str = "playbook";

/// The content of pipes such as `<(sops -d prod.toml)`, which can be read only once.
static PIPES: Mutex<BTreeMap<PathBuf, String>> = Mutex::new(BTreeMap::new());

/// Reads a text file. `kind` describes the expected content in error messages, for example `playbook`.
pub fn read(path: &Path, kind: &str) -> Result<String> {
    if path.is_file() {
        return read_once(path, kind);
    }
    let mut pipes = PIPES.lock().unwrap_or_else(PoisonError::into_inner);
    if !pipes.contains_key(path) {
        pipes.insert(path.to_path_buf(), read_once(path, kind)?);
    }
    Ok(pipes[path].clone())
}

fn read_once(path: &Path, kind: &str) -> Result<String> {
    let name = path.display();
    let article = if kind.starts_with(['a', 'e', 'i', 'o', 'u']) { "an" } else { "a" };
    let failed = |e: std::io::Error| unreadable(path, &e);
    let file = File::open(path).map_err(failed)?;
    let about = file.metadata().map_err(failed)?;
    if about.is_dir() {
        let hint = format!("pass the path to {article} {kind}");
        return Err(Error::usage(format!("`{name}` is a directory")).hint(hint));
    }
    let mut bytes = Vec::with_capacity(about.len().min(MAX_BYTES) as usize);
    // Limit the number of bytes, because the size of a pipe or a growing file is unknown.
    file.take(MAX_BYTES + 1).read_to_end(&mut bytes).map_err(failed)?;
    if bytes.len() as u64 > MAX_BYTES {
        let size = about.len().max(bytes.len() as u64) >> 20;
        let message =
            format!("`{name}` is {size} MiB; the limit for {article} {kind} is {} MiB", MAX_BYTES >> 20);
        return Err(Error::usage(message).hint("is this the file you meant?"));
    }
    let text = text(&format!("`{name}`"), bytes, kind)?;
    if text.trim().is_empty() {
        let hint = match kind {
            PLAYBOOK => "start with `playbook \"what it does\"` and a `stage`",
            "hosts file" => "add a host: a `[[host]]` line, followed by `name = \"w1\"`",
            _ => "",
        };
        return Err(Error::usage(format!("`{name}` is empty")).hint(hint));
    }
    Ok(text)
}

/// Returns the error for a file that cannot be read. For a missing file, it suggests a similar name.
pub fn unreadable(path: &Path, error: &std::io::Error) -> Error {
    match error.kind() {
        ErrorKind::NotFound => Error::usage(format!("file not found: `{}`", path.display())).hint(near(path)),
        _ => Error::of_file(Exit::Usage, "read", path, error),
    }
}

/// Reads a playbook from a stream. `name` is for error messages.
pub fn read_stream(name: &str, stream: impl Read) -> Result<String> {
    let bytes = file::read_all(stream, MAX_BYTES)
        .map_err(|e| Error::usage(format!("cannot read {name}: {}", reason(&e))))?;
    text(name, bytes, PLAYBOOK)
}

fn text(name: &str, bytes: Vec<u8>, kind: &str) -> Result<String> {
    const MARK: &str = "\u{feff}";
    // Keep the byte-order mark of a playbook, so that `kup fmt` sees the difference and removes it.
    let keeps_mark = kind == PLAYBOOK && bytes.starts_with(MARK.as_bytes());
    let text = file::text(bytes).map_err(|why| Error::usage(format!("{name} {why}")).hint(why.hint()))?;
    Ok(if keeps_mark { format!("{MARK}{text}") } else { text })
}

/// Parses a TOML file. The message for a mistake quotes nothing, because the file can contain a password.
pub(crate) fn toml<T: DeserializeOwned>(path: &Path, text: &str) -> Result<T> {
    // Otherwise a string of several lines would keep the line ends of Windows.
    let text = &text.replace("\r\n", "\n");
    toml::from_str(text).map_err(|e| {
        let mistake = syntax::toml_mistake(text, e.span(), e.message());
        Error::usage(format!("`{}`: {}", path.display(), in_plain_words(&mistake)))
    })
}

/// Returns a file itself, or the `.kup` files in a folder and its subfolders, sorted by name.
pub fn playbooks(folder: &Path) -> Result<Vec<PathBuf>> {
    if !folder.is_dir() {
        return Ok(vec![folder.to_path_buf()]);
    }
    let fail = |e| Error::of_file(Exit::Usage, "read", folder, &e);
    let mut entries: Vec<std::fs::DirEntry> =
        std::fs::read_dir(folder).and_then(Iterator::collect).map_err(fail)?;
    // Hidden files and folders belong to other tools.
    entries.retain(|entry| !entry.file_name().to_string_lossy().starts_with('.'));
    entries.sort_by_key(std::fs::DirEntry::file_name);
    let mut found = Vec::new();
    for entry in entries {
        let path = entry.path();
        let kind = entry.file_type().map_err(fail)?;
        // Links to folders are skipped, because they could form a cycle.
        if kind.is_dir() {
            found.extend(playbooks(&path)?);
        } else if path.extension().is_some_and(|e| e == "kup") {
            found.push(path);
        }
    }
    Ok(found)
}

/// Suggests the file with the most similar name in the same folder.
fn near(path: &Path) -> String {
    let folder = match path.parent() {
        Some(parent) if parent.as_os_str().is_empty() => Path::new("."),
        Some(parent) => parent,
        None => return String::new(),
    };
    let wanted = path.file_name().unwrap_or_default().to_string_lossy();
    if shipped::all().any(|playbook| playbook.name == wanted.trim_end_matches(".kup")) {
        return format!("did you mean the built-in playbook `std/{}`?", wanted.trim_end_matches(".kup"));
    }
    let Ok(entries) = std::fs::read_dir(folder) else {
        return format!("the directory `{}` does not exist either", folder.display());
    };
    let names = entries.filter_map(|e| Some(e.ok()?.file_name().to_string_lossy().into_owned()));
    let extension = path.extension().map_or(String::new(), |e| format!(".{}", e.to_string_lossy()));
    let names: Vec<String> = names.filter(|name| name.ends_with(&extension)).collect();
    match dsl::nearest(&wanted, names.iter().map(String::as_str)) {
        Some(name) => format!("did you mean `{}`?", path.with_file_name(name).display()),
        None => String::new(),
    }
}

/// Replaces the name of a type of this program at the end of a message about a TOML file by what to write.
pub(crate) fn in_plain_words(message: &str) -> String {
    let Some((start, expected)) = message.rsplit_once("expected ") else { return message.to_string() };
    let words = match expected {
        "a nonzero usize" => "a number of at least 1, such as `2`",
        "usize" | "u64" => "a number of at least 0, such as `2`",
        "i32" => "a number such as `2`",
        "a string" => "a quoted string",
        "path string" => "a quoted path",
        "a boolean" => "`true` or `false`, without quotes",
        "a sequence" => "a list such as `[\"a\", \"b\"]`, or tables that start with `[[NAME]]`",
        "a map" => "a table such as `{ name = \"value\" }`",
        "struct ClusterAccess" => "a table such as `{ context = \"blue\" }`",
        _ => expected,
    };
    format!("{start}expected {words}")
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn a_message_names_no_type_of_this_program() {
        assert_eq!(in_plain_words("wrong type, expected a string"), "wrong type, expected a quoted string");
        assert_eq!(in_plain_words("expected `]`"), "expected `]`");
    }
}
