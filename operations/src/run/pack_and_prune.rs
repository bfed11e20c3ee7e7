//! Removes old runs, and moves runs between machines.

use std::collections::HashSet;
use std::path::Path;
use std::time::Duration;

use dsl::value::Value;
use engine::event::Event;
use indexmap::IndexSet;
use runtime::credentials::{contains_credential, in_value, mask, mask_stdout};
use runtime::journal::{self, RunDir};

use crate::environment::simulation::runs_on_cluster;
use crate::files::atomic_write;
use crate::record::listing::RunListing;
use crate::record::run_location::has_local_process;
use crate::record::run_record::RunRecord;
use crate::{Context, Error, Exit, Notice, Result, one_line};

/// Removes the oldest runs that are over. The latest `keep` of them are kept. Returns the folder and the title of each
/// removed run.
pub fn prune(cx: &Context, keep: usize) -> Result<Vec<(RunDir, String)>> {
    let store = cx.store()?;
    let mut over = Vec::new();
    let mut unused = Vec::new();
    for run in store.list()? {
        // This run never started. Remove it, unless it was created just now and may still start.
        let folder = store.open(Some(&run))?;
        if !store.has_begun(&run) {
            if is_old(folder.path()) {
                unused.push(folder);
            }
            continue;
        }

        // Keep runs that are unreadable or that can still be resumed or rolled back.
        let Ok(listing) = RunListing::read(cx, &folder) else {
            cx.report(Notice::UnreadableRunKept { run: &run });
            continue;
        };
        if listing.is_over() && !has_local_process(&folder) {
            over.push((folder, one_line(&listing.title)));
        }
    }
    over.truncate(over.len().saturating_sub(keep));

    // kup needs all runs on a simulated cluster to rebuild it, so a run stays as long as another one on its cluster does.
    let old: HashSet<String> = over.iter().map(|(folder, _)| folder.run().to_string()).collect();
    let stays = |run: &String| !old.contains(run) && store.get(run).is_some();
    over.retain(|(folder, _)| !runs_on_cluster(folder).iter().any(stays));

    let (over, titles): (Vec<_>, Vec<_>) = over.into_iter().unzip();
    store.remove_all(&unused)?;
    store.remove_all(&over)?;
    Ok(over.into_iter().zip(titles).collect())
}

/// Returns whether a folder has not changed for a minute.
fn is_old(folder: &Path) -> bool {
    let changed = folder.metadata().and_then(|meta| meta.modified());
    changed.is_ok_and(|at| at.elapsed().is_ok_and(|age| age > Duration::from_secs(60)))
}

/// Exports a run to a file.
pub fn pack(cx: &Context, run: &str, file: &Path) -> Result<RunRecord> {
    let saved = RunRecord::open(cx, Some(run))?;
    let name = saved.id();
    if saved.is_alive() {
        return Err(Error::new(Exit::Locked, format!("run {name} is in use by another kup process"))
            .hint("pause it with `kup pause`, then pack it"));
    }
    let packed = saved.folder.pack()?;
    // Never overwrite a file, and allow only the user to read it.
    atomic_write::create(file, &packed, 0o600)
        .map_err(|e| Error::of_file(Exit::Environment, "write", file, &e))?;
    Ok(saved)
}

/// Returns where a packed run contains credentials. kup cannot mask these, because a resume or a rollback needs them.
pub fn unmasked_credentials(saved: &RunRecord) -> IndexSet<String> {
    let plan = &saved.stored.plan;
    let mut places = IndexSet::new();
    for (name, value) in &plan.params {
        if has_credential(name, value) {
            places.insert(format!("the setting `{name}`"));
        }
    }
    let inputs = &saved.stored.inventory.inputs;
    for (name, _) in inputs.readings.iter().filter(|(name, value)| has_credential(name, value)) {
        places.insert(format!("the value `{name}`"));
    }
    for step in &plan.steps {
        let mut args = step.args.iter().chain(step.undo.steps().iter().flat_map(|undo| undo.args.iter()));
        if args.any(|(_, value)| has_credential("", value)) || contains_credential(&step.text) {
            places.insert(format!("the step `{}`", step.short_text()));
        }
    }
    for (path, text) in saved.stored.playbook.iter().flat_map(|playbook| &playbook.texts) {
        for (i, (line, masked)) in text.lines().zip(mask(text).lines()).enumerate() {
            if line != masked {
                places.insert(format!("line {} of `{path}`", i + 1));
            }
        }
    }

    for (_, event) in &saved.recorded.events {
        if let Event::SettingsChanged(new) = event {
            let named = new
                .settings
                .iter()
                .filter(|(name, text)| has_credential(name, &Value::Text((*text).clone())));
            places.extend(named.map(|(name, _)| format!("the setting `{name}`")));
        }
        if let Event::StepDone { step, value, .. } = event {
            let step = plan.step(*step);
            let is_bare = |text: &str| mask_stdout(&step.text, text) != text;
            if step.gives.is_some() && (has_credential("", value) || value.as_text().is_some_and(is_bare)) {
                places.insert(format!("the result of `{}`", step.short_text()));
            }
        }
        if let Event::WorkFound { step, before: state, .. } | Event::WorkBegan { step, handle: state, .. } =
            event
            && has_credential("", state)
        {
            places.insert(format!("the saved state of `{}`", plan.step(*step).short_text()));
        }
    }
    places
}

fn has_credential(name: &str, value: &Value) -> bool {
    !in_value(name, value).is_empty()
}

/// Imports a run from a file.
pub fn unpack(cx: &Context, file: &Path) -> Result<RunRecord> {
    let store = cx.store()?;
    let packed = journal::read_packed(file).map_err(|e| Error::of_file(Exit::Usage, "read", file, &e))?;
    let folder = store.unpack(&packed).map_err(|e| Error::usage(e.to_string()))?;
    let saved = RunRecord::open(cx, Some(folder.run()));
    // Do not keep a run that cannot be read.
    if saved.is_err() {
        store.remove(&folder)?;
    }
    saved
}
