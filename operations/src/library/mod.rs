//! The verbs and modules that come with kup: those of the standard library, and those of the providers.

pub mod rbac;
pub mod settings;
pub mod shipped;

use std::sync::LazyLock;

use dsl::source::{BadScript, LoadError, Loader};
use runtime::action::Actions;
use runtime::script;
use stdlib::finding::{self, Kind};

/// Returns all verbs that are implemented in Rust.
pub fn actions() -> Actions {
    providers::verbs().into_iter().fold(stdlib::actions(), Actions::with)
}

/// Returns every kind of finding that the user can accept by name.
pub fn finding_kinds() -> Vec<Kind> {
    finding::kinds(actions().names())
}

/// Returns the modules, sorted by name, as pairs of the path for `use` and the source text.
pub fn modules() -> &'static [(&'static str, &'static str)] {
    static SORTED: LazyLock<Vec<(&str, &str)>> = LazyLock::new(|| {
        let mut all = [stdlib::MODULES, providers::MODULES].concat();
        all.sort_unstable();
        all
    });
    &SORTED
}

/// Returns the paths of the modules, whose verbs a playbook can call without a `use`.
pub(crate) fn module_names() -> Vec<&'static str> {
    modules().iter().map(|(name, _)| *name).collect()
}

/// Returns the source text of a module, such as `std/node`.
pub fn module(path: &str) -> Option<&'static str> {
    modules().iter().find(|(name, _)| *name == path).map(|(_, text)| *text)
}

/// Loads the modules for the checker.
struct ModuleLoader;

impl Loader for ModuleLoader {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        module(path).map(str::to_string).ok_or(LoadError::NotFound)
    }

    fn script(&self, text: &str, names: &[&str]) -> Result<(), BadScript> {
        script::check(text, names)
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use dsl::program::{Effect, TaskBody};

    use super::*;

    /// Returns the module names of the header files in a folder and its subfolders.
    fn header_files(path: &Path) -> Vec<String> {
        match (path.read_dir(), path.extension()) {
            (Ok(_), _) if path.ends_with("tests") => Vec::new(),
            (Ok(entries), _) => entries.flat_map(|entry| header_files(&entry.unwrap().path())).collect(),
            (_, Some(ending)) if ending == "kup" => {
                vec![format!("std/{}", path.file_stem().unwrap().display())]
            }
            _ => Vec::new(),
        }
    }

    #[test]
    fn every_header_file_is_a_module() {
        let mut found = header_files(&Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join("stdlib"));
        found.sort();
        let table: Vec<&str> = modules().iter().map(|(path, _)| *path).collect();
        assert_eq!(table, found, "add the file to `MODULES` in the lib.rs of its crate");
    }

    #[test]
    fn every_native_verb_has_a_header_and_an_action() {
        let mut headers: Vec<String> = Vec::new();
        for (path, _) in modules() {
            let dsl::CheckedModule { tasks, diagnostics: found, .. } =
                dsl::check_module(path, &ModuleLoader, stdlib::PRELUDE);
            assert!(found.is_empty(), "{path}: {found:?}");
            // The scheduler implements the verbs that handlers use for decisions.
            let native = tasks.into_iter().filter(|task| {
                matches!(task.body, TaskBody::Native) && task.header.effect != Effect::Decides
            });
            headers.extend(native.map(|task| task.name));
        }
        headers.sort();
        let mut names: Vec<&str> = actions().names().collect();
        names.sort_unstable();
        assert_eq!(headers, names);
    }
}
