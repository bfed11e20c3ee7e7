//! Decides what a change does to one package: adds it, updates it, accepts its changed files, or restores them.

use crate::package::change::ProjectChange;
use crate::package::files::{self, FileDifference};
use crate::package::{Locked, Project};
use crate::{Error, Result, one_line, shell_word};

/// Returns whether the project has this package. Fails if something else has its name.
pub fn is_added(project: &Project, name: &str, wanted: &Locked, other_name: &str) -> Result<bool> {
    match project.packages.get(name) {
        Some(old) if old.source != wanted.source => {
            let message = format!("package `{name}` already exists, from `{}`", old.source);
            Err(Error::usage(message)
                .hint(other_name)
                .hint(format!("or remove it first: `kup remove {name}`")))
        }
        Some(old) if old.reference != wanted.reference => {
            let update = shell_word(&format!("{name}@{}", wanted.reference.as_deref().unwrap_or("HEAD")));
            let message = format!("package `{name}` already exists, at {}", old.version());
            Err(Error::usage(message).hint(format!("to see what changes: `kup update {update}`")))
        }
        None if project.folder(name).symlink_metadata().is_ok() => {
            let message = format!("`lib/{name}` exists, but is not a package in kup.lock");
            Err(Error::usage(message).hint(format!("move it elsewhere, or {other_name}")))
        }
        old => Ok(old.is_some()),
    }
}

/// Fetches the next version of a package. A tag that has moved counts only if the user has named it. Returns
/// false if the package is up to date.
pub fn fetch_next(change: &mut ProjectChange, name: &str, named: Option<String>) -> Result<bool> {
    let old = change.old.package(name)?.clone();
    let wanted = Locked { reference: named.clone().or(old.reference.clone()), ..old.clone() };
    let source = change.open(name, &wanted)?;
    let tag = old.reference.as_deref().filter(|_| named.is_none()).and_then(|tag| source.newest_tag(tag));
    let reference = tag.map(str::to_string).or(wanted.reference.clone());
    let new = change.fetch(name, &source, Locked { reference, commit: None, ..wanted })?;
    if new.reference != old.reference {
        return Ok(true);
    }
    if new.commit == old.commit && (new.commit.is_some() || new.files == old.files) {
        change.keep(name);
        return Ok(false);
    }
    if let Some(tag) = tag {
        let was = old.version();
        let is = new.version();
        let word = shell_word(&format!("{name}@{tag}"));
        return Err(Error::usage(format!("the tag for `{name}` has moved from {was} to {is}")).hint(
            format!("nothing was changed; ask its maintainers why, and review `kup update {word} --dry-run`"),
        ));
    }
    Ok(true)
}

/// Takes the files of a package in `lib/` as they are now. Returns the paths of those that differ from the lock file.
pub fn accept_files(change: &mut ProjectChange, name: &str) -> Result<Vec<(String, FileDifference)>> {
    let mut package = change.old.package(name)?.clone();
    let now = files::hashes(&change.old.folder(name))?;
    let mut accepted = Vec::new();
    for (file, difference) in files::compare(&package.files, &now) {
        let path = format!("{}/{file}", change.shown(name));
        if now.get(&file).is_some_and(|hash| hash == files::NOT_A_FILE) {
            return Err(files::not_a_file(&path));
        }
        accepted.push((path, difference));
        package.accepted.insert(file);
    }
    change.new.packages.insert(name.to_string(), Locked { files: now, ..package });
    Ok(accepted)
}

/// Fetches the locked commit of a package again. Returns false if `lib/` has exactly these files.
pub fn fetch_locked(change: &mut ProjectChange, name: &str) -> Result<bool> {
    let old = change.old.package(name)?.clone();
    if change.old.differences(name)?.is_empty() && old.accepted.is_empty() {
        return Ok(false);
    }
    let source = change.open(name, &old)?;
    let differences = files::compare(&old.files, &change.fetch(name, &source, old.clone())?.files);
    if let Some((file, _)) = differences.iter().find(|(file, _)| !old.accepted.contains(file)) {
        let message =
            format!("`{}` from `{}` does not match its hash in kup.lock", one_line(file), old.source);
        return Err(Error::usage(message).hint("restore lib/ and kup.lock from version control"));
    }
    Ok(true)
}
