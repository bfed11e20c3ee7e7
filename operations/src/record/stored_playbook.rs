//! The playbook of a stored run. A run keeps the texts of the user's files, so that it can be planned again with other settings,
//! also on another machine and after the files have changed.

use dsl::check_any;
use dsl::program::Program;
use dsl::source::{LoadError, Loader, Sources};
use runtime::journal::StoredPlaybook;
use runtime::migration;

use crate::library::{self, shipped};
use crate::options::RunOptions;
use crate::options::stored::load_run_options;
use crate::playbook::compile;
use crate::record::run_record::RunRecord;

/// A playbook without mistakes.
pub(crate) struct CheckedPlaybook {
    pub(crate) program: Program,
    pub(crate) sources: Sources,
}

/// Returns what a new run stores of its playbook. The files of kup are left out, because each version has its own.
pub(crate) fn to_store(sources: &Sources, args: &RunOptions) -> Option<StoredPlaybook> {
    let root = sources.path(sources.files().next()?).to_string();
    let extensions = args.with.iter().map(|path| compile::extension_name(path)).collect();
    let own = sources.files().filter(|file| shipped::text(sources.path(*file)).is_none());
    let texts = own.map(|file| (sources.path(file).to_string(), sources.text(file).to_string())).collect();
    let other_paths =
        sources.other_paths().map(|(other, path)| (other.to_string(), path.to_string())).collect();
    Some(StoredPlaybook { root, extensions, texts, other_paths })
}

/// Returns the playbook of a run. For a run of kup 0.4.0 or older, its files must be on this machine and unchanged.
pub(crate) fn read(saved: &RunRecord) -> Option<CheckedPlaybook> {
    let checked = match &saved.stored.playbook {
        Some(stored) => migration::check_playbook(stored.texts.clone(), |texts| {
            let converted = StoredPlaybook { texts: texts.clone(), ..stored.clone() };
            check_any(&stored.root, &StoredFiles(&converted), stdlib::PRELUDE)
        }),
        None => {
            let args = load_run_options(&saved.folder)?;
            // A pipe cannot be read again.
            let file = args.file.as_deref().filter(|file| file.is_file() || shipped::is_named(file))?;
            let checked = compile::read(file, &args.path, &args.with).ok()?;
            if compile::own_digest(&checked.sources) != saved.stored.playbook_digest {
                return None;
            }
            checked
        }
    };
    Some(CheckedPlaybook { program: checked.program?, sources: checked.sources })
}

/// Loads the stored texts, and the shipped modules of this kup.
struct StoredFiles<'s>(&'s StoredPlaybook);

impl Loader for StoredFiles<'_> {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        let text = self.0.texts.get(path).map(String::as_str).or_else(|| shipped::text(path));
        text.map(str::to_string).ok_or(LoadError::NotFound)
    }

    fn identity(&self, path: &str) -> String {
        self.0.other_paths.get(path).map_or(path, String::as_str).to_string()
    }

    fn shipped(&self) -> Vec<&'static str> {
        library::module_names()
    }

    fn extensions(&self) -> &[String] {
        &self.0.extensions
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::Path;

    use super::*;

    #[test]
    fn every_playbook_in_the_manual_is_reloaded_unchanged() {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let mut pages = Vec::new();
        for folder in ["", "docs", "dsl"] {
            let files = fs::read_dir(root.join(folder)).unwrap().map(|entry| entry.unwrap().path());
            pages.extend(files.filter(|file| file.extension().is_some_and(|ending| ending == "md")));
        }

        let mut count = 0;
        for page in pages {
            for block in fs::read_to_string(&page).unwrap().split("```kup\n").skip(1) {
                let text = block.split("```").next().unwrap();
                let lines = text.lines().filter(|line| !line.starts_with("use std/"));
                let without_imports = Vec::from_iter(lines).join("\n");

                for text in [text, &without_imports] {
                    let checked = compile::check(Path::new("example.kup"), text, &[]);
                    let is_playbook = text.lines().any(|line| line.starts_with("playbook "));
                    let Some(program) = checked.program.filter(|_| is_playbook) else { continue };
                    let stored = to_store(&checked.sources, &RunOptions::default()).unwrap();

                    let reloaded = check_any(&stored.root, &StoredFiles(&stored), stdlib::PRELUDE).program;
                    assert!(
                        format!("{reloaded:?}") == format!("{:?}", Some(program)),
                        "{}: {text}",
                        page.display()
                    );
                    count += 1;
                }
            }
        }
        assert!(count >= 10, "only {count} examples");
    }
}
