//! A change of packages. New files wait in a temporary folder, so a failed download or a refusal changes nothing.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use super::source::Source;
use super::{LOCK, Lock, Package, Project, files, tables};
use crate::files::atomic_write;
use crate::files::paths::{normalized, short};
use crate::random_code::random_code;
use crate::{Error, Exit, Result, one_line};

const HEADER: &str = "# kup writes this file. Commit it together with lib/.\n\n";

/// A project before and after a change.
pub struct Change {
    /// The project as it is.
    pub old: Project,
    /// The project after the change.
    pub new: Project,
    temporary: PathBuf,
}

impl Change {
    /// Starts a change that changes nothing yet.
    pub fn of(old: Project) -> Result<Change> {
        let temporary = std::env::temp_dir().join(format!("kup-{}", random_code(12)?));
        let made = DirBuilder::new().mode(0o700).create(&temporary);
        made.map_err(|e| Error::of_file(Exit::Environment, "write", &temporary, &e))?;
        Ok(Change { new: old.clone(), old, temporary })
    }

    /// Opens the source of a package.
    pub fn open(&self, name: &str, package: &Package) -> Result<Source> {
        Source::open(&self.old, package, self.temporary.join(format!("{name}.git")))
    }

    /// Fetches and checks a package, and puts it into the new project.
    pub fn fetch(&mut self, name: &str, source: &Source, wanted: Package) -> Result<Package> {
        let folder = self.temporary.join(name);
        let package = source.fetch(wanted, &folder)?;
        self.new.packages.insert(name.to_string(), package.clone());
        self.new.staged.insert(name.to_string(), folder.clone());
        let modules: Vec<&String> = package.files.keys().filter(|path| path.ends_with(".kup")).collect();
        if tables::folder(&self.new, name).is_some() {
            tables::read(&self.new)?;
        } else if modules.is_empty() {
            return Err(Error::usage(format!("`{}` has no `.kup` file and no table", package.source)).hint(
                "a package has its tables in `tables/`; for a folder with only tables: `kup tables SOURCE`",
            ));
        }
        modules.into_iter().try_for_each(|module| must_stay_inside(&folder, module))?;
        Ok(package)
    }

    /// Removes a package from the new project.
    pub fn remove(&mut self, name: &str) {
        self.new.packages.remove(name);
        self.new.staged.insert(name.to_string(), self.temporary.join(name));
    }

    /// Leaves a fetched package as it was.
    pub(crate) fn keep(&mut self, name: &str) {
        self.new.packages.extend(self.old.packages.get(name).map(|old| (name.to_string(), old.clone())));
        self.new.staged.remove(name);
    }

    /// Returns the names of the packages whose folders change.
    pub fn names(&self) -> impl Iterator<Item = &String> {
        self.new.staged.keys()
    }

    /// Writes the folders and then the lock file. After an error, the old folders are back.
    pub fn apply(&self) -> Result<()> {
        let work = self.new.root.join(format!(".{LOCK}.{}", std::process::id()));
        let mut moved = Vec::new();
        let done = self.write(&work, &mut moved);
        let is_safe = done.is_ok() || moved.iter().rev().all(|(from, to)| fs::rename(to, from).is_ok());
        if is_safe {
            drop(fs::remove_dir_all(&work));
        }
        let kept = format!("the old files are in `{}`", work.display());
        let hint = if is_safe { "nothing was changed" } else { &kept };
        done.map_err(|e| {
            Error::of_file(Exit::Environment, "write the packages of", &self.new.root, &e).hint(hint)
        })
    }

    /// Prepares all files in the folder `work`, and then renames them. `moved` gets each rename.
    fn write(&self, work: &Path, moved: &mut Vec<(PathBuf, PathBuf)>) -> io::Result<()> {
        let text = toml::to_string(&Lock { package: self.new.packages.clone() }).map_err(io::Error::other)?;
        fs::create_dir(work)?;
        atomic_write::create(&work.join(LOCK), format!("{HEADER}{text}").as_bytes(), 0o666)?;
        let mut renames = Vec::new();
        for (name, staged) in &self.new.staged {
            let folder = self.new.folder(name);
            if folder.symlink_metadata().is_ok() {
                renames.push((folder.clone(), work.join(format!("{name}.old"))));
            }
            if let Some(package) = self.new.packages.get(name) {
                files::copy(&package.files, staged, &work.join(name))?;
                fs::create_dir_all(self.new.folder(""))?;
                renames.push((work.join(name), folder));
            }
        }
        for (from, to) in renames.into_iter().chain([(work.join(LOCK), self.new.root.join(LOCK))]) {
            fs::rename(&from, &to)?;
            moved.push((from, to));
        }
        Ok(())
    }

    /// Returns the folder of a package for messages.
    pub fn shown(&self, name: &str) -> String {
        one_line(&short(self.new.folder(name)).to_string_lossy())
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        drop(fs::remove_dir_all(&self.temporary));
    }
}

/// Fails if a module uses a file outside of its package. kup does not copy such a file, so the module would find another one.
fn must_stay_inside(package: &Path, module: &str) -> Result<()> {
    let file = package.join(module);
    let package = normalized(package);
    let text = runtime::file::read_text(&file).unwrap_or_default();
    let lists = text.lines().filter_map(|line| line.split('#').next()?.trim().strip_prefix("use "));
    let mut used = lists.flat_map(|list| list.split(',')).map(str::trim);
    let is_outside = |used: &&str| !normalized(&file.with_file_name(used)).starts_with(&package);
    let Some(used) = used.find(is_outside) else { return Ok(()) };
    let message = one_line(&format!("`{module}` uses `{used}`, which is outside of the package"));
    Err(Error::usage(message).hint("add a folder that has both files"))
}
