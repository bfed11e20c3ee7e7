//! Reads and checks playbooks and modules.

use std::path::{Path, PathBuf};

use dsl::source::{BadScript, LoadError, Loader, Sources};
use dsl::{CheckedProgram, check_any};
use runtime::script;

use super::shell;
use crate::digest::digest;
use crate::files::loader;
use crate::files::paths::{folder_of, normalized, relative, short};
use crate::library;
use crate::library::shipped::{self, ShippedPlaybook};
use crate::options::run::is_extension_file;
use crate::package::{Project, tables};
use crate::{Error, Result};

/// Loads unsaved texts first, then shipped modules and playbooks from the binary, and then files from disk.
pub struct PlaybookFiles<'l, U> {
    /// Returns the text of a path that is open in an editor or was already read.
    pub unsaved: U,
    /// The folders of the libraries.
    pub libraries: &'l [PathBuf],
    /// The extensions of the playbook, as [`extensions`] returns them.
    pub extensions: &'l [String],
    /// The packages.
    pub project: Project,
}

impl<U> PlaybookFiles<'_, U> {
    /// Returns the file of a playbook or a module.
    fn find(&self, path: &str) -> Result<PathBuf, LoadError> {
        let mut files: Vec<PathBuf> = match path.ends_with(".kup") || path.starts_with("std/") {
            true => vec![PathBuf::from(path)],
            // A module of a library or a package, such as `lib/x`.
            false if path.split('/').any(|part| matches!(part, "" | "." | "..")) => Vec::new(),
            false => {
                let locked = Some(short(self.project.root.join(format!("{path}.kup"))));
                let locked = locked.filter(|file| self.project.package_of(file).is_some());
                self.libraries.iter().map(|dir| dir.join(format!("{path}.kup"))).chain(locked).collect()
            }
        };
        files.retain(|file| self.project.locate(file).exists());
        files.dedup_by_key(|file| normalized(file));
        match files.as_slice() {
            [] => Err(LoadError::NotFound),
            [file] => Ok(file.clone()),
            [first, second, ..] => Err(LoadError::Io(format!(
                "it matches both `{}` and `{}`",
                first.display(),
                second.display()
            ))),
        }
    }
}

impl<U: Fn(&str) -> Option<String>> Loader for PlaybookFiles<'_, U> {
    fn load(&self, path: &str) -> Result<String, LoadError> {
        if let Some(text) = (self.unsaved)(path).or_else(|| shipped::text(path).map(str::to_string)) {
            return Ok(text);
        }
        let file = self.project.locate(&self.find(path)?);
        loader::read(&file, loader::PLAYBOOK).map_err(|e| LoadError::Io(e.message))
    }

    fn identity(&self, path: &str) -> String {
        let file = if shipped::text(path).is_some() { None } else { self.find(path).ok() };
        let file = file.and_then(|file| self.project.locate(&file).canonicalize().ok());
        file.map_or_else(|| path.to_string(), |file| file.to_string_lossy().into_owned())
    }

    /// A file next to the playbook comes first, unless the module is in a package or is an extension of `--with`.
    fn file_of_module(&self, playbook: &str, module: &str, path: &str) -> Option<String> {
        if shipped::text(module).is_some() || Path::new(path).is_absolute() {
            return None;
        }
        // A shipped playbook has no folder, so its relative paths start at the working directory.
        let folder = if shipped::text(playbook).is_some() {
            ".".into()
        } else {
            folder_of(Path::new(playbook)).ok()?
        };
        let is_extension = self.extensions.iter().any(|other| self.identity(other) == self.identity(module));
        let module = self.find(module).ok()?;
        let file = normalized(&module.parent()?.join(path));
        let folder = folder.canonicalize().ok()?;
        let comes_first =
            is_extension || self.project.package_of(&module).is_some() || !folder.join(path).exists();
        (comes_first && self.project.locate(&file).is_file()).then(|| relative(&folder, &file))
    }

    fn local_file(&self, playbook: &str, path: &str) -> Option<String> {
        // Configuration files are small, and an editor checks the playbook after each key.
        const LARGEST: u64 = 1 << 20;
        let file = Path::new(playbook)
            .parent()
            .filter(|_| shipped::text(playbook).is_none())
            .unwrap_or(Path::new(""))
            .join(path);
        let is_small = file.metadata().is_ok_and(|about| about.is_file() && about.len() <= LARGEST);
        is_small.then(|| std::fs::read_to_string(file).ok()).flatten()
    }

    fn shipped(&self) -> Vec<&'static str> {
        library::module_names()
    }

    fn usual_playbook(&self) -> Option<&'static str> {
        Some("std/kubeadm-minor.kup")
    }

    fn extensions(&self) -> &[String] {
        self.extensions
    }

    fn script(&self, text: &str, names: &[&str]) -> Result<(), BadScript> {
        script::check(text, names)
    }

    fn unknown_functions(&self, text: &str) -> Vec<BadScript> {
        script::unknown_functions(text)
    }

    fn command_line(&self, line: &str) -> Result<(), String> {
        shell::check(line)
    }
}

/// Verifies the packages of a playbook, and lets this process use their tables.
pub fn open_project(playbook: &Path) -> Result<Project> {
    let project = Project::of(playbook)?;
    project.verify()?;
    tables::read(&project)?.activate();
    Ok(project)
}

/// Reads and checks a playbook with the extensions of `--with`, and all modules that they use, after [`open_project`].
pub fn read(path: &Path, libraries: &[PathBuf], with: &[PathBuf]) -> Result<CheckedProgram> {
    let is_of_package = is_of_package(path);
    let project = open_project(if is_of_package { Path::new("playbook.kup") } else { path })?;
    let extensions = extensions(with)?;
    let (path, text) = match shipped::find(path).transpose()? {
        // A module can have the same name. The path ends with `.kup` to distinguish them.
        Some(playbook) => (playbook.path().into(), playbook.text.to_string()),
        // As if a file in the working directory extended it, so that no run writes into the package.
        None if is_of_package => {
            let name = path.to_string_lossy();
            (format!("{}.kup", name.replace('/', "-")).into(), format!("playbook {name}\n"))
        }
        None => (path.to_path_buf(), loader::read(path, loader::PLAYBOOK)?),
    };
    Ok(check_in(project, &path, &text, libraries, &extensions))
}

/// Returns whether a playbook has a name such as `lib/platform/upgrade`, instead of a path.
pub fn is_of_package(path: &Path) -> bool {
    path.starts_with("lib") && path.extension().is_none() && !path.exists()
}

/// Returns the paths of the extensions of `--with`, in the form that `use` gives to the same files.
pub fn extensions(with: &[PathBuf]) -> Result<Vec<String>> {
    let path = |extension: &PathBuf| {
        let name = extension.to_string_lossy();
        if is_extension_file(extension) {
            loader::read(extension, "extension")?;
        } else if name.starts_with("std/") && shipped::extension(&name).is_none() {
            let known: Vec<String> =
                shipped::extensions().map(|known| format!("std/{}", known.name)).collect();
            return Err(Error::usage(format!("unknown built-in extension `{name}`"))
                .hint(format!("available: {}", known.join(", "))));
        } else if name.starts_with(['.', '/']) || !name.contains('/') {
            return Err(Error::usage(format!("`--with {name}` is not an extension"))
                .hint("use a `.kup` file, or a name such as `std/ceph` or `lib/PACKAGE/NAME`"));
        }
        Ok(extension_name(extension))
    };
    with.iter().map(path).collect()
}

/// Returns the path by which the checker knows an extension of `--with`.
pub(crate) fn extension_name(extension: &Path) -> String {
    extension.to_string_lossy().trim_start_matches("./").to_string()
}

/// Checks a text as the content of a file. This does not verify its packages.
pub fn check(path: &Path, text: &str, libraries: &[PathBuf]) -> CheckedProgram {
    check_in(Project::of(path).unwrap_or_default(), path, text, libraries, &[])
}

/// Does the same as [`check`], with the packages of a certain project, and with extensions.
pub fn check_in(
    project: Project,
    path: &Path,
    text: &str,
    libraries: &[PathBuf],
    extensions: &[String],
) -> CheckedProgram {
    // The path is only shown in messages, so invalid UTF-8 can be replaced.
    let name = path.to_string_lossy();
    let unsaved = |path: &str| (path == name).then(|| text.to_string());
    check_any(&name, &PlaybookFiles { unsaved, libraries, extensions, project }, stdlib::PRELUDE)
}

/// Returns the digest of the user's own playbook and modules, or an empty text if there are none. Those of kup may change
/// with its version.
pub fn own_digest(sources: &Sources) -> String {
    let own = sources.files().filter(|file| shipped::text(sources.path(*file)).is_none());
    let texts: Vec<&str> = own.map(|file| sources.text(file)).collect();
    if texts.is_empty() { String::new() } else { digest(&texts.concat()) }
}

/// Returns whether a shipped playbook has a parameter or a setting.
pub fn has_param(playbook: &ShippedPlaybook, name: &str) -> bool {
    let program = check(Path::new(&playbook.path()), playbook.text, &[]).program;
    program.is_some_and(|program| program.params.iter().any(|param| param.name == name))
}
