//! The files on the local machine that the steps of a plan read: scripts, manifests, charts and others. Their content
//! is part of the plan's hash, and a run with `--plan` notices if it changes later.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use dsl::program::{ArgumentRole, VerbKind};
use dsl::value::Value;
use engine::hash::Sha256;
use engine::local_path;
use engine::plan::effects::HostEffects;
use engine::plan::{LocalFiles, Plan, Step};
use engine::problem::Failure;
use engine::shell::{commands_in, is_shell};

use crate::action::Actions;
use crate::action::Arguments;
use crate::file;

/// The maximum size of a template or an edited file, which kup holds in memory for each node. It streams larger copies.
pub const MAX_IN_MEMORY: u64 = 64 << 20;

/// The maximum size of a copied file. Hashing a larger one, such as a disk that was named by mistake, would stall the plan.
pub const MAX_COPY: u64 = 16 << 30;

/// Returns the hashes of the files that a plan reads. A missing file has none, because an earlier step may write it.
pub(crate) fn hashes(plan: &Plan, actions: &Actions, playbook_dir: &Path) -> BTreeMap<String, String> {
    let single = plan.steps.iter().flat_map(|step| step.undo.steps());
    let single = single.chain(plan.hooks.iter().flat_map(|hook| &hook.steps));
    let calls = plan.steps.iter().map(|step| (&step.action, &step.args));
    let mut paths = BTreeSet::new();
    let mut sources = BTreeSet::new();
    for (action, args) in calls.chain(single.map(|step| (&step.action, &step.args))) {
        let names = actions.get(action).map_or(&[][..], |action| action.local_sources());
        sources.extend(names.iter().filter_map(|name| args.get(*name)?.as_text()));
    }
    let of_hooks = plan.hooks.iter().flat_map(|hook| &hook.steps).flat_map(|step| step.args.values());
    for value in plan.values().chain(of_hooks).flat_map(items) {
        if let Value::Path(path) = value {
            paths.insert(path.as_str());
        }
    }

    // The step refuses a larger source, so hashing it would only delay the error.
    for step in plan.steps.iter().filter(|step| step.kind == VerbKind::File) {
        for value in step.args.values() {
            if let Value::Path(path) = value
                && let Ok(file) = local_path(playbook_dir, path)
                && fs::metadata(file).is_ok_and(|about| about.len() > MAX_COPY)
            {
                paths.remove(path.as_str());
            }
        }
    }

    // A `path` that is a folder receives files, such as snapshots.
    paths.retain(|path| local_path(playbook_dir, path).is_ok_and(|path| !path.is_dir()));
    let hashed = paths.union(&sources).filter_map(|path| Some((path.to_string(), hash(playbook_dir, path)?)));
    hashed.collect()
}

/// Returns the files of the plan that a step or its undo reads.
pub fn of_step<'a>(files: &'a LocalFiles, step: &'a Step) -> impl Iterator<Item = &'a str> {
    let undo = step.undo.steps().iter().map(|undo| &undo.args);
    std::iter::once(&step.args).chain(undo).flat_map(|args| of_arguments(files, args))
}

fn of_arguments<'a>(files: &'a LocalFiles, args: &'a Arguments) -> impl Iterator<Item = &'a str> {
    args.values().flat_map(items).filter_map(Value::as_text).filter(|text| files.hashes.contains_key(*text))
}

/// Returns what a user's step does, including the commands in its shell script.
pub fn effects(step: &Step, playbook_dir: &Path) -> HostEffects {
    let script = step.text_arg(ArgumentRole::Script).and_then(|file| shell_script(playbook_dir, file));
    HostEffects::of(step, script.as_deref())
}

/// Returns the text of a script, unless its first line names another interpreter than a shell.
fn shell_script(playbook_dir: &Path, file: &str) -> Option<String> {
    // A pipe can be read only once.
    let path = local_path(playbook_dir, file).ok().filter(|path| path.is_file())?;
    let text = file::read_text(&path).ok()?;
    let interpreter = text.lines().next()?.strip_prefix("#!").unwrap_or("sh");
    commands_in(interpreter).first().is_some_and(|words| is_shell(&words[0])).then_some(text)
}

/// Returns the items of a list, or the value itself.
pub fn items(value: &Value) -> &[Value] {
    match value {
        Value::List(items) => items,
        value => std::slice::from_ref(value),
    }
}

/// Returns whether a file of the plan has other content now. A step reports a missing file itself.
pub fn has_changed(files: &LocalFiles, playbook_dir: &Path, path: &str) -> bool {
    hash(playbook_dir, path).is_some_and(|now| files.hashes.get(path) != Some(&now))
}

/// Fails if the arguments of a step name a file that has changed.
pub(crate) fn must_be_same(files: &LocalFiles, playbook_dir: &Path, args: &Arguments) -> Result<(), Failure> {
    match of_arguments(files, args).find(|path| has_changed(files, playbook_dir, path)) {
        None => Ok(()),
        Some(path) => Err(Failure::last(format!("`{path}` has changed since the plan was made"))
            .with_hint("restore the file, or review its new content; then run `kup resume`")),
    }
}

fn hash(playbook_dir: &Path, path: &str) -> Option<String> {
    checksum(&local_path(playbook_dir, path).ok()?).ok()
}

/// Returns the SHA-256 checksum of a file or a directory. A large file is read once for all nodes, unless it changes.
pub fn checksum(path: &Path) -> io::Result<String> {
    /// The device, the inode, the size and the change time.
    type Version = (u64, u64, u64, i64, i64);
    static LARGE: Mutex<BTreeMap<Version, String>> = Mutex::new(BTreeMap::new());

    let compute = || {
        let mut hash = Sha256::default();
        add(&mut hash, path, &mut HashSet::new())?;
        Ok(hash.hex())
    };
    let about = fs::metadata(path)?;
    if !about.is_file() || about.len() <= MAX_IN_MEMORY {
        return compute();
    }

    let version = (about.dev(), about.ino(), about.len(), about.ctime(), about.ctime_nsec());
    let mut known = LARGE.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(checksum) = known.get(&version) {
        return Ok(checksum.clone());
    }
    Ok(known.entry(version).or_insert(compute()?).clone())
}

/// Adds the content of a file or a folder to a hash. `seen` has the folders so far, because links can form a cycle.
fn add(hash: &mut Sha256, path: &Path, seen: &mut HashSet<PathBuf>) -> io::Result<()> {
    let about = fs::metadata(path)?;
    if about.is_file() {
        // A snapshot of etcd can be too large for the memory.
        let mut file = BufReader::with_capacity(1 << 16, File::open(path)?);
        while let piece @ [_, ..] = file.fill_buf()? {
            hash.update(piece);
            let length = piece.len();
            file.consume(length);
        }
    } else if !about.is_dir() {
        hash.update(file::read(path)?);
    } else if seen.insert(path.canonicalize()?) {
        let names = fs::read_dir(path)?.map(|entry| entry.map(|entry| entry.file_name()));
        for name in names.collect::<io::Result<BTreeSet<_>>>()? {
            let inner = path.join(&name);
            let mut own = Sha256::default();
            if name != ".git" && (inner.is_file() || inner.is_dir()) && add(&mut own, &inner, seen).is_ok() {
                hash.update(format!("{name:?} {}\n", own.hex()));
            }
        }
    }
    Ok(())
}
