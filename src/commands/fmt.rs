//! `kup fmt FILE...`: formats playbooks and modules. A file is replaced atomically. A file with syntax errors
//! is not changed.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use dsl::SyntaxErrors;
use operations::diff::diff;
use operations::files::atomic_write;
use operations::files::loader::{PLAYBOOK, playbooks, read};
use operations::package::Project;
use operations::wording::count;
use operations::{Error, Exit, Result, printable};

use crate::cli::stdin::{is_stdin, stdin};
use crate::report::diagnostics::draw;
use crate::report::{diagnostics_line, formatted_line};
use crate::style::{GREEN, OutputStyle, RED, RESET};
use crate::terminal::Console;

/// Formats files and all `.kup` files in folders. With `check`, only reports the files that would change.
pub(crate) fn fmt(console: Console, paths: &[PathBuf], check: bool) -> Result<Exit> {
    let mut wrong = false;
    for path in paths {
        for file in playbooks(path)? {
            // A formatted file of a package would differ from kup.lock.
            if file != *path && Project::of(&file).is_ok_and(|project| project.package_of(&file).is_some()) {
                continue;
            }
            wrong |= !one(console, &file, check).inspect_err(|error| console.error(error)).unwrap_or(false);
        }
    }
    Ok(if wrong { Exit::Usage } else { Exit::Done })
}

/// Formats one file. Returns false if the file has syntax errors, or if `check` is set and the file is not
/// formatted.
fn one(console: Console, path: &Path, check: bool) -> Result<bool> {
    let from_stdin = is_stdin(path);
    let name = if from_stdin { "stdin".to_string() } else { path.display().to_string() };
    let name = printable(&name);
    let text = if from_stdin { stdin()? } else { read(path, PLAYBOOK)? };
    let Ok(new) = dsl::format(&name, &text).inspect_err(|refused| refuse(console, &name, refused)) else {
        return Ok(false);
    };

    let changes = new != text;
    if from_stdin && !check {
        // Print the text even if it has not changed, because editors read the result from stdout.
        console.text(&new);
        return Ok(true);
    }
    if changes && !check {
        overwrite(path, &new).map_err(|e| e.hint("the file was not modified"))?;
    }

    match console.style {
        OutputStyle::Json => console.result(&formatted_line(&name, changes)),
        OutputStyle::Human | OutputStyle::Plain if changes && check => {
            console.result(&format!("{name}: is not formatted"));
            match diff(&text, &new).as_str() {
                "" => console.result("only the line endings differ: `kup fmt` uses LF"),
                changes => console.result(printable(changes).trim_end()),
            }
        }
        OutputStyle::Human | OutputStyle::Plain if changes && !console.quiet => {
            console.result(&format!("{name}: {GREEN}formatted{RESET}"));
        }
        OutputStyle::Human | OutputStyle::Plain => {}
    }
    Ok(!(changes && check))
}

/// Replaces a file, unless it is read-only. The replacement alone needs only the permission for the folder.
fn overwrite(path: &Path, text: &str) -> Result<()> {
    if fs::metadata(path).is_ok_and(|file| file.permissions().readonly()) {
        return Err(Error::of_file(Exit::Usage, "write", path, &ErrorKind::PermissionDenied.into()));
    }
    atomic_write::replace(path, text)
}

fn refuse(console: Console, name: &str, refused: &SyntaxErrors) {
    match console.style {
        OutputStyle::Json => {
            console.result(&diagnostics_line(name, &refused.sources, &refused.diagnostics, &[]))
        }
        OutputStyle::Human | OutputStyle::Plain => {
            console.alarm(&draw(&refused.sources, &refused.diagnostics));
            let errors = count(refused.diagnostics.len(), "error");
            console.alarm(&format!("\n{name}: {RED}not formatted{RESET}: {errors}"));
        }
    }
}
