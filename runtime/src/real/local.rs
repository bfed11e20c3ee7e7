//! The shell of the local host. It reads and writes files as the user who runs kup, and uses sudo only for
//! commands that need root.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use async_trait::async_trait;
use tokio::fs::{self, File, OpenOptions};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};

use super::ssh::quote;
use crate::file;
use crate::journal::sync;
use crate::port::{Command, EncryptingWriter, Encryption, Output, Shell, ShellError, SshFault};

const HERE: &str = "this machine";

/// Runs commands on the local host.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocalHost;

#[async_trait]
impl Shell for LocalHost {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let words = quote::words(command, rustix::process::geteuid().is_root())?;
        let unreachable = |e: io::Error| ShellError::Unreachable {
            host: HERE.to_string(),
            reason: e.to_string(),
            by_hand: String::new(),
            obstacle: SshFault::NoAnswer,
        };
        let lost = |e: io::Error| ShellError::Lost { host: HERE.to_string(), reason: e.to_string() };
        let mut child = tokio::process::Command::new("env")
            .arg("LC_ALL=C")
            .env_remove("LANGUAGE")
            .args(&words)
            .stdin(if command.stdin.is_empty() { Stdio::null() } else { Stdio::piped() })
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .kill_on_drop(true)
            // In a separate process group, the command can finish after Ctrl-C or when the terminal is closed.
            .process_group(0)
            .spawn()
            .map_err(unreachable)?;
        let input = child.stdin.take();
        let feed = async {
            if let Some(mut input) = input {
                // A program may exit before it has read all its input. Its exit code shows whether that was an error.
                let _ = input.write_all(&command.stdin).await;
            }
        };
        let ((), output) = tokio::join!(feed, child.wait_with_output());
        let output = output.map_err(lost)?;
        let status = output.status;
        let code = status.code().or_else(|| status.signal().map(|n| 128 + n)).unwrap_or(-1);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        Ok(Output { code, stdout: text(&output.stdout), stderr: text(&output.stderr) })
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        let file = PathBuf::from(path);
        let read = tokio::task::spawn_blocking(move || file::read(&file)).await;
        match read.map_err(io::Error::other).flatten() {
            Ok(content) => Ok(Some(content)),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(refused("read", Path::new(path))(e)),
        }
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        let mut part = PartialFile::create(Path::new(path), None).await?;
        part.file.write_all(content).await.map_err(refused("write", &part.path))?;
        part.commit(mode).await.map(drop)
    }

    async fn upload(&self, from: &Path, path: &str, mode: u32) -> Result<(), ShellError> {
        let source = File::open(from).await.map_err(refused("read", from))?;
        let mut part = PartialFile::create(Path::new(path), None).await?;
        part.copy(source).await.map_err(refused("write", Path::new(path)))?;
        part.commit(mode).await.map(drop)
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        let from = File::open(path).await.map_err(refused("read", Path::new(path)))?;
        let mut part = PartialFile::create(into, encryption).await?;
        part.copy(from).await.map_err(refused("write", into))?;
        part.commit(0o600).await
    }
}

/// A temporary file next to its destination. After a crash, the destination has either the old or the new content.
pub(super) struct PartialFile {
    file: File,
    /// Encrypts everything that is written to the file.
    encrypted: Option<Box<dyn EncryptingWriter>>,
    path: PathBuf,
    part: PathBuf,
}

impl PartialFile {
    pub(super) async fn create(
        path: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<PartialFile, ShellError> {
        let mut part = path.as_os_str().to_owned();
        part.push(".part");
        let mut options = OpenOptions::new();
        options.write(true).create(true).truncate(true).mode(0o600);
        let file = options.open(&part).await.map_err(refused("write", path))?;
        let mut part = PartialFile { file, encrypted: None, path: path.to_path_buf(), part: part.into() };
        if let Some(encryption) = encryption {
            let file = part.file.try_clone().await.map_err(refused("write", path))?.into_std().await;
            part.encrypted = Some(encryption.writer(Box::new(file)).map_err(refused("write", path))?);
        }
        Ok(part)
    }

    /// Appends a stream to the file.
    pub(super) async fn copy(&mut self, mut from: impl AsyncRead + Unpin) -> io::Result<()> {
        let Some(encrypted) = &mut self.encrypted else {
            return tokio::io::copy(&mut from, &mut self.file).await.map(drop);
        };
        let mut piece = vec![0; 8 << 10];
        while let length @ 1.. = from.read(&mut piece).await? {
            // Each write is only a few kilobytes, so blocking causes no noticeable delay.
            encrypted.write_all(&piece[..length])?;
        }
        Ok(())
    }

    /// Syncs the file to disk and renames it to its destination. Returns its size.
    pub(super) async fn commit(mut self, mode: u32) -> Result<u64, ShellError> {
        let committed = async {
            if let Some(encrypted) = self.encrypted.take() {
                encrypted.finish()?;
            }
            self.file.flush().await?;
            self.file.set_permissions(Permissions::from_mode(mode)).await?;
            self.file.sync_all().await?;
            let size = self.file.metadata().await?.len();
            fs::rename(&self.part, &self.path).await?;
            let folder = self.path.parent().filter(|p| !p.as_os_str().is_empty());
            sync(folder.unwrap_or(Path::new(".")))?;
            Ok(size)
        };
        committed.await.map_err(refused("write", &self.path))
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // If the caller has given up, no incomplete file must remain. After `commit`, the file has another name.
        let _ = std::fs::remove_file(&self.part);
    }
}

fn refused(what: &str, path: &Path) -> impl FnOnce(io::Error) -> ShellError {
    let text = format!("cannot {what} `{}`", path.display());
    move |e| ShellError::Refused(format!("{text}: {e}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn commands_run_in_english_and_keep_their_words() {
        let hostile = ["a b", "it's", "$(id)", "`id`", "", "\n", "ü", "*", "--", "\\"];
        let mut argv = vec!["printf", "<%s>"];
        argv.extend(hostile);
        let output = LocalHost.run(&Command::read(argv).with_env("X", "1 2")).await.unwrap();
        assert_eq!(output.stdout, hostile.map(|w| format!("<{w}>")).concat());
        let mut cat = Command::read(["sh", "-c", "cat; echo $LC_ALL; kill -9 $$"]);
        cat.stdin = vec![b'x'; 200_000];
        let output = LocalHost.run(&cat).await.unwrap();
        assert_eq!((output.code, output.stdout.len()), (137, 200_000 + 2));
    }

    #[tokio::test]
    async fn a_file_is_replaced_whole() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("a b");
        let name = path.to_str().unwrap();
        assert_eq!(LocalHost.read(name).await.unwrap(), None);
        LocalHost.write(name, b"one", 0o640).await.unwrap();
        assert_eq!(LocalHost.read(name).await.unwrap().unwrap(), b"one");
        assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o640);
        let copy = folder.path().join("copy");
        assert_eq!(LocalHost.fetch(name, &copy, None).await.unwrap(), 3);
        assert_eq!(copy.metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(std::fs::read_dir(folder.path()).unwrap().count(), 2);
    }
}
