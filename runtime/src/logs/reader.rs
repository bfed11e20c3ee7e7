//! Reads the command log, also while a run writes it.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};

use super::entry::LogEntry;
use super::{COMMANDS, DIRECTORY, file};

/// A position in the command log of a run.
pub struct LogReader {
    directory: PathBuf,
    segment: u32,
    offset: u64,
}

impl LogReader {
    /// Returns a reader at the beginning of the log in this run directory.
    pub fn new(run: &Path) -> LogReader {
        LogReader { directory: run.join(DIRECTORY), segment: 0, offset: 0 }
    }

    /// Returns the entries since the last call.
    pub fn read_new(&mut self) -> io::Result<Vec<LogEntry>> {
        let mut entries = Vec::new();
        let mut has_read_all = false;
        for number in file::segments(&self.directory, COMMANDS)? {
            if number < self.segment {
                continue;
            }
            if number > self.segment {
                if number > self.segment + 1 || !has_read_all {
                    entries.push(LogEntry::gap("entries are missing: the log exceeded its size limit"));
                }
                (self.segment, self.offset) = (number, 0);
            }

            has_read_all = match self.read_segment(&mut entries) {
                Ok(()) => true,
                // The run has just removed this segment.
                Err(error) if error.kind() == io::ErrorKind::NotFound => false,
                Err(error) => return Err(error),
            };
        }
        Ok(entries)
    }

    /// Reads the remaining complete lines of the current segment.
    fn read_segment(&mut self, entries: &mut Vec<LogEntry>) -> io::Result<()> {
        let mut file = File::open(file::path(&self.directory, COMMANDS, self.segment))?;
        let mut bytes = Vec::new();
        file.seek(SeekFrom::Start(self.offset))?;
        file.read_to_end(&mut bytes)?;

        for line in bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n")) {
            let entry = serde_json::from_slice(line).map(LogEntry::masked);
            entries.push(
                entry.unwrap_or_else(|_| LogEntry::gap("an entry is missing: it was only partly written")),
            );
            self.offset += line.len() as u64;
        }
        Ok(())
    }
}
