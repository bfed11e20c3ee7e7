//! `kup update` and `kup remove`: show what a change of packages does to files and plans, ask, and apply it.
//! `kup update --accept` and `--restore` make `lib/` and `kup.lock` agree again.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use operations::diff::diff;
use operations::package::change::ProjectChange;
use operations::package::files::{self, FileDifference};
use operations::package::update::{accept_files, fetch_locked, fetch_next};
use operations::package::{Locked, Project, tables};
use operations::wording::count;
use operations::{Error, Exit, Result, one_line, printable, shell_word};
use runtime::file;
use serde_json::json;

use crate::cli::args::UpdateArgs;
use crate::report::{package_plans, typed_line};
use crate::style::OutputStyle;
use crate::terminal::Console;

/// The names of packages, each with the ref that the user has named.
type ChosenPackages = BTreeMap<String, Option<String>>;

/// Updates, accepts or restores packages.
pub(crate) fn update(console: Console, args: &UpdateArgs) -> Result<Exit> {
    let mut change = ProjectChange::of(Project::here()?)?;
    let chosen = choose(&change.old, args)?;
    if args.accept {
        return accept(console, change, &chosen);
    }
    if args.restore {
        return restore(console, change, &chosen, args.yes);
    }

    change.old.verify()?;
    for (name, reference) in chosen {
        if !fetch_next(&mut change, &name, reference)? {
            console.say(&format!("{name} is up to date: {}", change.old.package(&name)?.version()));
        }
    }
    if change.names().next().is_none() {
        return Ok(Exit::Done);
    }

    review(console, &change, &args.path)?;
    if !args.dry_run {
        return confirm(console, &change, args.yes);
    }

    // The next command names the versions that were reviewed.
    let mut words = Vec::new();
    for name in change.names() {
        words.push(match &change.new.packages[name].reference {
            Some(reference) => shell_word(&format!("{name}@{reference}")),
            None => name.clone(),
        });
    }
    console.say("nothing was changed");
    console.next(&format!("kup update {} --yes", words.join(" ")));
    Ok(Exit::Done)
}

/// Returns the packages of the command.
fn choose(project: &Project, args: &UpdateArgs) -> Result<ChosenPackages> {
    if project.packages.is_empty() {
        return Err(Error::usage("no packages found in this directory or its parents")
            .hint("add one with `kup add URL@TAG`; to upgrade a cluster, use `kup upgrade`"));
    }

    let mut chosen = BTreeMap::new();
    for word in &args.packages {
        let (name, reference) = match word.split_once('@') {
            Some((name, tag)) => (name, Some(tag)),
            None => (word.as_str(), None),
        };
        project.package(name)?;
        if reference.is_some() && (args.accept || args.restore) {
            return Err(Error::usage("`--accept` and `--restore` cannot change the version")
                .hint(format!("pass only `{name}`")));
        }
        if chosen.insert(name.to_string(), reference.map(str::to_string)).is_some() {
            return Err(Error::usage(format!("package `{name}` is listed twice")));
        }
    }

    if chosen.is_empty() {
        chosen.extend(project.packages.keys().map(|name| (name.clone(), None)));
    }
    Ok(chosen)
}

/// Writes the hashes of the files in `lib/` into the lock file.
fn accept(console: Console, mut change: ProjectChange, chosen: &ChosenPackages) -> Result<Exit> {
    let mut lines = Vec::new();
    for name in chosen.keys() {
        for (path, difference) in accept_files(&mut change, name)? {
            lines.push(one_line(&format!("accepted: {path} ({})", difference.word())));
        }
    }
    change.apply()?;
    if lines.is_empty() {
        lines.push("no file differs from kup.lock".to_string());
    }
    console.say(&lines.join("\n"));
    Ok(Exit::Done)
}

/// Replaces the files in `lib/` with those of the locked commit.
fn restore(console: Console, mut change: ProjectChange, chosen: &ChosenPackages, yes: bool) -> Result<Exit> {
    let mut has_accepted = false;
    for name in chosen.keys() {
        if !fetch_locked(&mut change, name)? {
            console.say(&format!("{name}: no file differs from kup.lock"));
        }
        has_accepted |= !change.old.package(name)?.accepted.is_empty();
    }
    if has_accepted {
        review(console, &change, &[])?;
    }
    confirm(console, &change, yes || !has_accepted)
}

/// Removes a package.
pub(crate) fn remove(console: Console, name: &str, yes: bool) -> Result<Exit> {
    let mut change = ProjectChange::of(Project::here()?)?;
    change.old.package(name)?;
    change.remove(name);
    review(console, &change, &[])?;
    confirm(console, &change, yes)
}

/// Prints what changes in the files, and then in the plans.
pub(super) fn review(console: Console, change: &ProjectChange, libraries: &[PathBuf]) -> Result<()> {
    let mut files = Vec::new();
    let mut plans = package_plans::compare(change, libraries)?;
    for name in change.names() {
        files.push(describe(change, name)?);
    }
    if plans.is_empty() {
        plans.push("no playbook plans in this project are affected".to_string());
    }

    console.result(&match console.style {
        OutputStyle::Json => typed_line("package_changes", &json!({ "files": files, "plans": plans })),
        OutputStyle::Human | OutputStyle::Plain => [files, plans].concat().join("\n\n"),
    });

    for name in change.names() {
        for file in &change.old.package(name)?.accepted {
            let folder = change.shown(name);
            console.warn_always(&format!("this discards your accepted change to `{folder}/{file}`"));
        }
    }
    Ok(())
}

/// Describes what changes in the files of a package.
fn describe(change: &ProjectChange, name: &str) -> Result<String> {
    let folder = change.old.folder(name);
    let new = change.new.packages.get(name);
    let version = new.map_or("removed".to_string(), Locked::version);
    let mut text = format!("{name}: {} -> {version}\n", change.old.package(name)?.version());

    let read = |file: &Path| file::read_text(file).unwrap_or_default();
    let after = new.map(|new| new.files.clone()).unwrap_or_default();
    for (file, difference) in files::compare(&files::hashes(&folder)?, &after) {
        let path = folder.join(&file);
        let (word, lines) = match difference {
            FileDifference::Changed => ("changed", diff(&read(&path), &read(&change.new.locate(&path)))),
            FileDifference::Unknown => ("added", diff("", &read(&change.new.locate(&path)))),
            FileDifference::Missing => ("removed", String::new()),
        };
        text += &format!("{word}: {}/{}\n{}", change.shown(name), one_line(&file), printable(&lines));
    }
    Ok(text.trim_end().to_string())
}

/// Asks, unless there is a `--yes`, and applies a change.
pub(super) fn confirm(console: Console, change: &ProjectChange, yes: bool) -> Result<Exit> {
    if !yes && !console.can_ask() {
        return Err(Error::usage("cannot prompt without a terminal, and `--yes` was not given")
            .hint("nothing was changed; to make these changes, add `--yes`"));
    }
    console.confirm(yes, "Make these changes?")?;
    finish(console, change).map(|()| Exit::Done)
}

/// Applies a change, and prints the new state of its packages.
pub(super) fn finish(console: Console, change: &ProjectChange) -> Result<()> {
    change.apply()?;
    for name in change.names() {
        let package = change.new.packages.get(name);
        if console.style == OutputStyle::Json {
            console.result(&typed_line("package", &json!({ "name": name, "locked": package })));
        }
        let state = package.map(|new| format!("{}, {}", new.version(), count(new.files.len(), "file")));
        console.say(&format!("{}: {}", change.shown(name), state.as_deref().unwrap_or("removed")));
    }
    // The next plan reports a broken table.
    console.tables(&tables::read(&change.new).unwrap_or_default());
    Ok(())
}
