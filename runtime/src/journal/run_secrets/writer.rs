//! Writes the journal of a run to its Secrets.

use std::io;
use std::sync::{Arc, Mutex, PoisonError, Weak, mpsc};
use std::time::Duration;

use kube::api::PostParams;
use tokio::runtime::Handle;

use super::{HEARTBEAT, Retries, RunSecrets, SecretsError, StoredHead, WaitReport, ask, seconds};
use crate::journal::JournalStorage;

/// The size from which the end of the journal becomes a part. Each write sends the packed end, so a higher value costs
/// more for each write, and a lower one needs more Secrets.
const MAX_END: usize = 128 << 10;
/// The maximum size of a piece of the journal in a part, before it is packed. Some data cannot be packed.
const MAX_PIECE: usize = 512 << 10;

/// How long a run waits for the API before it ends. An upgrade of the only control plane node can stop the API for some
/// minutes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(15 * 60);
/// The longest time that kup needs at its end to release the run for other processes.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);

/// The only process that writes the journal of a run.
pub struct SecretWriter {
    secrets: RunSecrets,
    number: u64,
    /// The records that are not in the API yet.
    pending: Mutex<Vec<u8>>,
    state: tokio::sync::Mutex<WriterState>,
    report: WaitReport,
}

struct WriterState {
    /// The head as this process has last written it, or wants to write it.
    found: StoredHead,
    /// Whether a write has succeeded.
    has_written: bool,
    /// The reason why this process can no longer write.
    lost: Option<SecretsError>,
}

impl SecretWriter {
    pub(super) fn new(secrets: RunSecrets, found: StoredHead, report: WaitReport) -> SecretWriter {
        let number = found.head.writes;
        let state = WriterState { found, has_written: false, lost: None };
        SecretWriter {
            secrets,
            number,
            pending: Mutex::default(),
            state: tokio::sync::Mutex::new(state),
            report,
        }
    }

    /// Returns the number of this process, which is higher than those of all earlier processes of the run.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns the Secrets of the run.
    pub fn secrets(&self) -> &RunSecrets {
        &self.secrets
    }

    /// Adds records for the next write.
    pub fn append(&self, records: &[u8]) {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(records);
    }

    /// Writes all records. Retries for a limited time if the API does not answer. After another process has taken over the
    /// run, this always fails.
    pub async fn write(&self, timeout: Duration) -> Result<(), SecretsError> {
        let mut state = self.state.lock().await;
        let written = self.replace(&mut state, Retries::new(timeout, Some(&self.report))).await;
        if let Err(error) = &written
            && !matches!(error, SecretsError::Unavailable { .. })
        {
            state.lost = Some(error.clone());
        }
        written
    }

    /// Replaces the head.
    async fn replace(&self, state: &mut WriterState, mut retries: Retries<'_>) -> Result<(), SecretsError> {
        if let Some(lost) = &state.lost {
            return Err(lost.clone());
        }
        let secrets = &self.secrets;
        let found = &mut state.found;

        // The head holds only the end of the journal. Move the rest into parts.
        let pending = std::mem::take(&mut *self.pending.lock().unwrap_or_else(PoisonError::into_inner));
        found.end.extend(pending);
        while found.end.len() > MAX_END {
            let piece = found.end.len().min(MAX_PIECE);
            let part = secrets.pack(&found.end[..piece])?;
            let name = secrets.add_part(&part, &mut retries, !state.has_written).await?;
            found.end.drain(..piece);
            found.head.journal.push(name);
        }

        found.head.writes += 1;
        found.head.at = seconds();
        let name = secrets.name_of("");
        loop {
            let secret = secrets.head(&found.head, &found.end, Some(&found.version))?;
            let refusal = match ask(secrets.api.replace(&name, &PostParams::default(), &secret)).await {
                Ok(stored) => {
                    found.version = stored.metadata.resource_version.unwrap_or_default();
                    state.has_written = true;
                    return Ok(());
                }
                Err(refusal) => refusal,
            };

            // The answer may be lost although the request has arrived, so only the head shows what has happened.
            match secrets.read_head().await {
                Ok(Some(now)) if now.version == found.version => {}
                Ok(Some(now)) if now.head.writer != found.head.writer => {
                    return Err(secrets.taken_over(now.head.writer));
                }
                Ok(Some(now)) => {
                    found.version = now.version;
                    if now.head.writes == found.head.writes {
                        state.has_written = true;
                        return Ok(());
                    }
                    // An earlier write has arrived late, or a person has changed a label.
                    continue;
                }
                Ok(None) => return Err(SecretsError::Deleted(secrets.name(""))),
                Err(_) => {}
            }
            retries.wait(&secrets.name(""), refusal, !state.has_written).await?;
        }
    }

    /// Shows other processes that this one is alive, and writes the records that could wait. Ends with the writer.
    pub async fn keep_alive(writer: Weak<SecretWriter>) {
        loop {
            tokio::time::sleep(HEARTBEAT).await;
            let Some(writer) = writer.upgrade() else { return };
            // The next sync reports an error.
            let _ = writer.write(Duration::ZERO).await;
        }
    }

    /// Returns why this process can no longer write, or `None` if it can.
    pub async fn lost(&self) -> Option<SecretsError> {
        self.state.lock().await.lost.clone()
    }

    /// Writes all records, and lets another process take over the run at once. If the API does not answer, others wait for
    /// a while. After that, this process can no longer write.
    pub async fn release(&self) {
        let release = async {
            let mut state = self.state.lock().await;
            state.found.head.writer.clear();
            let written = self.replace(&mut state, Retries::new(RELEASE_TIMEOUT, None)).await;
            let reason = "this kup has released it".to_string();
            state.lost = Some(self.secrets.unavailable("", reason));
            written
        };
        match tokio::time::timeout(RELEASE_TIMEOUT, release).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::debug!("the Secrets of the run were not released: {error}"),
            Err(_) => tracing::debug!("the Secrets of the run were not released in time"),
        }
    }
}

/// Stores a journal in Secrets.
pub struct SecretStorage {
    writer: Arc<SecretWriter>,
    /// The runtime for the requests. It must not be the one that writes the journal, because that one is blocked.
    runtime: Handle,
}

impl SecretStorage {
    /// Creates the storage.
    pub fn new(writer: Arc<SecretWriter>, runtime: Handle) -> SecretStorage {
        SecretStorage { writer, runtime }
    }
}

impl JournalStorage for SecretStorage {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.writer.append(bytes);
        Ok(())
    }

    fn sync(&mut self) -> io::Result<()> {
        let writer = self.writer.clone();
        run_on(&self.runtime, async move { writer.write(WRITE_TIMEOUT).await })?.map_err(io::Error::other)
    }

    fn sync_later(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Runs a task on another runtime, and blocks this thread until it has ended.
pub fn run_on<T: Send + 'static>(
    runtime: &Handle,
    task: impl Future<Output = T> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = mpsc::sync_channel(1);
    runtime.spawn(async move {
        // This cannot fail, because the receiver waits below.
        let _ = sender.send(task.await);
    });
    receiver.recv().map_err(io::Error::other)
}
