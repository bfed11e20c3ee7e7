//! Reserves a key for this process: `kup run --key NAME` begins a run once, and later continues it or reports how it ended.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::sync::{Arc, OnceLock};

use engine::event::Event;
use engine::params::GivenValue;
use engine::scheduler::Input;
use runtime::journal::{Journal, JournalError, RunDir, lock_alone};
use runtime::pod;

use crate::digest::digest;
use crate::files::loader;
use crate::identity::lock_owner;
use crate::options::run::is_extension_file;
use crate::options::sim::OF_RUN;
use crate::options::stored::save_run_options;
use crate::plan::request::RunRequest;
use crate::playbook::compile::own_digest;
use crate::random_code::random_code;
use crate::record::in_secrets::{RunOwnership, SecretStore};
use crate::record::key::{FILE, KeyFile, KeyedRequest, asked, busy, last, path};
use crate::record::run_location::RunLocation;
use crate::record::run_record::RunRecord;
use crate::record::state::final_exit;
use crate::run::checkout::{Checkout, EDITED};
use crate::run::decision::ResumeChanges;
use crate::run::launch::LockClaim;
use crate::run::open_run;
use crate::{Context, Error, Exit, Result, one_line, shell_word};

/// A key that only this process can use.
pub struct RunKey {
    asked: KeyedRequest,
    stays: bool,
    file: File,
    last: KeyFile,
    /// The ID of the run, if it has begun.
    run: OnceLock<String>,
    secrets: Option<SecretStore>,
    /// The name of this process for the Secrets.
    me: String,
    owner: OnceLock<Arc<RunOwnership>>,
}

impl RunKey {
    /// Reserves a key for this process. Fails if another process of this machine uses it. `stays` is true if
    /// this process keeps the run while it is paused.
    pub fn take(cx: &Context, key: &str, request: &RunRequest, stays: bool) -> Result<RunKey> {
        let is_valid = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        let is_label = !key.starts_with('-') && !key.ends_with('-') && (1..=63).contains(&key.len());
        if !is_label || !key.chars().all(is_valid) {
            return Err(Error::usage(format!("`{}` is not a valid key", one_line(key)))
                .hint("use at most 63 lowercase letters, digits and `-`, starting and ending with a letter or digit"));
        }

        // Only the process with the lock on the file of the key may use it.
        let path = path(&cx.store()?, key);
        let failed = |e: std::io::Error| Error::of_file(Exit::Environment, "write", &path, &e);
        let folder = path.parent().unwrap_or(&path);
        DirBuilder::new().recursive(true).mode(0o700).create(folder).map_err(failed)?;
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        let file = options.open(&path).map_err(failed)?;

        let locked = lock_alone(&file);
        // Read only after locking, because another process may have begun the run before.
        let last = last(&cx.store()?, key);
        locked.map_err(|error| match error {
            TryLockError::WouldBlock => {
                busy(key).hint(format!("wait for it, or check it with `kup status {key}`"))
            }
            TryLockError::Error(e) => failed(e),
        })?;

        // With `--journal`, the run is also stored in the Secrets of a namespace.
        let namespace = cx.global.journal.as_deref();
        let is_in_pod = std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
        if namespace.is_some() && is_in_pod && pod::uid().is_none() {
            let message = format!("${} is not set, but kup is running in a pod", pod::UID);
            return Err(Error::environment(message).hint("set it from the pod's `fieldPath: metadata.uid`"));
        }
        let secrets = namespace.map(|namespace| SecretStore::connect(cx, namespace)).transpose()?;

        // `me` names this process to others that want the key.
        let owner = lock_owner();
        let me =
            format!("{}@{}, process {} ({})", owner.user, owner.host, std::process::id(), random_code(6)?);
        let asked = keyed_request(key, request, namespace)?;
        Ok(RunKey { asked, stays, file, last, run: OnceLock::new(), secrets, me, owner: OnceLock::new() })
    }

    /// Returns the run of the key and what the request changes there, or `None` if it has not begun. Fails if another process
    /// works on it, or if the request needs a new run. `plan` is the hash in `--plan`.
    pub fn find(
        &self,
        cx: &Context,
        request: &RunRequest,
        plan: Option<&str>,
    ) -> Result<Option<(RunRecord, ResumeChanges)>> {
        let store = cx.store()?;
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
                let _ = self.owner.set(RunOwnership::new(secrets.clone(), writer));
                copy.restore(&store)?.run().to_string()
            }
        };
        self.remember(&run)?;
        let saved = self.saved(cx)?;
        let changes = self.compare(&saved, request)?;

        let hash = &saved.stored.digest;
        if let Some(wanted) = plan.filter(|wanted| !hash.starts_with(*wanted)) {
            let message = format!("run {run} was started with plan {hash}, not `{wanted}`");
            return Err(Error::new(Exit::Blocked, message).hint("omit `--plan` to continue it"));
        }
        Ok(Some((saved, changes)))
    }

    /// Reads the run, which must have begun.
    pub fn saved(&self, cx: &Context) -> Result<RunRecord> {
        let run = self.run.get().ok_or(JournalError::NoRuns)?;
        RunRecord::load(cx, cx.store()?.open(Some(run))?).map(|saved| self.owned(saved))
    }

    /// Marks a run in Secrets as the one of this process.
    pub(crate) fn owned(&self, mut saved: RunRecord) -> RunRecord {
        saved.place = self.owner.get().map_or(saved.place, |owner| RunLocation::Owned(owner.clone()));
        saved
    }

    /// Returns the options that give the same key to another `kup run`, such as ` --key dev-1 --stay`. They begin with a space.
    pub fn words(&self) -> String {
        let stay = if self.stays { " --stay" } else { "" };
        let journal = self.asked.options.get("--journal");
        let journal =
            journal.map_or(String::new(), |namespace| format!(" --journal {}", shell_word(namespace)));
        format!(" --key {}{stay}{journal}", self.asked.key)
    }

    /// Takes the answers of people that were left in Secrets while no process worked on the run.
    pub fn answers(&self, saved: &RunRecord) -> Result<Vec<Input>> {
        self.owner.get().map_or(Ok(Vec::new()), |owner| owner.answers(&saved.stored.plan))
    }

    /// Returns how this process gets the lock of the cluster.
    pub fn claim(&self) -> LockClaim {
        LockClaim::Key { stays: self.stays }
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
        let files = folder.pack_without_logs()?;
        let begun = async move { all.begin(&run, &files, &header, &me, report).await };
        let owner = RunOwnership::new(secrets.clone(), secrets.wait(begun)?);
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
            Error::environment(format!("cannot write the file for key `{}`: {e}", self.asked.key))
        })
    }

    fn compare(&self, saved: &RunRecord, request: &RunRequest) -> Result<ResumeChanges> {
        let run = saved.id();
        let failed = |e| Error::of_file(Exit::Environment, "read", &saved.folder.path().join(FILE), &e);
        let before = asked(&saved.folder).map_err(failed)?;
        let is_open = final_exit(saved).is_none();
        let checkout = Checkout::of(saved, request);
        let other_file = checkout.as_ref().err().filter(|_| is_open).cloned();
        let Some(mut difference) = self.asked.difference(&before).or(other_file) else {
            if open_run::kept_options(saved, request).is_none() {
                save_run_options(&saved.folder, &request.args);
            }
            // The first command always fits, even if a newer kup reads the playbook differently.
            let has_new_settings = is_open && saved.scheduler().plan().params != saved.plan().params;
            return Ok(if has_new_settings {
                open_run::compare(saved, request).unwrap_or_default()
            } else {
                ResumeChanges { checkout: checkout.unwrap_or_default(), ..ResumeChanges::default() }
            });
        };

        // A command that may have finished the run must also be able to report its end.
        let was_continued =
            saved.recorded.events.iter().any(|(_, event)| matches!(event, Event::RunResumed { .. }));
        let own_cluster = format!("{OF_RUN}{run}");
        let has_same_machines = self.asked.options.iter().all(|(name, value)| {
            matches!(name.as_str(), "--with" | "--without")
                || before.options.get(name) == Some(value)
                || *value == own_cluster
        });
        let has_same_place = saved.is_simulated() == request.args.sim.is_some()
            && self.asked.options.get("--journal") == before.options.get("--journal");
        if (is_open || was_continued) && has_same_machines && has_same_place {
            match open_run::compare(saved, request) {
                Ok(changes) if is_open || changes.is_empty() => return Ok(changes),
                Err(why) if is_open => difference = one_line(&why),
                _ => {}
            }
        }
        let other = if difference.ends_with(EDITED) { "an unchanged copy" } else { "a different `--key`" };
        Err(Error::usage(format!("run {run} has the key `{}`, but {difference}", self.asked.key))
            .hint(format!("use {other}, or check that run with `kup status {run}`")))
    }
}

/// Describes a request, so that a later one with the same key can be compared with it.
fn keyed_request(key: &str, request: &RunRequest, journal: Option<&str>) -> Result<KeyedRequest> {
    let args = request.args.clone();
    let param_as_text = |(name, given): (String, GivenValue)| {
        let param = request.program.params.iter().find(|param| param.name == name);
        // An invalid value is reported with the plan.
        let value = param.and_then(|param| given.value(&param.ty).ok());
        (name, value.map_or_else(|| format!("{:?}", given.written), |value| value.to_string()))
    };
    let sorted = |mut nodes: Vec<String>| {
        nodes.sort();
        nodes.join(", ")
    };

    // The same file can have another path on another machine.
    let hosts = args.hosts.as_deref().map(|path| loader::read(path, "hosts file")).transpose()?;
    let hosts = hosts.map(|text| format!("a file with the hash {:.12}", digest(&text)));

    // The digest has the texts of the user's own files, but not the names of the shipped ones.
    let shipped =
        args.file.iter().chain(&args.with).filter(|path| !is_extension_file(path) && !args.with.is_empty());
    let shipped: Vec<String> = shipped.map(|path| path.display().to_string()).collect();

    let options = [
        ("--with", shipped.join(", ")),
        ("--without", sorted(args.without)),
        ("--only", sorted(args.only)),
        ("--ssh", args.ssh.unwrap_or_default()),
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
        params: request.given()?.into_iter().map(param_as_text).collect(),
        options: options.map(|(name, value)| (name.to_string(), value)).collect(),
    })
}
