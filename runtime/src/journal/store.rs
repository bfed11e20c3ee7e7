//! The directories of runs.

use std::fs::{self, DirBuilder, File, OpenOptions, TryLockError};
use std::io::{self, BufRead, BufReader, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use engine::keys::PlanKeys;
use engine::plan::Plan;
use jiff::Timestamp;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::JournalError;
use super::format::JournalHeader;
use super::read::JournalRecords;
use super::stored_plan::StoredPlan;
use super::write::Journal;
use crate::failed_read::OrLog;
use crate::{credentials, git_ignore};

const JOURNAL: &str = "journal.jsonl";
const PLAN: &str = "plan.json";

/// A plan that is this many seconds younger than its run is a copy, so its time does not order the run.
const COPY_AGE: i64 = 5;

/// All runs of this user on this host.
#[derive(Clone, Debug)]
pub struct RunStore {
    root: PathBuf,
}

/// The directory of one run.
#[derive(Clone, Debug)]
pub struct RunDir {
    run: String,
    path: PathBuf,
}

/// Returns the id of a run, for example `20261121-120305-4f2a`. `wall` is the start time since the Unix epoch.
pub fn run_id(wall: Duration, seed: u64) -> String {
    let seconds = i64::try_from(wall.as_secs()).unwrap_or(i64::MAX);
    let time = Timestamp::from_second(seconds).unwrap_or(Timestamp::UNIX_EPOCH);
    format!("{}-{:04x}", time.strftime("%Y%m%d-%H%M%S"), (seed ^ (seed >> 16) ^ (seed >> 32)) & 0xffff)
}

/// Returns the second in which a run began, which is part of its id.
pub fn start_of(run: &str) -> Option<Timestamp> {
    Timestamp::strptime("%Y%m%d-%H%M%S%z", format!("{}+0000", second(run))).ok()
}

impl RunStore {
    /// Creates a store with the given root directory. The directory itself is created together with the first run.
    pub fn new(root: impl Into<PathBuf>) -> RunStore {
        RunStore { root: root.into() }
    }

    /// Returns the root directory of the store.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the directory that contains the runs.
    pub(super) fn runs(&self) -> PathBuf {
        self.root.join("runs")
    }

    /// Returns the directory of a run, which may not exist.
    fn folder(&self, run: &str) -> RunDir {
        RunDir { run: run.to_string(), path: self.runs().join(run) }
    }

    /// Creates the directory of a new run. It survives a power failure once the journal has been started.
    pub fn create(&self, run: &str) -> Result<RunDir, JournalError> {
        let folder = self.folder(run);
        let made = DirBuilder::new().recursive(true).mode(0o700).create(self.runs());
        let made = made.and_then(|()| DirBuilder::new().mode(0o700).create(&folder.path));
        made.map_err(JournalError::not_started(&folder.path))?;
        self.hide_from_git().or_log();
        Ok(folder)
    }

    /// Makes Git ignore the store's directories, because `--state-dir` can be in a work tree.
    fn hide_from_git(&self) -> io::Result<()> {
        let path = self.root.join(git_ignore::FILE);
        let existing = path.try_exists()?.then(|| fs::read_to_string(&path)).transpose()?;
        let patterns = ["/runs/", "/locks/", "/keys/", "/copies/", "/contexts/", "/fleets/"];
        git_ignore::with_patterns(existing.as_deref(), &patterns).map_or(Ok(()), |text| fs::write(path, text))
    }

    /// Returns the run with exactly this id. This does not read the list of all runs.
    pub fn get(&self, run: &str) -> Option<RunDir> {
        let is_id = !run.is_empty() && !run.starts_with('.') && !run.contains('/');
        Some(self.folder(run)).filter(|folder| is_id && folder.path.is_dir())
    }

    /// Returns the newest run whose journal has no header, if no later run has started. A process that is about to
    /// write the header has locked the journal, so its run does not count.
    pub fn last_without_header(&self) -> Result<Option<RunDir>, JournalError> {
        let newest = self.list()?.into_iter().rev().take_while(|run| !self.has_begun(run));
        let is_left =
            |dir: &RunDir| File::open(dir.journal()).is_ok_and(|file| file.try_lock_shared().is_ok());
        Ok(newest.filter_map(|run| self.get(&run)).find(is_left))
    }

    /// Finds a run by its id or a prefix of it. Without an id, returns the latest run that has started.
    pub fn open(&self, run: Option<&str>) -> Result<RunDir, JournalError> {
        let Some(prefix) = run else {
            let last = self.begun()?.pop().ok_or(JournalError::NoRuns)?;
            return self.must_have_order(&last).map(|()| self.folder(&last));
        };
        if let Some(folder) = self.get(prefix) {
            return Ok(folder);
        }
        let runs: Vec<String> = self.list()?.into_iter().filter(|run| run.starts_with(prefix)).collect();
        match runs.as_slice() {
            [] => Err(JournalError::NoRun(prefix.to_string())),
            [only] => Ok(self.folder(only)),
            _ => Err(JournalError::Ambiguous { prefix: prefix.to_string(), runs }),
        }
    }

    /// Returns the ids of all runs, oldest first. The only definition of their order: first the second in the id, and within
    /// a second the time of the plan. [`RunStore::must_have_order`] reports runs that this cannot order.
    pub fn list(&self) -> Result<Vec<String>, JournalError> {
        let runs = self.runs();
        let entries = match fs::read_dir(&runs) {
            Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries.map_err(JournalError::read(&runs))?,
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry.map_err(JournalError::read(&runs))?;
            if entry.path().is_dir() {
                names.extend(entry.file_name().into_string().ok().filter(|n| !n.starts_with('.')));
            }
        }
        names.sort();
        let seconds = names.chunk_by_mut(|one, next| second(one) == second(next));
        for runs in seconds.filter(|runs| runs.len() > 1) {
            runs.sort_by_cached_key(|run| self.saved_at(run));
        }
        Ok(names)
    }

    /// Fails if another run began in the same second, and nothing shows which of them was first.
    pub fn must_have_order(&self, run: &str) -> Result<(), JournalError> {
        let saved = self.saved_at(run);
        let mut runs = self.list()?;
        runs.retain(|other| {
            second(other) == second(run)
                && self.has_begun(other)
                && self.saved_at(other).zip(saved).is_none_or(|(other, this)| other == this)
        });
        if runs.len() > 1 { Err(JournalError::NoOrder { runs }) } else { Ok(()) }
    }

    /// Returns when the plan of a run was saved, which is just before the run begins. Returns `None` if the file is a copy.
    fn saved_at(&self, run: &str) -> Option<Timestamp> {
        let plan = fs::metadata(self.runs().join(run).join(PLAN)).ok()?;
        let saved = Timestamp::try_from(plan.modified().ok()?).ok()?;
        (0..COPY_AGE).contains(&saved.duration_since(start_of(run)?).as_secs()).then_some(saved)
    }

    /// Returns the ids of the runs that have started, oldest first.
    pub fn begun(&self) -> Result<Vec<String>, JournalError> {
        let mut names = self.list()?;
        names.retain(|run| self.has_begun(run));
        Ok(names)
    }

    /// Returns whether there is a run with this id that has started.
    pub fn has_begun(&self, run: &str) -> bool {
        !run.is_empty() && has_begun(&self.folder(run).journal())
    }
}

impl RunDir {
    /// Returns the id of the run.
    pub fn run(&self) -> &str {
        &self.run
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the path of the journal.
    pub fn journal(&self) -> PathBuf {
        self.path.join(JOURNAL)
    }

    /// Returns a text that changes whenever the plan or the journal does.
    pub fn revision(&self) -> io::Result<String> {
        let [plan, journal] = [PLAN, JOURNAL].map(|file| fs::metadata(self.path.join(file)));
        let (plan, journal) = (plan?, journal?);
        Ok(format!("{} {:?} {} {:?}", plan.len(), plan.modified()?, journal.len(), journal.modified()?))
    }

    /// Reads only the first line of the journal.
    pub fn header(&self) -> Result<JournalHeader, JournalError> {
        let path = self.journal();
        let file = File::open(&path).map_err(JournalError::read(&path))?;
        let mut line = String::new();
        BufReader::new(file).read_line(&mut line).map_err(JournalError::read(&path))?;
        JournalHeader::read(line.trim_end())
    }

    /// Reads another file of the run.
    pub fn read_json<T: DeserializeOwned>(&self, file: &str) -> io::Result<T> {
        let mut json = serde_json::from_slice(&fs::read(self.path.join(file))?)?;
        crate::migration::convert_options(file, &mut json, || Some(self.load().ok()?.plan));
        Ok(serde_json::from_value(json)?)
    }

    /// Writes another file of the run, without a sync.
    pub fn write_json(&self, file: &str, content: &impl Serialize) -> io::Result<()> {
        fs::write(self.path.join(file), serde_json::to_vec(content)?)
    }

    /// Saves the plan. This must happen before [`RunDir::begin`], which syncs the directory.
    pub fn save(&self, stored: &StoredPlan) -> Result<(), JournalError> {
        let path = self.path.join(PLAN);
        let part = self.path.join(format!("{PLAN}.part"));
        let text = stored.to_json()?;
        let written = write_private(&part, text.as_bytes()).map(drop).and_then(|()| fs::rename(&part, &path));
        written.map_err(JournalError::not_started(&path))
    }

    /// Loads the saved plan.
    pub fn load(&self) -> Result<StoredPlan, JournalError> {
        let path = self.path.join(PLAN);
        let text = fs::read_to_string(&path).map_err(JournalError::read(&path))?;
        StoredPlan::from_json(&text)
            .inspect(|stored| credentials::learn_plan(&stored.plan))
            .map_err(|e| JournalError::Content(format!("cannot read `{}`: {e}", path.display())))
    }

    /// Starts the journal of a new run. With `sync`, all other files of the run are synced before the header
    /// is written. The header is on disk together with the first record at the latest.
    pub fn begin(&self, header: &JournalHeader, plan: &Plan, sync: bool) -> Result<Journal, JournalError> {
        let path = self.journal();
        let keys = PlanKeys::new(plan);
        let line = header.write()?;
        let recorded = JournalRecords::read(line.as_bytes(), plan, &header.plan)?;
        let begun = OpenOptions::new().append(true).create_new(true).mode(0o600).open(&path);
        let mut file = begun.map_err(JournalError::not_started(&path))?;
        self.lock(&file)?;
        let synced = if sync { self.sync() } else { Ok(()) };
        let written = synced.and_then(|()| file.write_all(line.as_bytes()));
        // Without its header, the journal would look damaged.
        written.inspect_err(|_| drop(fs::remove_file(&path))).map_err(JournalError::not_started(&path))?;
        Ok(Journal::new(Box::new(file), path, keys, &recorded, sync))
    }

    /// Syncs the directory of the run, its parent and all files in it. The syncs run in parallel, because
    /// each of them waits for the disk.
    fn sync(&self) -> io::Result<()> {
        let mut paths = vec![self.path.clone(), self.path.join("..")];
        for entry in fs::read_dir(&self.path)? {
            paths.push(entry?.path());
        }
        thread::scope(|scope| {
            let syncs: Vec<_> = paths.iter().map(|path| scope.spawn(move || sync(path))).collect();
            syncs.into_iter().try_for_each(|sync| sync.join().map_err(|_| io::ErrorKind::Other)?)
        })
    }

    /// Reads the journal. Another process may be writing it at the same time.
    pub fn read(&self, stored: &StoredPlan) -> Result<JournalRecords, JournalError> {
        let path = self.journal();
        tracing::debug!("reading the journal of run {}", self.run);
        let bytes = fs::read(&path).map_err(JournalError::read(&path))?;
        let records = JournalRecords::read(&bytes, &stored.plan, &stored.digest)?;
        records.events.iter().for_each(|(_, event)| credentials::learn_event(event));
        Ok(records)
    }

    /// Opens the journal to continue it. An incomplete record at the end is cut off.
    pub fn resume(&self, stored: &StoredPlan, sync: bool) -> Result<(Journal, JournalRecords), JournalError> {
        let path = self.journal();
        let opened = OpenOptions::new().read(true).append(true).open(&path);
        let file = opened.map_err(JournalError::read(&path))?;
        self.lock(&file)?;
        // Read only after locking, because another process may have appended records before.
        let recorded = self.read(stored)?;
        if recorded.incomplete.is_some() {
            let cut = file.set_len(recorded.end).and_then(|()| file.sync_all());
            cut.map_err(JournalError::write(&path))?;
        }
        let journal = Journal::new(Box::new(file), path, PlanKeys::new(&stored.plan), &recorded, sync);
        Ok((journal, recorded))
    }

    /// Replaces the journal by the content of another copy.
    pub(super) fn replace_journal(&self, content: &[u8]) -> Result<(), JournalError> {
        let path = self.journal();
        write_private(&path, content).map(drop).map_err(JournalError::write(&path))
    }

    fn lock(&self, file: &File) -> Result<(), JournalError> {
        lock_alone(file).map_err(|error| match error {
            TryLockError::WouldBlock => JournalError::Busy(self.run.clone()),
            TryLockError::Error(source) => JournalError::Write { path: self.journal(), source },
        })
    }
}

/// Returns the second in which a run began, for example `20261121-120305`.
fn second(run: &str) -> &str {
    run.get(..15).unwrap_or(run)
}

/// Returns whether a run may have done anything. This requires at least a complete first line in its journal.
/// A journal that cannot be read counts as started.
fn has_begun(journal: &Path) -> bool {
    let mut line = Vec::new();
    let read = File::open(journal).and_then(|file| BufReader::new(file).read_until(b'\n', &mut line));
    match read {
        Ok(_) => line.ends_with(b"\n"),
        Err(e) => e.kind() != io::ErrorKind::NotFound,
    }
}

/// Locks a file exclusively. A process that only tests the lock holds it for a moment. So does a forked child
/// of a process that has released the lock, until the child calls exec (flock(2)). Therefore this retries for
/// a second before it reports that the file is locked.
pub fn lock_alone(file: &File) -> Result<(), TryLockError> {
    for _ in 0..100 {
        match file.try_lock() {
            Err(TryLockError::WouldBlock) => thread::sleep(Duration::from_millis(10)),
            result => return result,
        }
    }
    file.try_lock()
}

/// Writes a file without a sync, and returns it. If it is new, only its owner can access it.
pub(super) fn write_private(path: &Path, content: &[u8]) -> io::Result<File> {
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(content).map(|()| file)
}

/// Syncs a file or a directory to disk, so that it survives a power failure.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}
