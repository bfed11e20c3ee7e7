//! Writes a file completely or not at all. If a file is replaced, a concurrent reader sees either the old or the new text.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use runtime::file;
use tempfile::NamedTempFile;

use crate::{Error, Exit, Result};

/// Writes a file that must not exist yet. After an error, no part of it stays. It needs no temporary file, because there
/// is no old text to protect.
pub fn create(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let mut file = File::options().write(true).create_new(true).mode(mode).open(path)?;
    file.write_all(content).and_then(|()| file.sync_all()).inspect_err(|_| drop(fs::remove_file(path)))
}

/// Replaces the content of a file. A file with Windows line ends keeps them. If the path is a symbolic link, the link is kept and its target is
/// replaced.
pub fn replace(path: &Path, text: &str) -> Result<()> {
    exchange(path, text).map_err(|e| Error::of_file(Exit::Environment, "write", path, &e))
}

fn exchange(path: &Path, text: &str) -> io::Result<()> {
    let path = &path.canonicalize()?;
    let old = file::text(fs::read(path)?).unwrap_or_default();
    let is_of_windows = old.contains('\n') && old.matches('\n').count() == old.matches("\r\n").count();
    let text =
        &if is_of_windows { text.replace("\r\n", "\n").replace('\n', "\r\n") } else { text.to_string() };
    // The new file must be on the same file system.
    let mut file = NamedTempFile::new_in(path.parent().unwrap_or(path))?;
    file.as_file().set_permissions(fs::metadata(path)?.permissions())?;
    file.write_all(text.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}
