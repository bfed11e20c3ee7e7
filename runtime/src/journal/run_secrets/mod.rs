//! A run in Secrets of a cluster. So a kup on another machine can continue it, and a kup that is cut off from the API
//! cannot start anything new.
//!
//! ```text
//! kup-KEY         the head: the process that writes the journal, the names of the parts, and the end of the journal
//! kup-KEY.HASH    a part: the other files of the run, or an earlier piece of the journal; it never changes
//! kup-KEY.answer  the answer of a person, until the kup that works on the run takes it
//! ```
//!
//! Invariant: each write replaces the head, but only if it has not changed since it was read (`resourceVersion`). So if
//! two processes write the journal of a run, the first one fails at its next write, and starts nothing new.

mod writer;

use std::io::{Read, Write};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::api::{Api, DeleteParams, ListParams, PostParams, Preconditions};
use serde::{Deserialize, Serialize};
use thiserror::Error;
use tokio::time::Instant;

use super::format::digest;
use super::{JournalError, RunDir, RunStore};
use crate::hinted_error::HintedError;
use crate::logs;
use crate::port::api_message;

pub use writer::{SecretStorage, SecretWriter, run_on};

/// The label of all Secrets of a run, with its key.
const KEY: &str = "kup.dev/key";
/// The label of the head, with the ID of the run.
const RUN: &str = "kup.dev/run";
const VERSION: u32 = 1;

/// The maximum size of a part. A Secret can have 1 MiB.
const MAX_PART: usize = 768 << 10;
/// How long a request may take.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// How long to retry a request before the run has started.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// The longest time between two writes. They show other processes that this one is alive.
const HEARTBEAT: Duration = Duration::from_secs(15);
/// After this time without a write, the process has ended, or is cut off from the API.
const DEAD_AFTER: Duration = Duration::from_secs(45);
/// The same if only the time of the last write is known. The clocks of machines may differ a little.
const DEAD_AFTER_BY_CLOCK: Duration = Duration::from_secs(120);
/// How long to wait for the end of another process that is alive, for example of a pod that is being deleted.
const BUSY_TIMEOUT: Duration = Duration::from_secs(120);
/// How often to look at the head of another process.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// An error of the Secrets of a run.
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[error("{}", self.hinted())]
pub enum SecretsError {
    /// Another process works on the run.
    Busy {
        /// The key of the run.
        key: String,
        /// The namespace of its Secrets.
        namespace: String,
        /// The other process.
        writer: String,
    },
    /// Another process has taken over the run.
    TakenOver {
        /// The key of the run.
        key: String,
        /// The namespace of its Secrets.
        namespace: String,
        /// The other process.
        writer: String,
    },
    /// The head of the run was deleted.
    Deleted(String),
    /// An earlier answer of a person was not taken yet.
    Unanswered {
        /// The namespace of the answer.
        namespace: String,
        /// The name of its Secret.
        name: String,
    },
    /// The API does not answer, or refuses a request.
    Unavailable {
        /// The namespace and the name of the Secret.
        name: String,
        /// The answer of the API.
        reason: String,
    },
    /// A later version of kup wrote the Secret.
    Version {
        /// The namespace and the name of the Secret.
        name: String,
        /// Its version.
        version: serde_json::Value,
    },
    /// The content of a Secret is invalid.
    Damaged {
        /// The namespace and the name of the Secret.
        name: String,
        /// The kind of damage.
        reason: String,
    },
}

impl SecretsError {
    /// Returns the message with its hints.
    pub fn hinted(&self) -> HintedError {
        match self {
            Self::Busy { key, namespace, writer } => HintedError::new(
                format!("run `{key}` is in use by another kup process: {writer}"),
                &format!("wait for it, or check it with `kup status {key} --journal {namespace}`"),
            ),
            Self::TakenOver { key, namespace, writer } => HintedError::new(
                format!(
                    "another kup process took over run `{key}`: {writer}; this process will not start new steps"
                ),
                &format!("check it with `kup status {key} --journal {namespace}`"),
            ),
            Self::Deleted(name) => HintedError::new(
                format!("the journal Secret `{name}` was deleted during the run"),
                "repeat the command to start a new run, which checks every step again",
            ),
            Self::Unanswered { namespace, name } => HintedError::new(
                format!("an earlier response is still pending in the Secret `{name}`"),
                &format!(
                    "the kup process that owns the run will pick it up; to withdraw it: `kubectl delete secret -n {namespace} {name}`"
                ),
            ),
            Self::Unavailable { name, reason } => HintedError::new(
                format!("cannot use the Secret `{name}` for the journal: {reason}"),
                "fix this, then repeat the command to continue the run",
            ),
            Self::Version { name, version } => HintedError::from(format!(
                "the Secret `{name}` has format version {version}, but this kup reads version {VERSION}; use the kup version that wrote it"
            )),
            Self::Damaged { name, reason } => HintedError::new(
                format!("the Secret `{name}` is corrupt: {reason}"),
                "delete all of the run's Secrets to start a new one",
            ),
        }
    }
}

/// Reports to the user why kup waits.
pub type WaitReport = Arc<dyn Fn(&str) + Send + Sync>;

/// The Secrets of one run.
#[derive(Clone)]
pub struct RunSecrets {
    api: Api<Secret>,
    namespace: String,
    key: String,
}

/// The first value of the head. The second one is the packed end of the journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Head {
    v: u32,
    /// The ID of the run.
    run: String,
    /// The process that writes the journal; empty if there is none.
    writer: String,
    /// The number of writes.
    writes: u64,
    /// The time of the last write by the clock of its process, in seconds since the Unix epoch.
    at: u64,
    /// The parts that contain the run as it began.
    files: Vec<String>,
    /// The parts of the journal before its end.
    journal: Vec<String>,
}

/// A head as it was read.
struct StoredHead {
    version: String,
    head: Head,
    end: Vec<u8>,
}

/// A run as it was read.
pub struct RunCopy {
    run: String,
    is_alive: bool,
    files: Vec<u8>,
    journal: Vec<u8>,
}

impl RunCopy {
    /// Returns whether a process worked on the run when it was read.
    pub fn is_alive(&self) -> bool {
        self.is_alive
    }

    /// Writes the run into a store. If the store has the run already, replaces all but its logs, which exist only there.
    pub fn restore(&self, store: &RunStore) -> Result<RunDir, JournalError> {
        // Without logs, a rename fails. After a kill between the two, the next call finds them here.
        let aside = |folder: &RunDir| store.runs().join(format!(".logs-{}", folder.run()));
        if store.list()?.contains(&self.run) {
            let old = store.open(Some(&self.run))?;
            let _ = std::fs::rename(old.path().join(logs::DIRECTORY), aside(&old));
            store.remove(&old)?;
        }

        let folder = store.unpack(&self.files)?;
        let _ = std::fs::rename(aside(&folder), folder.path().join(logs::DIRECTORY));
        folder.replace_journal(&self.journal)?;
        Ok(folder)
    }
}

/// The reason why a request has failed.
struct RequestError {
    /// The status code, or 0 if there is no answer.
    code: u16,
    reason: String,
}

/// Retries requests for a limited time.
struct Retries<'r> {
    limit: Duration,
    since: Instant,
    /// Reports a long interruption once.
    report: Option<&'r WaitReport>,
}

impl RunSecrets {
    /// Returns the Secrets for a key. The key must be a DNS label.
    pub fn new(client: kube::Client, namespace: &str, key: &str) -> RunSecrets {
        let api = Api::namespaced(client, namespace);
        RunSecrets { api, namespace: namespace.to_string(), key: key.to_string() }
    }

    /// Finds the Secrets of the run with an ID.
    pub async fn of_run(
        client: kube::Client,
        namespace: &str,
        run: &str,
    ) -> Result<Option<RunSecrets>, SecretsError> {
        let secrets = RunSecrets::new(client.clone(), namespace, "");
        let head = ListParams::default().labels(&format!("{RUN}={run}"));
        let found = ask(secrets.api.list(&head)).await;
        let found = found.map_err(|refusal| secrets.unavailable("", refusal.reason))?;
        let key = found.items.into_iter().find_map(|secret| secret.metadata.labels?.remove(KEY));
        Ok(key.map(|key| RunSecrets::new(client, namespace, &key)))
    }

    /// Reads the run, or returns `None` if it has not begun.
    pub async fn read(&self) -> Result<Option<RunCopy>, SecretsError> {
        let Some(found) = self.read_head().await? else { return Ok(None) };
        self.copy(&found).await.map(Some)
    }

    /// Stores a new run, and returns its writer. `files` is the packed run, `journal` is its journal, and `me` is a name
    /// for this process that no other process has.
    pub async fn begin(
        &self,
        run: &str,
        files: &[u8],
        journal: &[u8],
        me: &str,
        report: WaitReport,
    ) -> Result<SecretWriter, SecretsError> {
        let mut retries = Retries::new(START_TIMEOUT, None);
        let mut names = Vec::new();
        for part in self.pack(files)?.chunks(MAX_PART) {
            names.push(self.add_part(part, &mut retries, true).await?);
        }

        // The head comes last, because it names the parts.
        let run = run.to_string();
        let writer = me.to_string();
        let head =
            Head { v: VERSION, run, writer, writes: 1, at: seconds(), files: names, journal: Vec::new() };
        let secret = self.head(&head, journal, None)?;

        let version = loop {
            let refusal = match ask(self.api.create(&PostParams::default(), &secret)).await {
                Ok(stored) => break stored.metadata.resource_version.unwrap_or_default(),
                Err(refusal) => refusal,
            };
            // The answer may be lost although the request has arrived.
            match self.read_head().await {
                Ok(Some(found)) if found.head == head => break found.version,
                Ok(Some(found)) => return Err(self.busy(found.head.writer)),
                Ok(None) | Err(_) => retries.wait(&self.name(""), refusal, true).await?,
            }
        };
        Ok(SecretWriter::new(self.clone(), StoredHead { version, head, end: journal.to_vec() }, report))
    }

    /// Takes over the run, or returns `None` if it has not begun. Fails if another process works on it. `ended` is the name
    /// of a process that has certainly ended, or an empty string.
    pub async fn claim(
        &self,
        me: &str,
        ended: &str,
        report: WaitReport,
    ) -> Result<Option<(SecretWriter, RunCopy)>, SecretsError> {
        let Some(found) = self.free(ended, &report).await? else { return Ok(None) };
        let copy = self.copy(&found).await?;
        // This makes the number of the writer higher than that of the last one, even if that one has written only once.
        let writes = found.head.writes + 1;
        let head = Head { writer: me.to_string(), writes, ..found.head };
        let writer = SecretWriter::new(self.clone(), StoredHead { head, ..found }, report);
        match writer.write(START_TIMEOUT).await {
            Ok(()) => Ok(Some((writer, copy))),
            Err(SecretsError::TakenOver { writer, .. }) => Err(self.busy(writer)),
            Err(error) => Err(error),
        }
    }

    /// Waits until no process works on the run, and returns its head.
    async fn free(&self, ended: &str, report: &WaitReport) -> Result<Option<StoredHead>, SecretsError> {
        let Some(mut found) = self.read_head().await? else { return Ok(None) };
        let begun = Instant::now();
        let mut since = Instant::now();
        let is_free = |found: &StoredHead| found.head.writer.is_empty() || found.head.writer == ended;
        if !is_free(&found) {
            report(&format!("waiting for `{}` to release this run", found.head.writer));
        }
        while !is_free(&found) && since.elapsed() < DEAD_AFTER {
            if begun.elapsed() >= BUSY_TIMEOUT {
                return Err(self.busy(found.head.writer));
            }
            tokio::time::sleep(POLL_INTERVAL).await;
            match self.read_head().await {
                Ok(None) => return Ok(None),
                Ok(Some(now)) if now.version == found.version => {}
                Ok(Some(now)) => (found, since) = (now, Instant::now()),
                // While the API does not answer, the other process cannot write either.
                Err(_) => since = Instant::now(),
            }
        }
        Ok(Some(found))
    }

    /// Leaves an answer for the kup that works on the run. Fails if it has not taken the last one.
    pub async fn leave_answer(&self, answer: &str) -> Result<(), SecretsError> {
        let secret = self.secret("answer", [("answer", answer.as_bytes().to_vec())]);
        let namespace = self.namespace.clone();
        let name = self.name_of("answer");
        match ask(self.api.create(&PostParams::default(), &secret)).await {
            Ok(_) => Ok(()),
            Err(RequestError { code: 409, .. }) => Err(SecretsError::Unanswered { namespace, name }),
            Err(refusal) => Err(self.unavailable("answer", refusal.reason)),
        }
    }

    /// Returns whether no process has taken the last answer.
    pub async fn has_answer(&self) -> Result<bool, SecretsError> {
        Ok(self.get("answer").await?.is_some())
    }

    /// Takes the answer of a person, if there is one. It is deleted first, so that it is carried out at most once.
    pub async fn take_answer(&self) -> Result<Option<String>, SecretsError> {
        let name = self.name_of("answer");
        // If the API does not answer, a later call takes the answer.
        let Ok(Some(secret)) = self.get("answer").await else { return Ok(None) };
        let preconditions = Preconditions { uid: secret.metadata.uid.clone(), ..Preconditions::default() };
        let only_this = DeleteParams { preconditions: Some(preconditions), ..DeleteParams::default() };
        let mut retries = Retries::new(START_TIMEOUT, None);
        loop {
            match ask(self.api.delete(&name, &only_this)).await {
                // If the response was lost, the Secret is already gone.
                Ok(_) | Err(RequestError { code: 404, .. }) => break,
                // This is another answer by now.
                Err(RequestError { code: 409, .. }) => return Ok(None),
                Err(refusal) => retries.wait(&self.name("answer"), refusal, true).await?,
            }
        }
        let answer = secret.data.and_then(|mut data| data.remove("answer"));
        Ok(answer.and_then(|answer| String::from_utf8(answer.0).ok()))
    }

    /// Reads a Secret of the run, if it exists.
    async fn get(&self, name: &str) -> Result<Option<Secret>, SecretsError> {
        let found = ask(self.api.get_opt(&self.name_of(name))).await;
        found.map_err(|refusal| self.unavailable(name, refusal.reason))
    }

    async fn read_head(&self) -> Result<Option<StoredHead>, SecretsError> {
        let Some(secret) = self.get("").await? else { return Ok(None) };
        let value =
            |name: &str| secret.data.as_ref().and_then(|data| data.get(name)).map(|value| &value.0[..]);
        let head = value("head").ok_or_else(|| self.damaged("", "it has no `head` key"))?;
        let unreadable = |e: serde_json::Error| self.damaged("", &e.to_string());
        let head: serde_json::Value = serde_json::from_slice(head).map_err(unreadable)?;
        if head["v"] != VERSION {
            return Err(SecretsError::Version { name: self.name(""), version: head["v"].clone() });
        }
        let head: Head = serde_json::from_value(head).map_err(unreadable)?;
        let end = self.unpack("", value("end").unwrap_or_default())?;
        Ok(Some(StoredHead { version: secret.metadata.resource_version.unwrap_or_default(), head, end }))
    }

    /// Reads all parts of a run.
    async fn copy(&self, found: &StoredHead) -> Result<RunCopy, SecretsError> {
        let mut files = Vec::new();
        let mut journal = Vec::new();
        for name in &found.head.files {
            files.extend(self.part(name).await?);
        }
        let files = self.unpack("", &files)?;
        for name in &found.head.journal {
            journal.extend(self.unpack(name, &self.part(name).await?)?);
        }
        journal.extend(&found.end);
        let age = Duration::from_secs(seconds().saturating_sub(found.head.at));
        let is_alive = !found.head.writer.is_empty() && age < DEAD_AFTER_BY_CLOCK;
        Ok(RunCopy { run: found.head.run.clone(), is_alive, files, journal })
    }

    async fn part(&self, name: &str) -> Result<Vec<u8>, SecretsError> {
        let found = ask(self.api.get(&self.name_of(name))).await;
        let secret = found.map_err(|refusal| self.unavailable(name, refusal.reason))?;
        let part = secret.data.and_then(|mut data| data.remove("part"));
        let part = part.map(|part| part.0).filter(|part| part_name(part) == name);
        part.ok_or_else(|| self.damaged(name, "its content does not match the hash in its name"))
    }

    /// Stores a part, and returns its name. The name is a hash, so a part that exists already has the same content.
    async fn add_part(
        &self,
        part: &[u8],
        retries: &mut Retries<'_>,
        is_first: bool,
    ) -> Result<String, SecretsError> {
        let name = part_name(part);
        let secret = Secret { immutable: Some(true), ..self.secret(&name, [("part", part.to_vec())]) };
        loop {
            match ask(self.api.create(&PostParams::default(), &secret)).await {
                Ok(_) | Err(RequestError { code: 409, .. }) => return Ok(name),
                Err(refusal) => retries.wait(&self.name(&name), refusal, is_first).await?,
            }
        }
    }

    /// Returns the Secret with a head. Without a version, it must not exist yet.
    fn head(&self, head: &Head, end: &[u8], version: Option<&str>) -> Result<Secret, SecretsError> {
        let text = serde_json::to_vec(head).map_err(|e| self.damaged("", &e.to_string()))?;
        let mut secret = self.secret("", [("head", text), ("end", self.pack(end)?)]);
        secret.metadata.labels.get_or_insert_default().insert(RUN.to_string(), head.run.clone());
        secret.metadata.resource_version = version.map(str::to_string);
        Ok(secret)
    }

    fn secret<const N: usize>(&self, name: &str, data: [(&str, Vec<u8>); N]) -> Secret {
        Secret {
            metadata: ObjectMeta {
                name: Some(self.name_of(name)),
                labels: Some([(KEY.to_string(), self.key.clone())].into()),
                ..ObjectMeta::default()
            },
            type_: Some("kup.dev/run".to_string()),
            data: Some(data.into_iter().map(|(name, value)| (name.to_string(), ByteString(value))).collect()),
            ..Secret::default()
        }
    }

    /// Returns the name of the head, or of another Secret of the run.
    fn name_of(&self, name: &str) -> String {
        match name {
            "" => format!("kup-{}", self.key),
            name => format!("kup-{}.{name}", self.key),
        }
    }

    /// Returns the same name with its namespace, for messages.
    fn name(&self, name: &str) -> String {
        format!("{}/{}", self.namespace, self.name_of(name))
    }

    fn busy(&self, writer: String) -> SecretsError {
        SecretsError::Busy { key: self.key.clone(), namespace: self.namespace.clone(), writer: named(writer) }
    }

    fn taken_over(&self, writer: String) -> SecretsError {
        SecretsError::TakenOver {
            key: self.key.clone(),
            namespace: self.namespace.clone(),
            writer: named(writer),
        }
    }

    fn unavailable(&self, name: &str, reason: String) -> SecretsError {
        SecretsError::Unavailable { name: self.name(name), reason }
    }

    fn damaged(&self, name: &str, reason: &str) -> SecretsError {
        SecretsError::Damaged { name: self.name(name), reason: reason.to_string() }
    }

    fn pack(&self, bytes: &[u8]) -> Result<Vec<u8>, SecretsError> {
        let mut packed = GzEncoder::new(Vec::new(), Compression::default());
        let written = packed.write_all(bytes).and_then(|()| packed.finish());
        written.map_err(|e| self.damaged("", &e.to_string()))
    }

    fn unpack(&self, name: &str, packed: &[u8]) -> Result<Vec<u8>, SecretsError> {
        let mut bytes = Vec::new();
        let read = GzDecoder::new(packed).read_to_end(&mut bytes);
        read.map(|_| bytes).map_err(|e| self.damaged(name, &e.to_string()))
    }
}

/// Returns the name of another process for a message.
fn named(writer: String) -> String {
    if writer.is_empty() { "it has since exited".to_string() } else { writer }
}

/// Returns the time since the Unix epoch.
fn seconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Returns the name of a part: the start of its hash.
fn part_name(part: &[u8]) -> String {
    digest("", part)[..20].to_string()
}

/// Waits for the answer to a request, but not forever.
async fn ask<T>(request: impl Future<Output = Result<T, kube::Error>>) -> Result<T, RequestError> {
    let (code, reason) = match tokio::time::timeout(REQUEST_TIMEOUT, request).await {
        Ok(Ok(answer)) => return Ok(answer),
        Ok(Err(kube::Error::Api(status))) if status.code == 403 => {
            (403, format!("{}; grant this permission", api_message(&status)))
        }
        Ok(Err(kube::Error::Api(status))) => {
            (status.code, format!("{} {}", status.code, api_message(&status)))
        }
        Ok(Err(error)) => (0, error.to_string()),
        Err(_) => (0, format!("no response within {} s", REQUEST_TIMEOUT.as_secs())),
    };
    Err(RequestError { code, reason })
}

impl<'r> Retries<'r> {
    fn new(limit: Duration, report: Option<&'r WaitReport>) -> Retries<'r> {
        Retries { limit, since: Instant::now(), report }
    }

    /// Waits before the next attempt. Fails if another attempt cannot help, or if the time is over. `is_first` is true
    /// before the first write has succeeded: a missing right is then permanent. Later, it may be missing for a moment,
    /// because an apiserver that restarts does not know the roles at once.
    async fn wait(&mut self, name: &str, refusal: RequestError, is_first: bool) -> Result<(), SecretsError> {
        let is_final =
            matches!(refusal.code, 400 | 404 | 405 | 413 | 415 | 422) || (refusal.code == 403 && is_first);
        if is_final || self.since.elapsed() >= self.limit {
            return Err(SecretsError::Unavailable { name: name.to_string(), reason: refusal.reason });
        }
        if self.since.elapsed() >= REQUEST_TIMEOUT
            && let Some(report) = self.report.take()
        {
            report(&format!(
                "no new steps will start until the journal can be written to the Secret `{name}`: {}",
                refusal.reason
            ));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(())
    }
}
