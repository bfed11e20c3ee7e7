//! Chooses the dated tables of a process: from the packages of a project, from `$KUP_TABLES`, or from a stored plan.

use std::path::PathBuf;

use runtime::journal::StoredPlan;
use serde::{Deserialize, Serialize};
use stdlib::tables::{TableFile, Tables};

use super::Project;
use crate::files::paths::short;
use crate::{Context, Error, Exit, Notice, Result};

/// The folder with tables in a package, and the name of the package that `kup tables` adds.
pub const TABLES: &str = "tables";

/// A table in the JSON output.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub struct TableLine {
    name: String,
    known_until: String,
    origin: String,
}

impl From<&TableFile> for TableLine {
    fn from(table: &TableFile) -> TableLine {
        let origin = table.origin.trim_matches('`').to_string();
        TableLine { name: table.name.clone(), known_until: table.known_until.to_string(), origin }
    }
}

/// Returns the folder with the tables of a package, if it has any.
pub(super) fn folder(project: &Project, name: &str) -> Option<PathBuf> {
    let files = || project.packages.get(name).into_iter().flat_map(|package| package.files.keys());
    let is_table = |file: &str| file.ends_with(".toml") && !file.contains('/');
    let has_tables = |folder: &&str| files().filter_map(|file| file.strip_prefix(*folder)).any(is_table);
    let inner = ["tables/"].into_iter().chain((name == TABLES).then_some("")).find(has_tables)?;
    Some(project.folder(name).join(inner).components().collect())
}

/// Reads the tables of a project and of `$KUP_TABLES`.
pub fn read(project: &Project) -> Result<Tables> {
    let own = std::env::var_os("KUP_TABLES").filter(|folder| !folder.is_empty()).map(PathBuf::from);
    let folders = project.packages.keys().filter_map(|name| folder(project, name)).map(short);
    let folders: Vec<(PathBuf, PathBuf)> =
        folders.chain(own).map(|shown| (project.locate(&shown), shown)).collect();
    Tables::read(&folders).map_err(|why| Error::of(Exit::Usage, why))
}

/// Lets this process use the tables with which a run has started.
pub(crate) fn use_those_of_run(cx: &Context, stored: &StoredPlan) {
    let texts = &stored.plan.files.tables;
    let mut tables = Tables::default();
    for (name, text) in texts {
        match TableFile::new(name, "this run's plan", text) {
            Ok(table) => drop(tables.newer.insert(name.clone(), table)),
            // A run must be able to end, also with another version of kup.
            Err(why) => {
                let why = why.message.lines().next().unwrap_or_default();
                cx.report(Notice::StoredTableUnusable { why });
            }
        }
    }
    let now = Project::around(&stored.playbook_dir).and_then(|project| read(&project));
    if !now.is_ok_and(|now| now.texts() == *texts) {
        cx.report(Notice::TablesChanged);
    }
    cx.report(Notice::Tables(&tables));
    tables.activate();
}
