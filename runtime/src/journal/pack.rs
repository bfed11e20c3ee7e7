//! Packs a run into one file that another host can take over, and deletes runs that are no longer needed.
//!
//! ```text
//! {"kup":"run","v":1,"run":"20261121-120305-4f2a","files":[{"name":"plan.json","bytes":8123,"sha256":".."},..]}
//! the contents of the files, one after the other
//! ```

use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead, BufReader, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::format::digest;
use super::store::{RunDir, RunStore, sync, write_private};
use super::{JournalError, masked};
use crate::{credentials, logs};

/// The files of a run. Every run has the first two, and the others only if it needs them.
const FILES: [&str; 7] = [
    "plan.json",
    "journal.jsonl",
    "simulation.jsonl",
    "approval-codes.json",
    "key.json",
    "traceparent",
    "notified.json",
];

#[derive(Serialize, Deserialize)]
struct PackHead {
    kup: String,
    v: u32,
    run: String,
    files: Vec<PackPart>,
}

impl PackHead {
    /// Parses the first line of a packed run. Also returns the bytes after it.
    fn read(packed: &[u8]) -> Result<(PackHead, &[u8]), JournalError> {
        let end = packed.iter().position(|b| *b == b'\n').ok_or_else(|| not_packed("it has no header"))?;
        let head: serde_json::Value =
            serde_json::from_slice(&packed[..end]).map_err(|_| not_packed("its header is unreadable"))?;
        if head["kup"] != "run" {
            return Err(not_packed("its header has the wrong type"));
        }
        if head["v"] != 1 {
            return Err(not_packed(&format!(
                "it has format version {}, but this kup reads version 1",
                head["v"]
            )));
        }
        let head: PackHead = serde_json::from_value(head).map_err(|e| not_packed(&e.to_string()))?;
        let plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '_');
        if head.run.is_empty() || !head.run.chars().all(plain) {
            return Err(not_packed("its run ID is invalid"));
        }
        Ok((head, &packed[end + 1..]))
    }

    /// Splits the bytes after the first line into files with their names, and verifies each of them.
    fn files_in<'b>(&self, body: &'b [u8]) -> Result<Vec<(String, &'b [u8])>, JournalError> {
        let mut rest = body;
        let mut files = Vec::new();
        for part in &self.files {
            let is_known = FILES.contains(&part.name.as_str()) || is_log(&part.name);
            if !is_known || files.iter().any(|(name, _)| *name == part.name) {
                return Err(not_packed(&format!("it contains the unexpected file `{}`", part.name)));
            }
            let (bytes, more) =
                rest.split_at_checked(part.bytes).ok_or_else(|| not_packed("it is truncated"))?;
            if digest("", bytes) != part.sha256 {
                return Err(not_packed(&format!("`{}` does not match its checksum", part.name)));
            }
            files.push((part.name.clone(), bytes));
            rest = more;
        }
        if !rest.is_empty() || FILES[..2].iter().any(|name| !files.iter().any(|(n, _)| n == name)) {
            return Err(not_packed("files are missing, or it has trailing data"));
        }
        Ok(files)
    }
}

/// Returns whether a name in a packed run is that of a log.
fn is_log(name: &str) -> bool {
    name.split_once('/').is_some_and(|(directory, file)| directory == logs::DIRECTORY && logs::is_log(file))
}

fn not_packed(why: &str) -> JournalError {
    JournalError::Content(format!("this is not a packed run: {why}"))
}

#[derive(Serialize, Deserialize)]
struct PackPart {
    name: String,
    bytes: usize,
    sha256: String,
}

/// Reads a packed run for [`RunStore::unpack`]. A file of another kind may have no end, so this reads only the size that
/// the first line announces, and one more byte.
pub fn read_packed(path: &Path) -> io::Result<Vec<u8>> {
    const MAX_HEAD: u64 = 1 << 16;
    let mut file = BufReader::new(File::open(path)?);
    let mut packed = Vec::new();
    file.by_ref().take(MAX_HEAD).read_until(b'\n', &mut packed)?;
    let parts = serde_json::from_slice::<PackHead>(&packed).map(|head| head.files).unwrap_or_default();
    file.take(parts.iter().fold(1, |sum: u64, part| sum.saturating_add(part.bytes as u64)))
        .read_to_end(&mut packed)?;
    Ok(packed)
}

impl RunDir {
    /// Returns the whole run as one file, with masked logs and messages.
    pub fn pack(&self) -> Result<Vec<u8>, JournalError> {
        let directory = self.path().join(logs::DIRECTORY);
        let logs = logs::files_in(&directory).map_err(JournalError::read(&directory))?;
        let names: Vec<String> = logs.iter().map(|file| format!("{}/{file}", logs::DIRECTORY)).collect();
        self.pack_with(&names, |name, bytes| self.masked(name, bytes))
    }

    /// Returns only what another machine needs to continue the run. Logs are too large for Secrets.
    pub fn pack_without_logs(&self) -> Result<Vec<u8>, JournalError> {
        self.pack_with(&[], |_, bytes| Ok(bytes))
    }

    fn masked(&self, name: &str, bytes: Vec<u8>) -> Result<Vec<u8>, JournalError> {
        let text = String::from_utf8_lossy(&bytes);
        if name == "journal.jsonl" {
            let stored = self.load()?;
            masked::journal(&text, &self.read(&stored)?, &stored.plan)
        } else if name.contains(logs::COMMANDS) {
            Ok(masked::commands(&text)?.into_bytes())
        } else if is_log(name) {
            Ok(credentials::mask(&text).as_bytes().to_vec())
        } else {
            Ok(bytes)
        }
    }

    fn pack_with(
        &self,
        logs: &[String],
        prepare: impl Fn(&str, Vec<u8>) -> Result<Vec<u8>, JournalError>,
    ) -> Result<Vec<u8>, JournalError> {
        let mut files = Vec::new();
        let mut body = Vec::new();
        for name in FILES.into_iter().chain(logs.iter().map(String::as_str)) {
            let path = self.path().join(name);
            let bytes = match fs::read(&path) {
                Err(e) if e.kind() == io::ErrorKind::NotFound && FILES[2..].contains(&name) => continue,
                bytes => prepare(name, bytes.map_err(JournalError::read(&path))?)?,
            };
            files.push(PackPart { name: name.to_string(), bytes: bytes.len(), sha256: digest("", &bytes) });
            body.extend(bytes);
        }
        let head = PackHead { kup: "run".to_string(), v: 1, run: self.run().to_string(), files };
        let mut packed = serde_json::to_vec(&head).map_err(JournalError::content)?;
        packed.push(b'\n');
        packed.extend(body);
        Ok(packed)
    }
}

impl RunStore {
    /// Adds a packed run to the store, completely or not at all.
    pub fn unpack(&self, packed: &[u8]) -> Result<RunDir, JournalError> {
        let (head, body) = PackHead::read(packed)?;
        if self.get(&head.run).is_some() {
            return Err(JournalError::Content(format!("run {} already exists", head.run)));
        }
        let files = head.files_in(body)?;
        let runs = self.runs();
        let part = runs.join(format!(".part-{}", head.run));
        let _ = fs::remove_dir_all(&part);
        let written = DirBuilder::new().recursive(true).mode(0o700).create(&part).and_then(|()| {
            for (name, bytes) in &files {
                if is_log(name) {
                    DirBuilder::new().recursive(true).mode(0o700).create(part.join(logs::DIRECTORY))?;
                }
                write_private(&part.join(name), bytes)?.sync_all()?;
            }
            sync(&part)?;
            fs::rename(&part, runs.join(&head.run))?;
            sync(&runs)
        });
        written.inspect_err(|_| drop(fs::remove_dir_all(&part))).map_err(JournalError::not_started(&part))?;
        self.open(Some(&head.run))
    }

    /// Deletes a run, and anything that an interrupted deletion has left.
    pub fn remove(&self, folder: &RunDir) -> Result<(), JournalError> {
        self.remove_all(std::slice::from_ref(folder))
    }

    /// Does the same as [`RunStore::remove`] for several runs.
    pub fn remove_all(&self, folders: &[RunDir]) -> Result<(), JournalError> {
        if folders.is_empty() {
            return Ok(());
        }
        let runs = self.runs();
        // With this name the directory no longer counts as a run, even if the rest is interrupted.
        let hide = |folder: &RunDir| fs::rename(folder.path(), runs.join(format!(".gone-{}", folder.run())));
        let removed = folders.iter().try_for_each(hide).and_then(|()| {
            for entry in fs::read_dir(&runs)? {
                let entry = entry?;
                if entry.file_name().to_string_lossy().starts_with(".gone-") {
                    fs::remove_dir_all(entry.path())?;
                }
            }
            sync(&runs)
        });
        removed
            .map_err(|e| JournalError::Content(format!("cannot remove a run from `{}`: {e}", runs.display())))
    }
}
