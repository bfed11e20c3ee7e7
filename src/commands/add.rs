//! `kup add SOURCE` copies a package into `lib/`, and `kup tables` lists or replaces the dated tables.

use std::fs;
use std::path::Path;

use operations::files::atomic_write;
use operations::package::change::ProjectChange;
use operations::package::tables::{self, TABLES, TableLine};
use operations::package::update::is_added;
use operations::package::{Project, is_name, source};
use operations::{Error, Exit, Result, one_line, shell_word};
use stdlib::tables::Tables;

use super::update::{confirm, finish, review};
use crate::report::typed_line;
use crate::style::OutputStyle;
use crate::terminal::Console;

/// Adds a package. Without `name`, it gets the last part of its address.
pub(crate) fn add(console: Console, address: &str, name: Option<&str>) -> Result<Exit> {
    let project = Project::here()?;
    let wanted = source::parse(&project, address)?;
    let name = &name.map_or_else(|| source::name(&wanted.source), str::to_string);

    let other_name = format!("choose another name: `kup add {} --name NAME`", shell_word(address));
    if !is_name(name) {
        let message = format!("`{}` is not a valid package name", one_line(name));
        return Err(Error::usage(message)
            .hint("a name may contain lowercase letters, digits, `-` and `_`")
            .hint(other_name));
    }
    if is_added(&project, name, &wanted, &other_name)? {
        project.verify()?;
        console.say(&format!("`{name}` is already added; run `kup update {name}` to check for updates"));
        return Ok(Exit::Done);
    }

    let mut change = ProjectChange::of(project)?;
    let source = change.open(name, &wanted)?;
    let package = change.fetch(name, &source, wanted)?;
    finish(console, &change)?;

    // Show how to use the package.
    let folder = change.new.folder(name);
    for file in package.files.keys() {
        if let Some(module) = file.strip_suffix(".kup")
            && is_module(&folder.join(file))
        {
            console.say(&one_line(&format!("import it in a playbook with `use lib/{name}/{module}`")));
            break;
        }
    }
    Ok(Exit::Done)
}

/// Returns whether a file has tasks, and no playbook.
fn is_module(file: &Path) -> bool {
    let text = fs::read_to_string(file).unwrap_or_default();
    let has = |word: &str| text.lines().any(|line| line.starts_with(word));
    has("task ") && !has("playbook ")
}

/// Takes the tables of a folder or a repository as the package `tables`.
pub(crate) fn add_tables(console: Console, address: &str, yes: bool) -> Result<Exit> {
    let project = Project::here()?;
    if !project.packages.contains_key(TABLES) {
        return add(console, address, Some(TABLES));
    }
    project.verify()?;
    let wanted = source::parse(&project, address)?;
    let mut change = ProjectChange::of(project)?;
    let source = change.open(TABLES, &wanted)?;
    change.fetch(TABLES, &source, wanted)?;
    review(console, &change, &[])?;
    confirm(console, &change, yes)
}

/// Lists the tables that a plan in this folder uses.
pub(crate) fn list_tables(console: Console) -> Result<Exit> {
    let project = Project::here()?;
    project.verify()?;
    let tables = tables::read(&project)?;
    for table in tables.all() {
        console.result(&match console.style {
            OutputStyle::Json => typed_line("table", &TableLine::from(&table)),
            OutputStyle::Human | OutputStyle::Plain => {
                one_line(&format!("{:22} {}  from {}", table.name, table.known_until, table.origin))
            }
        });
    }
    for unused in &tables.unused {
        console.warn_always(unused);
    }
    Ok(Exit::Done)
}

/// Writes the built-in tables into a folder, as a start for newer ones. It never replaces a file.
pub(crate) fn write_tables(console: Console, folder: &Path) -> Result<Exit> {
    for table in Tables::default().all() {
        let file = folder.join(&table.name);
        let written = fs::create_dir_all(folder)
            .and_then(|()| atomic_write::create(&file, table.text.as_bytes(), 0o666));
        written.map_err(|e| Error::of_file(Exit::Usage, "write", &file, &e))?;
    }
    console.say("edit a table, set its `known_until` to today, and delete the files that you did not change");
    console.next(&format!("kup tables {}", shell_word(&folder.to_string_lossy())));
    Ok(Exit::Done)
}
