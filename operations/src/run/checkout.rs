//! Lets a run use the copies of its files in another checkout. The stored plan gets the new paths, so later commands use them
//! too. Its hash and its step keys stay.
//!
//! This is the only way in which a stored plan changes. Known limit: a file that only a command's text names has no checksum, so
//! kup does not notice that it is missing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use dsl::program::VerbProperty;
use dsl::value::{Secret, Type, Value};
use engine::params::GivenValue;
use engine::scheduler::Input;
use runtime::file::is_pipe;
use runtime::local_files::{checksum, has_changed, items, of_step};

use crate::files::atomic_write;
use crate::options::stored::change_paths;
use crate::plan::request::RunRequest;
use crate::record::run_record::RunRecord;
use crate::record::superseded;
use crate::{Error, Exit, Result};

/// Ends the reason why a command with an edited copy cannot continue a run.
pub(super) const EDITED: &str = "differs from the file that it started with";

/// The files and directories of a run, each with its possible copy. The first pair that contains a path applies.
#[derive(Default)]
pub struct Checkout(pub(super) Vec<(PathBuf, PathBuf)>);

impl Checkout {
    /// Returns the checkout of a repeated command. Fails if a file beside its playbook differs from that of the run.
    pub(super) fn of(saved: &RunRecord, request: &RunRequest) -> Result<Checkout, String> {
        let (plan, old, new) = (saved.plan(), &saved.stored.playbook_dir, &request.playbook_dir);
        for path in plan.files.hashes.keys().filter(|path| old != new && !is_pipe(path)) {
            if has_changed(&plan.files, new, path) && content(new, path) != content(old, path) {
                return Err(format!("`{}` {EDITED}", new.join(path).display()));
            }
        }

        let mut pairs = Vec::new();
        for (name, given) in request.given().unwrap_or_default() {
            let param = request.program.params.iter().find(|param| param.name == name);
            let copies =
                param.and_then(|param| Checkout::of_value(&given, &param.ty, plan.params.get(&name)?));
            pairs.extend(copies.unwrap_or_default().0);
        }
        pairs.push((old.clone(), new.clone()));
        Ok(Checkout(pairs))
    }

    /// Pairs the paths in a run's value with the given ones, if both were written alike.
    pub(super) fn of_value(given: &GivenValue, ty: &Type, current: &Value) -> Option<Checkout> {
        let pairs =
            Vec::from_iter(paths_in(current).into_iter().zip(given.paths(ty).into_iter().map(|path| path.0)));
        let folder = match pairs.iter().find(|(old, new)| old != new) {
            Some((old, new)) => {
                old.strip_suffix(Path::new(new).strip_prefix(&given.folder).ok()?.to_str()?)?.into()
            }
            None => given.folder.clone(),
        };
        let is_alike = GivenValue { folder, ..given.clone() }.value(ty).is_ok_and(|value| value == *current);
        is_alike.then(|| Checkout(pairs.into_iter().map(|(old, new)| (old.into(), new.into())).collect()))
    }

    fn copy_of(&self, path: &Path) -> Option<PathBuf> {
        let copy = self.0.iter().find_map(|(old, new)| Some(new.join(path.strip_prefix(old).ok()?)))?;
        // Joining an empty path appends a slash, which a file must not have.
        Some(PathBuf::from_iter(copy.components())).filter(|copy| copy != path && copy.exists())
    }

    /// Returns the copy of a run's file, and whether it has the content with which the run started.
    pub(super) fn check(&self, saved: &RunRecord, path: &str) -> Option<(PathBuf, bool)> {
        let copy = self.copy_of(&saved.stored.playbook_dir.join(path))?;
        Some((copy.clone(), content(&copy, "").as_ref() == saved.plan().files.hashes.get(path)))
    }

    /// Stores the paths of the copies that have the run's content.
    pub fn enter(&self, saved: &mut RunRecord) -> Result<()> {
        if self.0.iter().all(|(old, new)| old == new) {
            return Ok(());
        }
        let mut stored = saved.folder.load()?;
        let (plan, dir) = (&stored.plan, stored.playbook_dir.clone());
        let is_copy = |old: &Path, new: &Path, files: Vec<(&Path, &String)>| {
            let is_same = |(file, hash): &(&Path, &String)| {
                let now = content(new, file);
                now.as_ref() == Some(*hash) || now == content(old, file)
            };
            if files.is_empty() { !old.exists() } else { files.iter().all(is_same) }
        };
        let files = || plan.files.hashes.iter().map(|(path, hash)| (Path::new(path), hash));

        // The journal finds a workload baseline by its directory, and a path in the playbook can also mean a node's file.
        let waits = plan.steps.iter().filter(|step| step.has(VerbProperty::AwaitsWorkloads));
        let mut fixed = Vec::from_iter(waits.flat_map(|step| step.args.values()).flat_map(paths_in));
        fixed.extend(stored.playbook.iter().flat_map(|playbook| playbook.texts.values()).map(String::as_str));

        // A command can contain a path anywhere in its text.
        let invalid =
            |error: serde_json::Error| Error::environment(format!("cannot update the plan: {error}"));
        let mut text = serde_json::to_string(plan).map_err(invalid)?;
        let mut paths = BTreeSet::from_iter(plan.params.values().flat_map(paths_in));
        paths.extend(plan.files.hashes.keys().map(String::as_str));
        let mut replaced: Vec<&str> = Vec::new();
        for path in paths.into_iter().filter(|path| path.starts_with('/')) {
            let old = Path::new(path);
            let inside =
                files().filter_map(|(file, hash)| Some((file.strip_prefix(old).ok()?, hash))).collect();
            if let Some(new) = self.copy_of(old).filter(|new| is_copy(old, new, inside))
                && !fixed.iter().any(|text| text.contains(path))
                && !replaced.iter().any(|start| path.starts_with(start))
            {
                text = text.replace(&escaped(old), &escaped(&new));
                replaced.push(path);
            }
        }

        let beside = files().filter(|(file, _)| file.is_relative() && !file.starts_with("~")).collect();
        stored.playbook_dir = self.copy_of(&dir).filter(|new| is_copy(&dir, new, beside)).unwrap_or(dir);
        if replaced.is_empty() && stored.playbook_dir == saved.stored.playbook_dir {
            return Ok(());
        }

        stored.plan = serde_json::from_str(&text).map_err(invalid)?;
        atomic_write::replace(&saved.folder.path().join("plan.json"), &stored.to_json()?)?;
        change_paths(&saved.folder, |path| self.copy_of(&path).filter(|_| !path.exists()).unwrap_or(path));
        saved.stored = stored;
        Ok(saved.read_again()?)
    }
}

/// Replaces the missing and changed files of another checkout with their copies in the working directory. Fails if the inputs
/// still need such a file.
pub(super) fn must_have_files(saved: &mut RunRecord, inputs: &[Input]) -> Result<()> {
    let pairs = saved.plan().files.hashes.keys().filter_map(|path| saved.other_checkout(path)).collect();
    Checkout(pairs).enter(saved)?;

    let Some(file) = unusable(saved, inputs) else { return Ok(()) };
    let fault = if file.exists() { "has changed" } else { "no longer exists" };
    let message = format!("run {} still needs `{}`, which {fault}", saved.id(), file.display());
    Err(Error::new(Exit::Blocked, message)
        .hint("restore the file, or repeat this command in a checkout with an unchanged copy"))
}

/// Returns a file of the steps or undos that the inputs would start, if it is missing or its copy could not replace it.
fn unusable(saved: &RunRecord, inputs: &[Input]) -> Option<PathBuf> {
    let (scheduler, state) = (saved.scheduler(), saved.state());
    let plan = scheduler.plan();
    let changes = || plan.ids().filter(|id| superseded::has_changed(saved, *id)).collect();
    let undone = inputs.iter().find_map(|input| match input {
        Input::Rollback { .. } => Some(changes()),
        Input::RollbackNode { node, .. } => Some(scheduler.undos_of_node(node)),
        Input::RollbackStep { step, .. } => Some(vec![*step]),
        Input::Abort { .. } | Input::Approval { yes: false, .. } => Some(Vec::new()),
        _ => None,
    });

    let mut paths = BTreeSet::new();
    if let Some(steps) = undone {
        let undos = steps.into_iter().flat_map(|id| plan.step(id).undo.steps());
        paths.extend(undos.flat_map(|undo| undo.args.values()).flat_map(items).filter_map(Value::as_text));
    } else if !state.goes_back() && state.stops.abort.is_none() {
        let open = plan.ids().filter(|id| scheduler.may_still_start(*id) && !scheduler.is_to_be_skipped(*id));
        paths.extend(open.flat_map(|id| of_step(&plan.files, plan.step(id))));
        let hooks = plan.hooks.iter().flat_map(|hook| &hook.steps);
        paths.extend(hooks.flat_map(|step| step.args.values()).flat_map(paths_in));
    }

    paths.retain(|path| !is_pipe(path) && plan.files.hashes.contains_key(*path));
    paths.into_iter().find_map(|path| {
        let file = engine::local_path(&saved.stored.playbook_dir, path).ok()?;
        (!file.exists() || saved.other_checkout(path).is_some()).then_some(file)
    })
}

pub(super) fn content(folder: &Path, path: impl AsRef<Path>) -> Option<String> {
    checksum(&PathBuf::from_iter(folder.join(path).components())).ok()
}

fn paths_in(value: &Value) -> Vec<&str> {
    match value {
        Value::Path(path) | Value::Secret(Secret::File(path)) => vec![path],
        Value::List(items) => items.iter().flat_map(paths_in).collect(),
        Value::Record(fields) => fields.values().flat_map(paths_in).collect(),
        _ => Vec::new(),
    }
}

/// Returns a path as it appears inside a JSON string.
fn escaped(path: &Path) -> String {
    let quoted = serde_json::Value::from(path.to_string_lossy()).to_string();
    quoted[1..quoted.len() - 1].to_string()
}
