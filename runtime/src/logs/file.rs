//! A log file with a size limit. When it is full, it continues in `NAME.1`, `NAME.2` and so on. The first segment and the last
//! two are kept, so a log never loses its beginning or its end.

use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::{COMMANDS, DEBUG, DIRECTORY};

/// The maximum size of a segment in bytes.
const SEGMENT: u64 = 16 << 20;

/// The free disk space in bytes that logs leave to the journal, without which a run stops.
const RESERVE: u64 = 32 << 20;

/// How many bytes may be written between two checks of the free space.
const UNCHECKED: u64 = 64 << 10;

/// The line that marks lost entries. It is a valid [`super::LogEntry`].
const GAP: &str = "{\"kind\":\"gap\",\"text\":\"entries are missing: the disk was full or not writable\"}\n";

/// A log that appends lines, and drops those that it cannot write.
pub struct LogFile {
    directory: PathBuf,
    name: &'static str,
    segment_size: u64,
    reserve: u64,
    state: Mutex<LogFileState>,
}

#[derive(Default)]
struct LogFileState {
    /// `None` before the first line, and after an error.
    segment: Option<LogSegment>,
    /// How many bytes can still be written without checking the free space.
    allowance: u64,
    /// Whether lines were lost, and the file does not say so yet.
    lacks_gap: bool,
    /// Whether the file ends with [`GAP`].
    ends_with_gap: bool,
    /// Why the first line was lost.
    problem: Option<String>,
}

struct LogSegment {
    file: File,
    number: u32,
    size: u64,
}

impl LogFile {
    /// Returns a log in the directory of a run. The first line creates its file.
    pub fn new(run: &Path, name: &'static str) -> LogFile {
        let directory = run.join(DIRECTORY);
        LogFile { directory, name, segment_size: SEGMENT, reserve: RESERVE, state: Mutex::default() }
    }

    /// Returns why the log is incomplete, if this process has lost a line.
    pub fn problem(&self) -> Option<String> {
        self.state().problem.clone()
    }

    /// Appends text that ends with a line break.
    pub fn append(&self, line: &str) {
        let mut state = self.state();
        let written = self.reserve_space(&mut state, line.len() as u64).and_then(|()| {
            self.mark_gap(&mut state)?;
            self.write(&mut state, line)
        });

        match written {
            Ok(()) => state.ends_with_gap = false,
            Err(error) => {
                state.problem.get_or_insert_with(|| error.to_string());
                state.lacks_gap = !state.ends_with_gap;
                // If this fails too, the next line tries again.
                let _ = self.mark_gap(&mut state);
            }
        }
    }

    fn state(&self) -> MutexGuard<'_, LogFileState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Fails if this many bytes would reduce the free space below the reserve.
    fn reserve_space(&self, state: &mut LogFileState, bytes: u64) -> io::Result<()> {
        if bytes > state.allowance {
            let disk = rustix::fs::statvfs(self.directory.parent().unwrap_or(&self.directory))?;
            // Some FUSE file systems report no size.
            let free =
                if disk.f_blocks == 0 { u64::MAX } else { disk.f_bavail.saturating_mul(disk.f_frsize) };
            if free.saturating_sub(bytes) < self.reserve {
                return Err(io::Error::other(format!(
                    "less than {} MiB of disk space is free",
                    RESERVE >> 20
                )));
            }
            state.allowance = bytes + UNCHECKED;
        }
        state.allowance -= bytes;
        Ok(())
    }

    fn mark_gap(&self, state: &mut LogFileState) -> io::Result<()> {
        if state.lacks_gap {
            self.write(state, GAP)?;
            state.lacks_gap = false;
            state.ends_with_gap = true;
        }
        Ok(())
    }

    fn write(&self, state: &mut LogFileState, line: &str) -> io::Result<()> {
        let mut segment = match state.segment.take() {
            Some(segment) => segment,
            None => self.open(segments(&self.directory, self.name)?.pop().unwrap_or(0))?,
        };

        if segment.size > 0 && segment.size + line.len() as u64 > self.segment_size {
            segment = self.open(segment.number + 1)?;
            if segment.number > 2 {
                fs::remove_file(path(&self.directory, self.name, segment.number - 2))?;
            }
        }

        segment.file.write_all(line.as_bytes())?;
        segment.size += line.len() as u64;
        state.segment = Some(segment);
        Ok(())
    }

    /// Opens a segment at its end. A kill or a failed write can have left an unfinished line there.
    fn open(&self, number: u32) -> io::Result<LogSegment> {
        match DirBuilder::new().mode(0o700).create(&self.directory) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            Ok(()) | Err(_) => {}
        }

        let path = path(&self.directory, self.name, number);
        let mut file = OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(path)?;
        let mut size = file.metadata()?.len();
        let mut last = *b"\n";
        if size > 0 {
            file.read_exact_at(&mut last, size - 1)?;
        }
        if last != *b"\n" {
            file.write_all(b"\n")?;
            size += 1;
        }
        Ok(LogSegment { file, number, size })
    }
}

/// Returns the path of a segment.
pub(super) fn path(directory: &Path, name: &str, number: u32) -> PathBuf {
    if number == 0 { directory.join(name) } else { directory.join(format!("{name}.{number}")) }
}

/// Returns the numbers of the existing segments of a log, in order.
pub(super) fn segments(directory: &Path, name: &str) -> io::Result<Vec<u32>> {
    let mut numbers: Vec<u32> = files_in(directory)?.iter().filter_map(|file| number(file, name)).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Returns the names of all log files in a directory, which may not exist.
pub(crate) fn files_in(directory: &Path) -> io::Result<Vec<String>> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };

    let mut names = Vec::new();
    for entry in entries {
        names.extend(entry?.file_name().into_string().ok().filter(|name| is_log(name)));
    }
    names.sort();
    Ok(names)
}

/// Returns whether a file name is that of a segment.
pub(crate) fn is_log(file: &str) -> bool {
    [COMMANDS, DEBUG].iter().any(|name| number(file, name).is_some())
}

fn number(file: &str, name: &str) -> Option<u32> {
    match file.strip_prefix(name)? {
        "" => Some(0),
        rest => rest.strip_prefix('.')?.parse().ok(),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::logs::{EntryKind, LogReader};

    fn line(number: u32) -> String {
        format!("{{\"kind\":\"command\",\"text\":\"{number:03}\"}}\n")
    }

    /// Returns a log whose segments hold two lines.
    fn small(run: &Path) -> LogFile {
        LogFile { segment_size: 2 * line(0).len() as u64, ..LogFile::new(run, COMMANDS) }
    }

    fn new_entries(reader: &mut LogReader) -> String {
        let entries = reader.read_new().unwrap().into_iter();
        let words = entries.map(|entry| if entry.kind == EntryKind::Gap { "gap".into() } else { entry.text });
        words.collect::<Vec<String>>().join(" ")
    }

    #[test]
    fn a_full_log_keeps_its_beginning_and_its_end_across_processes() {
        let run = tempfile::tempdir().unwrap();
        for number in 1..=11 {
            small(run.path()).append(&line(number));
        }

        assert_eq!(new_entries(&mut LogReader::new(run.path())), "001 002 gap 009 010 011");
        let directory = run.path().join(DIRECTORY);
        assert_eq!(files_in(&directory).unwrap(), ["commands.jsonl", "commands.jsonl.4", "commands.jsonl.5"]);
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!((mode(&directory), mode(&directory.join("commands.jsonl.5"))), (0o700, 0o600));
    }

    #[test]
    fn a_follower_gets_each_entry_once_or_learns_that_it_fell_behind() {
        let run = tempfile::tempdir().unwrap();
        let log = small(run.path());
        let mut reader = LogReader::new(run.path());
        for number in 1..=9 {
            log.append(&line(number));
            assert_eq!(new_entries(&mut reader), format!("{number:03}"));
        }

        for number in 10..=13 {
            log.append(&line(number));
        }
        assert_eq!(new_entries(&mut reader), "gap 011 012 013");
    }

    #[test]
    fn a_line_that_a_kill_has_cut_costs_no_other_line() {
        let run = tempfile::tempdir().unwrap();
        LogFile::new(run.path(), COMMANDS).append(&line(1)[..20]);
        let mut reader = LogReader::new(run.path());
        assert_eq!(new_entries(&mut reader), "");

        LogFile::new(run.path(), COMMANDS).append(&line(2));
        assert_eq!(new_entries(&mut reader), "gap 002");
    }

    #[test]
    fn a_log_leaves_the_last_free_space_to_the_journal() {
        let run = tempfile::tempdir().unwrap();
        let mut log = LogFile { reserve: u64::MAX, ..LogFile::new(run.path(), COMMANDS) };
        log.append(&line(1));
        log.append(&line(2));
        log.reserve = 0;
        log.append(&line(3));

        assert_eq!(new_entries(&mut LogReader::new(run.path())), "gap 003");
        assert_eq!(log.problem().unwrap(), "less than 32 MiB of disk space is free");
    }

    #[test]
    fn a_log_continues_after_a_failed_write() {
        let run = tempfile::tempdir().unwrap();
        let obstacle = run.path().join(DIRECTORY);
        fs::write(&obstacle, "").unwrap();
        let log = LogFile::new(run.path(), COMMANDS);
        log.append(&line(1));
        fs::remove_file(&obstacle).unwrap();
        log.append(&line(2));

        assert_eq!(new_entries(&mut LogReader::new(run.path())), "gap 002");
        assert!(log.problem().is_some());
    }
}
