//! The files of a snapshot on the local machine: their names, their encryption, and the checksum that marks them as complete.

use std::path::{Path, PathBuf};

use engine::inventory::Inventory;
use engine::problem::Failure;
use runtime::action::Context;
use runtime::git_ignore;
use runtime::port::{Command, Encryption};

use crate::etcd::encrypt::{ENDING, Recipients};
use crate::etcd::origin::{self, SnapshotOrigin};
use crate::host::{Host, failure, hash};
use crate::verb::Result;

/// Matches the run ID in the name of each file that a run saves.
const SAVED_FILES: &str = "/*-2???????-??????-????-*";

/// The most characters of a context in a file name. Those of cloud providers can be very long.
const LONGEST_CONTEXT: usize = 80;

/// The local file of a step's snapshot.
pub struct SnapshotDestination {
    /// The path without the ending of an encrypted file.
    plain: PathBuf,
    recipients: Option<Recipients>,
}

/// A snapshot on the local machine.
pub struct CopiedSnapshot {
    /// The file that was written.
    pub path: String,
    /// The hash of that file.
    pub sha256: String,
    /// The size in bytes.
    pub size: u64,
}

impl SnapshotDestination {
    /// Returns the destination in a directory, for these public age keys.
    pub fn of(cx: &Context, into: &str, encrypt_to: &[String]) -> Result<SnapshotDestination> {
        let name = file_name(&cx.inventory, &cx.run_id, &Host::of(cx)?.name, &cx.key, false);
        let plain = engine::local_path(&cx.playbook_dir, into).map_err(Failure::last)?.join(name);
        Ok(SnapshotDestination { plain, recipients: Recipients::of(encrypt_to)? })
    }

    /// Returns the path of the snapshot.
    pub fn path(&self) -> String {
        self.with_extension("db")
    }

    fn with_extension(&self, extension: &str) -> String {
        let ending = if self.recipients.is_some() { ENDING } else { "" };
        format!("{}{ending}", self.plain.with_extension(extension).display())
    }

    /// Copies a snapshot from its node.
    pub async fn copy(
        &self,
        cx: &Context,
        host: &Host,
        file: &str,
        origin: Option<&SnapshotOrigin>,
    ) -> Result<CopiedSnapshot> {
        let copied = self.fetch(cx, host, file, "db").await?;
        let CopiedSnapshot { path, sha256, .. } = &copied;
        let here = Host::here(cx);
        if let Some(origin) = origin {
            let text =
                serde_json::to_string_pretty(origin).map_err(|error| Failure::last(error.to_string()))?;
            here.write(&format!("{path}{}", origin::SUFFIX), &format!("{text}\n"), 0o600).await?;
        }

        // This file has the format of `sha256sum -c`. It is written last, so a snapshot that has it is verified.
        let name = path.rsplit('/').next().unwrap_or(path);
        here.write(&format!("{path}.sha256"), &format!("{sha256}  {name}\n"), 0o600).await?;
        Ok(copied)
    }

    /// Copies any file of the backup under the snapshot's name with another extension, and compares the hashes.
    pub async fn fetch(
        &self,
        cx: &Context,
        host: &Host,
        file: &str,
        extension: &str,
    ) -> Result<CopiedSnapshot> {
        let original = hash(host, file).await?;
        let here = Host::here(cx);
        make_directory_for(&here, &self.plain).await?;

        let path = self.with_extension(extension);
        let encryption = self.recipients.as_ref().map(|recipients| recipients as &dyn Encryption);
        let size = host.shell.fetch(file, path.as_ref(), encryption).await;
        let size = size.map_err(|error| failure::shell(&error))?;

        let sha256 = hash(&here, &path).await?;
        let read =
            self.recipients.as_ref().map_or_else(|| sha256.clone(), |keys| keys.hash().unwrap_or_default());
        if read != original {
            let text = format!(
                "{path} does not match the file on {}: its checksum is {read}, not {original}",
                host.name
            );
            return Err(Failure::transient(text));
        }
        Ok(CopiedSnapshot { path, sha256, size })
    }
}

/// Creates the local directory for a file whose name has the run's ID, and makes Git ignore such files.
pub(crate) async fn make_directory_for(here: &Host, file: &Path) -> Result<()> {
    let Some(directory) = file.parent() else { return Ok(()) };
    let mkdir = Command::change(["mkdir", "-p", &directory.display().to_string()]);
    here.ask(Command { root: false, ..mkdir }).await?;

    let path = directory.join(git_ignore::FILE).display().to_string();
    match git_ignore::with_patterns(here.read(&path).await?.as_deref(), &[SAVED_FILES]) {
        Some(text) => here.write(&path, &text, 0o644).await,
        None => Ok(()),
    }
}

/// Returns whether there is a verified snapshot at a path on the local machine.
pub async fn is_copied(here: &Host, path: &str) -> Result<bool> {
    let Some(line) = here.read(&format!("{path}.sha256")).await? else { return Ok(false) };
    let Some(known) = line.split_whitespace().next() else { return Ok(false) };
    Ok(hash(here, path).await.is_ok_and(|found| found == known))
}

/// Returns the name of a snapshot. It contains the step: a run may save a snapshot before each minor release, and must not
/// confuse them.
pub fn file_name(inventory: &Inventory, run: &str, host: &str, step: &str, is_encrypted: bool) -> String {
    let plain = |c: char| if c.is_alphanumeric() || matches!(c, '.' | '_') { c } else { '-' };
    let context: String = inventory.context.chars().map(plain).take(LONGEST_CONTEXT).collect();
    let names = [context.trim_matches(['.', '-']), &inventory.cluster];
    let cluster = names.into_iter().find(|name| !name.is_empty()).unwrap_or("hosts");
    let step: String = step.chars().map(plain).collect();
    format!("{cluster}-{run}-{host}-{step}.db{}", if is_encrypted { ENDING } else { "" })
}

/// Returns the SHA-256 hash of a file, computed on its host.
async fn hash(host: &Host, path: &str) -> Result<String> {
    let said = host.ask(Command { root: !host.is_local(), ..Command::read(["sha256sum", path]) }).await?;
    let hash = hash::in_line(&said);
    if hash.len() == 64 && hash.bytes().all(|b| b.is_ascii_hexdigit()) {
        return Ok(hash.to_string());
    }
    Err(Failure::last(format!("`sha256sum {path}` printed no checksum")).with_output(failure::tail(&said)))
}
