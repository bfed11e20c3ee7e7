//! Reads and checks playbooks and modules.

use std::path::{Path, PathBuf};

use dsl::source::{BadScript, LoadError, Loader, Sources};
use dsl::{Checked, check_any};
use engine::hash::Sha256;
use runtime::script;
use stdlib::tables::Tables;

use crate::cli::error::Error;
use crate::cli::exit::Exit;
use crate::cli::loader;
use crate::cli::shipped;

/// Loads unsaved texts first, then shipped modules and playbooks from the binary, and then files from disk.
pub(crate) struct Files<'l, U> {
    /// Returns the text of a path that is open in an editor or was already read.
    pub(crate) unsaved: U,
    /// The folders of the libraries.
    pub(crate) libraries: &'l [PathBuf],
}

impl<U: Fn(&str) -> Option<String>> Loader for Files<'_, U> {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        if let Some(text) = (self.unsaved)(path).or_else(|| shipped::text(path).map(str::to_string)) {
            return Ok(text);
        }
        let files = match path.ends_with(".kup") || path.starts_with("std/") {
            true => vec![PathBuf::from(path)],
            // A module of a library, such as `lib/x`.
            false if path.split('/').any(|part| matches!(part, "" | "." | "..")) => Vec::new(),
            false => self.libraries.iter().map(|dir| dir.join(format!("{path}.kup"))).collect(),
        };
        let files: Vec<PathBuf> = files.into_iter().filter(|file| file.exists()).collect();
        match files.as_slice() {
            [] => Err(LoadError::NotFound),
            [file] => loader::read(file, loader::PLAYBOOK).map_err(|e| LoadError::Io(e.message)),
            [first, second, ..] => {
                Err(LoadError::Io(format!("it is both `{}` and `{}`", first.display(), second.display())))
            }
        }
    }

    fn shipped(&self) -> Vec<&'static str> {
        stdlib::modules().iter().map(|(name, _)| *name).collect()
    }

    fn script(&self, text: &str, names: &[&str]) -> Result<(), BadScript> {
        script::check(text, names)
    }
}

/// Lets this process use the tables in the folder `$KUP_TABLES`, if they are newer than the built-in ones.
pub(crate) fn use_tables() -> Result<(), Error> {
    let folder = std::env::var_os("KUP_TABLES").filter(|folder| !folder.is_empty()).map(PathBuf::from);
    Tables::read(folder.as_slice()).map(Tables::activate).map_err(|why| Error::from_text(Exit::Usage, &why))
}

/// Reads and checks a playbook and all modules that it uses, and chooses its tables.
pub(crate) fn read(path: &Path, libraries: &[PathBuf]) -> Result<Checked, Error> {
    use_tables()?;
    match shipped::find(path) {
        Some(playbook) => {
            let playbook = playbook?;
            // A module can have the same name. The path ends with `.kup` to distinguish them.
            Ok(check(Path::new(&playbook.path()), playbook.text, libraries))
        }
        None => Ok(check(path, &loader::read(path, loader::PLAYBOOK)?, libraries)),
    }
}

/// Checks a text as the content of a file.
pub(crate) fn check(path: &Path, text: &str, libraries: &[PathBuf]) -> Checked {
    // The path is only shown in messages, so invalid UTF-8 can be replaced.
    let name = path.to_string_lossy();
    let unsaved = |path: &str| (path == name).then(|| text.to_string());
    check_any(&name, &Files { unsaved, libraries }, stdlib::PRELUDE)
}

/// Returns the digest of the user's own playbook and modules, or an empty text if there are none. Those of kup may change
/// with its version.
pub(crate) fn own_digest(sources: &Sources) -> String {
    let own = sources.files().filter(|file| shipped::text(sources.path(*file)).is_none());
    let texts: Vec<&str> = own.map(|file| sources.text(file)).collect();
    if texts.is_empty() { String::new() } else { digest(&texts.concat()) }
}

/// Returns the SHA-256 of a text, as 64 hex digits.
pub(crate) fn digest(text: &str) -> String {
    let mut hash = Sha256::default();
    hash.update(text);
    hash.hex()
}
