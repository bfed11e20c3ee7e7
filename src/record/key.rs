//! The key of a run: `kup run --key NAME` begins a run once, and later continues it or reports how it ended. On this machine,
//! each key has a file with the ID of its run. A process locks the file for as long as it works on the key.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{Seek, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use engine::params::GivenValue;
use engine::scheduler::Input;
use runtime::journal::{Journal, JournalError, RunDir, Store, lock_alone};
use runtime::pod;
use serde::{Deserialize, Serialize};

use crate::cli::args::RunCommand;
use crate::cli::compile::{self, digest, own_digest};
use crate::cli::config::lock_owner;
use crate::cli::{Cli, Error, Exit, Result, RunArgs, loader, one_line, shell_word};
use crate::record::in_secrets::{self, Owner, SecretStore};
use crate::record::place::{Place, is_locked, store_of};
use crate::record::run_record::RunRecord;
use crate::run::execute::Claim;
use crate::run::random_code::random_code;
use crate::run::request::RunRequest;

/// The file in the folder of a run.
const FILE: &str = "key.json";

/// The request for a run. The same key cannot be used for another request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct KeyedRequest {
    key: String,
    /// The playbook, as it was written.
    playbook: String,
    /// The hash of the user's own playbook and modules. Those of kup may change with its version.
    text: String,
    params: BTreeMap<String, String>,
    options: BTreeMap<String, String>,
}

/// The content of the file of a key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct KeyFile {
    /// The ID of the run.
    run: String,
    /// The last process of this machine that has written the run to Secrets.
    writer: String,
}

impl KeyFile {
    fn write(&self, mut file: &File) -> std::io::Result<()> {
        let text = serde_json::to_vec(self)?;
        // The file is never empty, so that a kill or a full disk does not lose the run.
        file.rewind()?;
        file.write_all(&text)?;
        file.set_len(text.len() as u64)?;
        file.sync_all()
    }
}

/// A key that only this process can use.
pub(crate) struct RunKey {
    asked: KeyedRequest,
    stays: bool,
    file: File,
    last: KeyFile,
    /// The ID of the run, if it has begun.
    run: OnceLock<String>,
    secrets: Option<SecretStore>,
    /// The name of this process for the Secrets.
    me: String,
    owner: OnceLock<Arc<Owner>>,
}

impl RunKey {
    /// Reserves a key for this process. Fails if another process of this machine uses it.
    pub(crate) fn take(cli: &Cli, key: &str, request: &RunRequest, command: &RunCommand) -> Result<RunKey> {
        let is_valid = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let is_label = !key.starts_with('-') && !key.ends_with('-') && (1..=63).contains(&key.len());
        if !is_label || !key.chars().all(is_valid) {
            return Err(Error::usage(format!("`{}` cannot be a key", one_line(key)))
                .hint("a key has at most 63 lowercase letters, digits and `-`, and begins and ends with a letter or digit"));
        }
        let path = path(&cli.store()?, key);
        let failed = |e: std::io::Error| Error::of_file(Exit::Environment, "write", &path, &e);
        let folder = path.parent().unwrap_or(&path);
        DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(failed)?;
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let file = options.open(&path).map_err(failed)?;
        let locked = lock_alone(&file);
        // Read only after locking, because another process may have begun the run before.
        let last = last(&cli.store()?, key);
        locked.map_err(|error| match error {
            TryLockError::WouldBlock => {
                busy(key).hint(format!("wait for it, or look at it with `kup status {key}`"))
            }
            TryLockError::Error(e) => failed(e),
        })?;
        let namespace = cli.global.journal.as_deref();
        let is_in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
        if namespace.is_some() && is_in_pod && pod::uid().is_none() {
            let message = format!("${} is not set, but kup runs in a pod", pod::UID);
            return Err(Error::environment(message).hint("set it to `fieldPath: metadata.uid` of the pod"));
        }
        let secrets = namespace.map(|namespace| SecretStore::connect(cli, namespace)).transpose()?;
        let owner = lock_owner();
        let me =
            format!("{}@{}, process {} ({})", owner.user, owner.host, std::process::id(), random_code(6)?);
        let asked = KeyedRequest::new(key, request, &command.args, namespace)?;
        let run = OnceLock::new();
        let owner = OnceLock::new();
        Ok(RunKey { asked, stays: command.stay, file, last, run, secrets, me, owner })
    }

    /// Returns the run of the key, or `None` if it has not begun. Fails if another process works on it, or if it was asked to
    /// do something else.
    pub(crate) fn find(&self, cli: &Cli) -> Result<Option<RunRecord>> {
        let store = cli.store()?;
        let run = match &self.secrets {
            None if store.has_begun(&self.last.run) => self.last.run.clone(),
            None => return Ok(None),
            Some(secrets) => {
                let all = secrets.run(&self.asked.key);
                let report = secrets.report();
                let me = self.me.clone();
                let ended = self.last.writer.clone();
                let claimed = secrets.wait(async move { all.claim(&me, &ended, report).await })?;
                let Some((writer, copy)) = claimed else { return Ok(None) };
                let _ = self.owner.set(Owner::new(secrets.clone(), writer));
                copy.restore(&store)?.run().to_string()
            }
        };
        self.remember(&run)?;
        let saved = self.saved(cli)?;
        self.must_be_same(&saved)?;
        Ok(Some(saved))
    }

    /// Reads the run, which must have begun.
    pub(crate) fn saved(&self, cli: &Cli) -> Result<RunRecord> {
        let run = self.run.get().ok_or(JournalError::NoRuns)?;
        RunRecord::load(cli, cli.store()?.open(Some(run))?).map(|saved| self.owned(saved))
    }

    /// Marks a run in Secrets as the one of this process.
    pub(crate) fn owned(&self, mut saved: RunRecord) -> RunRecord {
        saved.place = self.owner.get().map_or(saved.place, |owner| Place::Owned(owner.clone()));
        saved
    }

    /// Returns the options that give the same key to another `kup run`, such as ` --key dev-1 --stay`. They begin with a space.
    pub(crate) fn words(&self) -> String {
        let stay = if self.stays { " --stay" } else { "" };
        let journal = self.asked.options.get("--journal");
        let journal =
            journal.map_or(String::new(), |namespace| format!(" --journal {}", shell_word(namespace)));
        format!(" --key {}{stay}{journal}", self.asked.key)
    }

    /// Takes the answers of people that were left in Secrets while no process worked on the run.
    pub(crate) fn answers(&self, saved: &RunRecord) -> Result<Vec<Input>> {
        self.owner.get().map_or(Ok(Vec::new()), |owner| owner.answers(&saved.stored.plan))
    }

    /// Returns how this process gets the lock of the cluster.
    pub(crate) fn claim(&self) -> Claim {
        Claim::Key { stays: self.stays }
    }

    /// Assigns a new run to the key. This must happen before its journal starts, because other processes find a run by its
    /// key as soon as it has a journal.
    pub(crate) fn assign(&self, folder: &RunDir) -> Result<()> {
        let path = folder.path().join(FILE);
        let failed = |e: std::io::Error| Error::of_file(Exit::Environment, "write", &path, &e);
        let text = serde_json::to_vec(&self.asked).map_err(|e| failed(e.into()))?;
        let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&path);
        file.and_then(|mut file| file.write_all(&text)).map_err(failed)?;
        self.remember(folder.run())
    }

    /// With `--journal`, stores a new run in Secrets before it starts.
    pub(crate) fn publish(&self, folder: &RunDir, journal: &mut Journal) -> Result<()> {
        let Some(secrets) = &self.secrets else { return Ok(()) };
        let path = folder.journal();
        let header = fs::read(&path).map_err(|e| Error::of_file(Exit::Environment, "read", &path, &e))?;
        let all = secrets.run(&self.asked.key);
        let report = secrets.report();
        let me = self.me.clone();
        let run = folder.run().to_string();
        let files = folder.pack()?;
        let begun = async move { all.begin(&run, &files, &header, &me, report).await };
        let owner = Owner::new(secrets.clone(), secrets.wait(begun)?);
        owner.keep(journal);
        let _ = self.owner.set(owner);
        Ok(())
    }

    /// Writes the file of the key.
    fn remember(&self, run: &str) -> Result<()> {
        let _ = self.run.set(run.to_string());
        let writer = if self.secrets.is_some() { self.me.clone() } else { String::new() };
        let written = KeyFile { run: run.to_string(), writer }.write(&self.file);
        written.map_err(|e| {
            Error::environment(format!("cannot write the file of the key `{}`: {e}", self.asked.key))
        })
    }

    fn must_be_same(&self, saved: &RunRecord) -> Result<()> {
        let run = saved.id();
        let failed = |e| Error::of_file(Exit::Environment, "read", &saved.folder.path().join(FILE), &e);
        let before = asked(&saved.folder).map_err(failed)?;
        let Some(difference) = self.asked.difference(&before) else { return Ok(()) };
        Err(Error::usage(format!("run {run} has the key `{}`, but {difference}", self.asked.key))
            .hint(format!("use another `--key`, or look at that run with `kup status {run}`")))
    }
}

impl KeyedRequest {
    fn new(key: &str, request: &RunRequest, args: &RunArgs, journal: Option<&str>) -> Result<KeyedRequest> {
        let args = args.clone().corrected();
        let value = |(name, given): (String, GivenValue)| {
            let param = request.program.params.iter().find(|param| param.name == name);
            // An invalid value is reported with the plan.
            let value = param.and_then(|param| given.value(&param.ty).ok());
            (name, value.map_or_else(|| format!("{:?}", given.written), |value| value.to_string()))
        };
        let names = |mut nodes: Vec<String>| {
            nodes.sort();
            nodes.join(", ")
        };
        // The same file can have another path on another machine.
        let hosts = args.hosts.as_deref().map(|path| loader::read(path, "hosts file")).transpose()?;
        let hosts = hosts.map(|text| format!("a file with the hash {:.12}", digest(&text)));
        // The digest has the texts of the user's own files, but not the names of the shipped ones.
        let shipped = args
            .file
            .iter()
            .chain(&args.with)
            .filter(|path| !compile::is_file(path) && !args.with.is_empty());
        let shipped: Vec<String> = shipped.map(|path| path.display().to_string()).collect();
        let options = [
            ("--with", shipped.join(", ")),
            ("--without", names(args.without)),
            ("--only", names(args.only)),
            ("--hosts", hosts.unwrap_or_default()),
            ("--sim", args.sim.unwrap_or_default()),
            ("--seed", args.seed.filter(|seed| *seed != 0).map_or(String::new(), |seed| seed.to_string())),
            ("--fault", args.fault.join(", ")),
            ("--answer", args.answer.join(", ")),
            ("--no-cluster", if args.no_cluster { "given".to_string() } else { String::new() }),
            ("--journal", journal.unwrap_or_default().to_string()),
        ];
        let options = options.into_iter().filter(|(_, value)| !value.is_empty());
        Ok(KeyedRequest {
            key: key.to_string(),
            playbook: args.file.map(|file| file.to_string_lossy().into_owned()).unwrap_or_default(),
            text: own_digest(&request.sources),
            params: request.given()?.into_iter().map(value).collect(),
            options: options.map(|(name, value)| (name.to_string(), value)).collect(),
        })
    }

    /// Returns how an earlier request differs from this one, or `None` if it is the same.
    fn difference(&self, before: &KeyedRequest) -> Option<String> {
        let now = one_line(&self.playbook);
        let then = one_line(&before.playbook);
        match (self.text == before.text, now == then) {
            // The same file can have another path on another machine.
            (true, _) if !self.text.is_empty() => {}
            (true, true) => {}
            (false, true) => return Some(format!("its playbook `{now}` has changed since it began")),
            (_, false) => return Some(format!("its playbook is `{then}`, not `{now}`")),
        }
        let changed = |before: &BTreeMap<String, String>, now: &BTreeMap<String, String>| {
            let names: BTreeSet<&String> = before.keys().chain(now.keys()).collect();
            let name = names.into_iter().find(|name| before.get(*name) != now.get(*name))?;
            let shown = |value: Option<&String>| {
                value.map_or("not given".to_string(), |value| {
                    format!("`{}`", one_line(value).chars().take(80).collect::<String>())
                })
            };
            let then = shown(before.get(name));
            let now = shown(now.get(name));
            Some(format!("`{}` was {then} when it began, and is {now} now", one_line(name)))
        };
        changed(&before.params, &self.params).or_else(|| changed(&before.options, &self.options))
    }
}

fn busy(key: &str) -> Error {
    Error::new(Exit::Locked, format!("another kup works on the key `{key}`"))
}

fn path(store: &Store, key: &str) -> PathBuf {
    store.root().join("keys").join(key)
}

fn last(store: &Store, key: &str) -> KeyFile {
    let Ok(text) = fs::read(path(store, key)) else { return KeyFile::default() };
    // After a kill, the rest of a longer value can follow.
    let mut values = serde_json::Deserializer::from_slice(&text).into_iter();
    values.next().and_then(Result::ok).unwrap_or_else(|| {
        // The file is new or damaged. Each run also knows its key, so the key never begins a second one.
        let has_key =
            |run: &String| store.get(run).and_then(|folder| key_of(&folder)).is_some_and(|own| own == key);
        let run =
            store.list().unwrap_or_default().into_iter().rfind(|run| has_key(run) && store.has_begun(run));
        KeyFile { run: run.unwrap_or_default(), ..KeyFile::default() }
    })
}

/// Reads what a run was asked to do.
fn asked(folder: &RunDir) -> std::io::Result<KeyedRequest> {
    folder.read_json(FILE)
}

/// Returns the key of a run, if it has one.
pub(crate) fn key_of(folder: &RunDir) -> Option<String> {
    asked(folder).ok().map(|asked| asked.key)
}

/// Returns the playbook of a run with a key, as it was written.
pub(crate) fn playbook_of(folder: &RunDir) -> Option<String> {
    asked(folder).ok().map(|asked| asked.playbook)
}

/// Returns where the run of a folder is kept.
pub(super) fn place_of(folder: &RunDir) -> Place {
    let Ok(KeyedRequest { key, mut options, .. }) = asked(folder) else { return Place::Here };
    options.remove("--journal").map_or(Place::Here, |namespace| Place::Copy { key, namespace })
}

/// Returns whether a process of this machine keeps a run with a key, even if the run is paused.
pub(crate) fn has_process(folder: &RunDir) -> bool {
    let (Some(root), Ok(asked)) = (store_of(folder), asked(folder)) else { return false };
    let store = Store::new(root);
    // The key has another run if its Secrets were deleted.
    last(&store, &asked.key).run == folder.run() && is_locked(&path(&store, &asked.key))
}

/// Opens the run of a key, or returns `None` if it has not begun. With `--journal`, reads it from Secrets. Many threads can
/// do this at the same time.
pub(crate) fn open(cli: &Cli, key: &str) -> Result<Option<RunRecord>> {
    if let Some(namespace) = &cli.global.journal {
        return in_secrets::open(cli, namespace, key);
    }
    let store = cli.store()?;
    run_of(&store, key).map(|run| RunRecord::load(cli, store.open(Some(&run))?)).transpose()
}

/// Returns the path of the journal of the run on this machine with a key.
pub(crate) fn journal(cli: &Cli, key: &str) -> Option<PathBuf> {
    let store = cli.store().ok()?;
    Some(store.get(&run_of(&store, key)?)?.journal())
}

/// Lets the next process with a key of this machine begin another run. The earlier run stays in the list.
pub(crate) fn release(cli: &Cli, key: &str) -> Result<()> {
    let path = path(&cli.store()?, key);
    let failed = |e: std::io::Error| Error::of_file(Exit::Environment, "write", &path, &e);
    let file = OpenOptions::new().write(true).open(&path).map_err(failed)?;
    match lock_alone(&file) {
        Ok(()) => KeyFile::default().write(&file).map_err(failed),
        Err(TryLockError::WouldBlock) => Err(busy(key)),
        Err(TryLockError::Error(e)) => Err(failed(e)),
    }
}

/// Returns the ID of the run on this machine with a key. Before its journal starts, there is no run.
fn run_of(store: &Store, key: &str) -> Option<String> {
    let run = if key.contains(['/', '.']) { String::new() } else { last(store, key).run };
    store.has_begun(&run).then_some(run)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_keeps_its_run_if_kup_is_killed_while_it_writes_a_shorter_value() {
        let root = tempfile::tempdir().unwrap();
        let store = Store::new(root.path());
        fs::create_dir(root.path().join("keys")).unwrap();
        assert_eq!(last(&store, "dev-1").run, "");
        fs::write(path(&store, "dev-1"), r#"{"run":"r2","writer":""}3 (ABCDEF)"}"#).unwrap();
        assert_eq!(last(&store, "dev-1").run, "r2");
    }

    #[test]
    fn a_difference_is_named() {
        let asked = |playbook: &str, text: &str, target: &str, without: &str| KeyedRequest {
            key: String::new(),
            playbook: playbook.into(),
            text: text.into(),
            params: [("target".to_string(), target.to_string())].into(),
            options: [("--without".to_string(), without.to_string())].into(),
        };
        let now = asked("up.kup", "a1", "v1.34.2", "w1");
        let before =
            |playbook, text, target, without| now.difference(&asked(playbook, text, target, without));
        assert_eq!(before("up.kup", "a1", "v1.34.2", "w1"), None);
        assert_eq!(before("/elsewhere/up.kup", "a1", "v1.34.2", "w1"), None);
        let differs = |text: &str| Some(text.to_string());
        let changed = "its playbook `up.kup` has changed since it began";
        assert_eq!(before("up.kup", "b2", "v1.34.2", "w1"), differs(changed));
        assert_eq!(before("std/x", "", "v1.34.2", "w1"), differs("its playbook is `std/x`, not `up.kup`"));
        let target = "`target` was `v1.34.1` when it began, and is `v1.34.2` now";
        assert_eq!(before("up.kup", "a1", "v1.34.1", "w1"), differs(target));
        let none = KeyedRequest { options: BTreeMap::new(), ..now.clone() };
        let without = "`--without` was not given when it began, and is `w1` now";
        assert_eq!(now.difference(&none), differs(without));
        let one = KeyedRequest { playbook: "std/a".into(), ..KeyedRequest::default() };
        let other = KeyedRequest::default();
        assert_eq!(one.difference(&one), None);
        assert!(one.difference(&other).is_some());
    }
}
