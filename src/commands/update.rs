//! `kup update` and `kup remove`: show what a change of packages does to files and plans, ask, and apply it.
//! `kup update --accept` and `--restore` make `lib/` and `kup.lock` agree again.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use serde_json::json;

use crate::cli::console::Style;
use crate::cli::diff::diff;
use crate::cli::{Console, Error, Exit, Result, one_line, printable, shell_word};
use crate::package::change::Change;
use crate::package::files::{self, Difference};
use crate::package::{Package, Project, plans, tables};
use crate::report::{count, typed_line};

/// The options of `kup update`.
#[derive(Debug, clap::Args)]
pub(crate) struct UpdateArgs {
    /// The packages [default: all]. Without `@TAG`, a version tag moves to the newest one, and a branch to its last commit.
    #[arg(value_name = "NAME@TAG")]
    packages: Vec<String>,
    /// Shows what would change, and changes nothing.
    #[arg(long, conflicts_with_all = ["yes", "accept", "restore"])]
    dry_run: bool,
    /// Writes the files in lib/ into kup.lock as they are now; needs no network.
    #[arg(long, conflicts_with = "restore")]
    accept: bool,
    /// Discards changes in lib/, and fetches the commit in kup.lock again.
    #[arg(long)]
    restore: bool,
    /// A folder with libraries: `use lib/x` reads its `lib/x.kup`. Can be repeated.
    #[arg(long, value_name = "DIR")]
    path: Vec<PathBuf>,
    /// Does not ask before the change.
    #[arg(long, short)]
    yes: bool,
}

/// The names of packages, each with the ref that the user has named.
type Chosen = BTreeMap<String, Option<String>>;

/// Updates, accepts or restores packages.
pub(crate) fn update(console: Console, args: &UpdateArgs) -> Result<Exit> {
    let mut change = Change::of(Project::here()?)?;
    let chosen = choose(&change.old, args)?;
    if args.accept {
        return accept(console, change, &chosen);
    }
    if args.restore {
        return restore(console, change, &chosen, args.yes);
    }
    change.old.verify()?;
    for (name, reference) in chosen {
        fetch(console, &mut change, &name, reference)?;
    }
    if change.names().next().is_none() {
        return Ok(Exit::Done);
    }
    review(console, &change, &args.path)?;
    if !args.dry_run {
        return confirm(console, &change, args.yes);
    }
    let exact = |name: &String| match &change.new.packages[name].reference {
        Some(reference) => shell_word(&format!("{name}@{reference}")),
        None => name.clone(),
    };
    console.say("nothing was changed");
    console.next(&format!("kup update {} --yes", change.names().map(exact).collect::<Vec<_>>().join(" ")));
    Ok(Exit::Done)
}

/// Returns the packages of the command.
fn choose(project: &Project, args: &UpdateArgs) -> Result<Chosen> {
    if project.packages.is_empty() {
        return Err(Error::usage("there is no package in this folder or above it")
            .hint("add one with `kup add URL@TAG`; to upgrade a cluster, see `kup doc`"));
    }
    let mut chosen = BTreeMap::new();
    for word in &args.packages {
        let (name, reference) = word.split_once('@').map_or((&**word, None), |(name, tag)| (name, Some(tag)));
        project.package(name)?;
        if reference.is_some() && (args.accept || args.restore) {
            return Err(Error::usage("`--accept` and `--restore` keep the version")
                .hint(format!("name only `{name}`")));
        }
        if chosen.insert(name.to_string(), reference.map(str::to_string)).is_some() {
            return Err(Error::usage(format!("the package `{name}` is named twice")));
        }
    }
    if chosen.is_empty() {
        chosen.extend(project.packages.keys().map(|name| (name.clone(), None)));
    }
    Ok(chosen)
}

/// Fetches the next version of a package. A tag that has moved counts only if the user has named it.
fn fetch(console: Console, change: &mut Change, name: &str, named: Option<String>) -> Result<()> {
    let old = change.old.package(name)?.clone();
    let wanted = Package { reference: named.clone().or(old.reference.clone()), ..old.clone() };
    let source = change.open(name, &wanted)?;
    let tag = old.reference.as_deref().filter(|_| named.is_none()).and_then(|tag| source.newest_tag(tag));
    let reference = tag.map(str::to_string).or(wanted.reference.clone());
    let new = change.fetch(name, &source, Package { reference, commit: None, ..wanted })?;
    if new.reference != old.reference {
        return Ok(());
    }
    if new.commit == old.commit && (new.commit.is_some() || new.files == old.files) {
        console.say(&format!("{name} is up to date: {}", old.version()));
        change.keep(name);
    } else if let Some(tag) = tag {
        let was = old.version();
        let is = new.version();
        let word = shell_word(&format!("{name}@{tag}"));
        return Err(Error::usage(format!("the tag of `{name}` has moved: it was {was}, and is {is}")).hint(
            format!("nothing was changed; ask its authors why, and look at `kup update {word} --dry-run`"),
        ));
    }
    Ok(())
}

/// Writes the hashes of the files in `lib/` into the lock file.
fn accept(console: Console, mut change: Change, chosen: &Chosen) -> Result<Exit> {
    let mut lines = Vec::new();
    for name in chosen.keys() {
        let mut package = change.old.package(name)?.clone();
        let now = files::hashes(&change.old.folder(name))?;
        for (file, difference) in files::compare(&package.files, &now) {
            let path = format!("{}/{file}", change.shown(name));
            if now.get(&file).is_some_and(|hash| hash == files::NOT_A_FILE) {
                return Err(files::not_a_file(&path));
            }
            lines.push(one_line(&format!("accepted: {path} ({})", difference.word())));
            package.accepted.insert(file);
        }
        change.new.packages.insert(name.clone(), Package { files: now, ..package });
    }
    change.apply()?;
    if lines.is_empty() {
        lines.push("no file differs from kup.lock".to_string());
    }
    console.say(&lines.join("\n"));
    Ok(Exit::Done)
}

/// Replaces the files in `lib/` with those of the locked commit.
fn restore(console: Console, mut change: Change, chosen: &Chosen, yes: bool) -> Result<Exit> {
    let mut has_accepted = false;
    for name in chosen.keys() {
        let old = change.old.package(name)?.clone();
        if change.old.differences(name)?.is_empty() && old.accepted.is_empty() {
            console.say(&format!("{name}: no file differs from kup.lock"));
            continue;
        }
        let source = change.open(name, &old)?;
        let differences = files::compare(&old.files, &change.fetch(name, &source, old.clone())?.files);
        if let Some((file, _)) = differences.iter().find(|(file, _)| !old.accepted.contains(file)) {
            let message =
                format!("`{}` of `{}` does not have the hash in kup.lock", one_line(file), old.source);
            return Err(Error::usage(message).hint("restore lib/ and kup.lock from your version control"));
        }
        has_accepted |= !old.accepted.is_empty();
    }
    if has_accepted {
        review(console, &change, &[])?;
    }
    confirm(console, &change, yes || !has_accepted)
}

/// Removes a package.
pub(crate) fn remove(console: Console, name: &str, yes: bool) -> Result<Exit> {
    let mut change = Change::of(Project::here()?)?;
    change.old.package(name)?;
    change.remove(name);
    review(console, &change, &[])?;
    confirm(console, &change, yes)
}

/// Prints what changes in the files, and then in the plans.
pub(super) fn review(console: Console, change: &Change, libraries: &[PathBuf]) -> Result<()> {
    let mut files = Vec::new();
    let mut plans = plans::compare(change, libraries)?;
    for name in change.names() {
        files.push(describe(change, name)?);
    }
    if plans.is_empty() {
        plans.push("no plan of a playbook in this project changes".to_string());
    }
    console.result(&match console.style {
        Style::Json => typed_line("package_changes", &json!({ "files": files, "plans": plans })),
        Style::Human | Style::Plain => [files, plans].concat().join("\n\n"),
    });
    for name in change.names() {
        for file in &change.old.package(name)?.accepted {
            let folder = change.shown(name);
            console.warn_always(&format!("this discards your accepted change of `{folder}/{file}`"));
        }
    }
    Ok(())
}

/// Describes what changes in the files of a package.
fn describe(change: &Change, name: &str) -> Result<String> {
    let folder = change.old.folder(name);
    let new = change.new.packages.get(name);
    let version = new.map_or("removed".to_string(), Package::version);
    let mut text = format!("{name}: {} -> {version}\n", change.old.package(name)?.version());
    let read = |file: &Path| runtime::file::read_text(file).unwrap_or_default();
    let after = new.map(|new| new.files.clone()).unwrap_or_default();
    for (file, difference) in files::compare(&files::hashes(&folder)?, &after) {
        let path = folder.join(&file);
        let (word, lines) = match difference {
            Difference::Changed => ("changed", diff(&read(&path), &read(&change.new.locate(&path)))),
            Difference::Unknown => ("added", diff("", &read(&change.new.locate(&path)))),
            Difference::Missing => ("removed", String::new()),
        };
        text += &format!("{word}: {}/{}\n{}", change.shown(name), one_line(&file), printable(&lines));
    }
    Ok(text.trim_end().to_string())
}

/// Asks, unless there is a `--yes`, and applies a change.
pub(super) fn confirm(console: Console, change: &Change, yes: bool) -> Result<Exit> {
    if !yes && !console.can_ask() {
        return Err(Error::usage("there is no terminal to ask on, and `--yes` was not given")
            .hint("nothing was changed; to make these changes, add `--yes`"));
    }
    console.confirm(yes, "Make these changes?")?;
    finish(console, change).map(|()| Exit::Done)
}

/// Applies a change, and prints the new state of its packages.
pub(super) fn finish(console: Console, change: &Change) -> Result<()> {
    change.apply()?;
    for name in change.names() {
        let package = change.new.packages.get(name);
        if console.style == Style::Json {
            console.result(&typed_line("package", &json!({ "name": name, "locked": package })));
        }
        let state = package.map(|new| format!("{}, {}", new.version(), count(new.files.len(), "file")));
        console.say(&format!("{}: {}", change.shown(name), state.as_deref().unwrap_or("removed")));
    }
    // The next plan reports a broken table.
    tables::print(console, &tables::read(&change.new).unwrap_or_default());
    Ok(())
}
