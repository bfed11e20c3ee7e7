//! `kup runs`: lists all runs, with the latest one last. `kup runs prune`, `pack` and `unpack` remove, export and
//! import runs.

use std::collections::HashSet;
use std::path::Path;
use std::time::Duration;

use crate::cli::args::RunsAction;
use crate::cli::console::Style;
use crate::cli::hint::Kind;
use crate::cli::{Cli, Error, Exit, Result, atomic_write, next_command, one_line, printable};
use crate::record::key;
use crate::record::run_record::RunRecord;
use crate::report::{count, for_people, mode_word, typed_line};
use crate::run::simulation::runs_on_cluster;
use serde_json::json;

/// Performs an action on the stored runs. Without one, lists them.
pub(crate) fn runs(cli: &Cli, action: Option<RunsAction>) -> Result<Exit> {
    match action {
        None => list(cli),
        Some(RunsAction::Prune { keep }) => prune(cli, keep),
        Some(RunsAction::Pack { run, file }) => pack(cli, &run, &file),
        Some(RunsAction::Unpack { file }) => unpack(cli, &file),
    }
}

fn list(cli: &Cli) -> Result<Exit> {
    let console = cli.console;
    let store = cli.store()?;
    let mut runs = store.list()?;
    // Without a journal, the run has not started.
    runs.retain(|run| store.get(run).is_some_and(|folder| folder.journal().exists()));
    if runs.is_empty() {
        console.say("no runs yet; start one with `kup run FILE`");
    }
    let mut rows = Vec::new();
    for run in runs {
        let key = store.open(Some(&run)).ok().and_then(|folder| key::key_of(&folder)).unwrap_or_default();
        let (state, cluster, description, title) = match RunRecord::open(cli, Some(&run)) {
            Ok(saved) => (state(&saved), Some(saved.cluster()), saved.description(), saved.stored.plan.title),
            // An unreadable run must not prevent the others from being listed.
            Err(error) => ("unreadable", None, one_line(&error.message), error.message),
        };
        match console.style {
            Style::Json => {
                let fields =
                    json!({"run": run, "state": state, "title": title, "key": key, "cluster": cluster});
                console.result(&typed_line("run", &fields));
            }
            Style::Human | Style::Plain => {
                let key = if key.is_empty() { key } else { format!(" (key {})", one_line(&key)) };
                let cluster = cluster.map(|cluster| cluster.to_string()).unwrap_or_default();
                rows.push((run, for_people(state), cluster, description + &key));
            }
        }
    }
    let width = rows.iter().map(|(_, _, cluster, _)| cluster.chars().count()).max().unwrap_or(0);
    for (run, state, cluster, description) in rows {
        console.result(&format!("{}  {state:<12} {cluster:width$}  {description}", printable(&run)));
    }
    Ok(Exit::Done)
}

fn state(saved: &RunRecord) -> &'static str {
    match saved.outcome() {
        Some(_) => mode_word(saved.state().mode),
        None if saved.is_alive() => "running",
        None => "interrupted",
    }
}

/// Removes the oldest runs that are over. The latest `keep` of them are kept.
fn prune(cli: &Cli, keep: usize) -> Result<Exit> {
    let console = cli.console;
    let store = cli.store()?;
    let mut over = Vec::new();
    let mut unused = Vec::new();
    for run in store.list()? {
        // This run never started. Remove it, unless it was created just now and may still start.
        if !store.has_begun(&run) {
            let folder = store.open(Some(&run))?;
            if is_old(folder.path()) {
                unused.push(folder);
            }
            continue;
        }
        // Keep runs that are unreadable or that can still be resumed or rolled back.
        let Ok(saved) = RunRecord::open(cli, Some(&run)) else {
            console.say(&format!("{}: cannot be read, so it stays", printable(&run)));
            continue;
        };
        if saved.is_over() && !saved.is_alive() {
            over.push((saved.folder, one_line(&saved.stored.plan.title)));
        }
    }
    over.truncate(over.len().saturating_sub(keep));
    // kup needs all runs on a simulated cluster to rebuild it.
    let old: HashSet<String> = over.iter().map(|(folder, _)| folder.run().to_string()).collect();
    let stays = |run: &String| !old.contains(run) && store.get(run).is_some();
    over.retain(|(folder, _)| !runs_on_cluster(folder).iter().any(stays));
    let (over, titles): (Vec<_>, Vec<_>) = over.into_iter().unzip();
    store.remove_all(&unused)?;
    store.remove_all(&over)?;
    for (folder, title) in over.iter().zip(titles) {
        console.result(&format!("removed {}  {title}", printable(folder.run())));
    }
    console.say(&format!("{} removed", count(over.len(), "run")));
    Ok(Exit::Done)
}

/// Returns whether a folder has not changed for a minute.
fn is_old(folder: &Path) -> bool {
    let changed = folder.metadata().and_then(|meta| meta.modified());
    changed.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > Duration::from_secs(60)))
}

/// Exports a run to a file.
fn pack(cli: &Cli, run: &str, file: &Path) -> Result<Exit> {
    let console = cli.console;
    let saved = RunRecord::open(cli, Some(run))?;
    let name = saved.id();
    if saved.is_alive() {
        return Err(Error::new(Exit::Locked, format!("another kup works on run {name}"))
            .hint("pause it with `kup pause`, and pack it then"));
    }
    let packed = saved.folder.pack()?;
    // Never overwrite a file, and allow only the user to read it.
    atomic_write::create(file, &packed, 0o600)
        .map_err(|e| Error::of_file(Exit::Environment, "write", file, &e))?;
    console.say(&format!("wrote run {} to `{}`", printable(name), printable(&file.display().to_string())));
    console.say("the scripts of its playbook are not included; continue it on one machine only");
    Ok(Exit::Done)
}

/// Imports a run from a file.
fn unpack(cli: &Cli, file: &Path) -> Result<Exit> {
    let console = cli.console;
    let store = cli.store()?;
    let packed =
        runtime::journal::read_packed(file).map_err(|e| Error::of_file(Exit::Usage, "read", file, &e))?;
    let folder = store.unpack(&packed).map_err(|e| Error::usage(e.to_string()))?;
    let saved = RunRecord::open(cli, Some(folder.run()));
    // Do not keep a run that cannot be read.
    if saved.is_err() {
        store.remove(&folder)?;
    }
    let saved = saved?;
    console.say(&format!("imported run {}", printable(saved.id())));
    console.next(&saved.command("status"));
    if next_command::proposals(cli, &saved, false).iter().any(|command| command.kind == Some(Kind::Resume)) {
        console.next(&saved.command("takeover"));
    }
    Ok(Exit::Done)
}
