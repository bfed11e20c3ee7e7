//! Writes a journal: one write and one sync for all events of a round.

use std::fs::File;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use engine::event::Event;
use engine::keys::PlanKeys;

use super::JournalError;
use super::format::{EVENT_VERSION, JournalRecord, digest, seal};
use super::read::JournalRecords;

/// The destination of a journal: a file, or a replacement that simulates disk errors in tests.
pub trait JournalStorage: Send {
    /// Appends bytes.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
    /// Syncs everything that was written, so that it survives a power failure.
    fn sync(&mut self) -> io::Result<()>;
    /// Does the same for records that only inform. A storage with expensive syncs can delay it, and may lose them.
    fn sync_later(&mut self) -> io::Result<()> {
        self.sync()
    }
}

impl JournalStorage for File {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.write_all(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }

    /// The file has the records even if kup is killed. Only a power failure loses them before the next sync.
    fn sync_later(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The buffer size for writing, in bytes. It limits the use of memory: a round of 100,000 steps has 50 MB.
const BUFFER_SIZE: usize = 1 << 20;

/// How far the clock may differ from the times of the records before a record corrects it, in milliseconds.
const MAX_DRIFT: u64 = 1000;

/// A file and the storage that it is a copy of. The file is not synced, because it can be restored.
struct CopiedStorage {
    file: Box<dyn JournalStorage>,
    original: Box<dyn JournalStorage>,
}

impl JournalStorage for CopiedStorage {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.append(bytes).and_then(|()| self.original.append(bytes))
    }

    fn sync(&mut self) -> io::Result<()> {
        self.original.sync()
    }

    fn sync_later(&mut self) -> io::Result<()> {
        self.original.sync_later()
    }
}

/// Returns whether an event only informs. If it is lost, a resumed run does nothing else.
fn only_informs(event: &Event) -> bool {
    matches!(
        event,
        Event::StepWaiting { .. }
            | Event::StepSlow { .. }
            | Event::HookWaiting { .. }
            | Event::CommandSent(_)
    )
}

/// An open journal. A lock on the file ensures that there is only one writer.
pub struct Journal {
    /// The destination; `None` if the records are discarded.
    storage: Option<Box<dyn JournalStorage>>,
    path: PathBuf,
    keys: PlanKeys,
    /// The number of records.
    pub(super) seq: u64,
    at: u64,
    chain: String,
    /// The clock time from which `at` counts; `None` if the journal has no clock times.
    clock: Option<Arc<AtomicU64>>,
    /// Returns the clock time for a record that is written now with this `at`.
    time_source: Option<Box<dyn Fn(u64) -> u64 + Send>>,
    sync: bool,
    open: bool,
    /// The buffer for lines. It is reused, because each round needs about the same amount of memory.
    lines: Vec<u8>,
}

impl Journal {
    /// Continues a journal after the records in `recorded`. Without `sync`, a power failure may lose events,
    /// so this is only for simulated runs.
    pub fn new(
        storage: Box<dyn JournalStorage>,
        path: PathBuf,
        keys: PlanKeys,
        recorded: &JournalRecords,
        sync: bool,
    ) -> Journal {
        Journal {
            storage: Some(storage),
            path,
            seq: recorded.events.len() as u64,
            at: recorded.events.last().map_or(0, |(at, _)| *at),
            chain: recorded.chain.clone(),
            clock: recorded.clock().map(|clock| Arc::new(AtomicU64::new(clock))),
            sync,
            ..Journal::forgotten(keys)
        }
    }

    /// Creates a journal that discards its records, for runs that are not kept.
    pub fn forgotten(keys: PlanKeys) -> Journal {
        Journal {
            storage: None,
            path: PathBuf::new(),
            keys,
            seq: 0,
            at: 0,
            chain: String::new(),
            clock: None,
            time_source: None,
            sync: false,
            open: true,
            lines: Vec::new(),
        }
    }

    /// Writes all further records to another storage too, and always syncs them there. From now on, the file is only a copy.
    pub fn keep_in(&mut self, original: Box<dyn JournalStorage>) {
        let storage: Box<dyn JournalStorage> = match self.storage.take() {
            Some(file) => Box::new(CopiedStorage { file, original }),
            None => original,
        };
        self.storage = Some(storage);
        self.sync = true;
    }

    /// Sets the function that returns the clock time for a record that is written now with this `at`.
    pub fn set_time_source(&mut self, source: impl Fn(u64) -> u64 + Send + 'static) {
        self.time_source = Some(Box::new(source));
    }

    /// Returns a function that converts the `at` of the newest records to their clock time, also while a driver has the journal.
    pub fn times(&self) -> impl Fn(u64) -> Option<u64> + Send + Sync + use<> {
        let clock = self.clock.clone();
        move |at| Some(clock.as_ref()?.load(Ordering::Relaxed).saturating_add(at))
    }

    /// Corrects the clock if it differs from the time source. Returns its new value.
    fn correct_clock(&self, at: u64) -> Option<u64> {
        let clock = self.clock.as_ref()?;
        let right = self.time_source.as_ref()?(at).saturating_sub(at);
        let is_wrong = clock.load(Ordering::Relaxed).abs_diff(right) >= MAX_DRIFT;
        is_wrong.then_some(right).inspect(|right| clock.store(*right, Ordering::Relaxed))
    }

    /// Returns the time of the last record, in milliseconds since the start of the run.
    pub fn last_at(&self) -> u64 {
        self.at
    }

    /// Appends events. After success they are on disk. After an error, this process must not start any other effect.
    pub fn append(&mut self, events: &[(u64, Event)]) -> Result<(), JournalError> {
        if !self.open {
            return Err(JournalError::Closed);
        }
        let Some((last, _)) = events.last() else { return Ok(()) };
        let mut clock = self.correct_clock(*last);
        let Some(storage) = &mut self.storage else {
            self.seq += events.len() as u64;
            self.at = *last;
            return Ok(());
        };

        // This becomes true again only if everything succeeds. After a failed fsync, a later one may succeed
        // although the data is lost.
        self.open = false;
        self.lines.clear();
        for (at, event) in events {
            self.seq += 1;
            self.at = *at;
            let record =
                JournalRecord { seq: self.seq, at: *at, clock: clock.take(), event, v: EVENT_VERSION };
            let begin = self.lines.len();
            let written = self.keys.in_journal(|| serde_json::to_writer(&mut self.lines, &record));
            written.map_err(JournalError::content)?;
            self.chain = digest(&self.chain, &self.lines[begin..]);
            seal(&mut self.lines, "chain", &self.chain);
            if self.lines.len() > BUFFER_SIZE {
                storage.append(&self.lines).map_err(JournalError::write(&self.path))?;
                self.lines.clear();
            }
        }
        storage.append(&self.lines).map_err(JournalError::write(&self.path))?;

        if self.sync {
            let can_wait = events.iter().all(|(_, event)| only_informs(event));
            let synced = if can_wait { storage.sync_later() } else { storage.sync() };
            synced.map_err(JournalError::write(&self.path))?;
        }
        self.open = true;
        Ok(())
    }
}
