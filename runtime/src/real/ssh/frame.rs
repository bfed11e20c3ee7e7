//! Separates a command's output from that of the login shell, PAM and sudo. Each channel has a frame, and each sudo has another
//! one inside it. The innermost frame that has started contains the result: that of the command, or sudo's refusal.
//!
//! ```text
//! stdout: greeting  ID:stdout  OUTPUT  ID:end CODE  farewell
//! stderr: greeting  ID:stderr  ERRORS  ID:end CODE  farewell
//! ```

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt};

use super::connection::{SshResult, no_exit_code};
use super::persistent_shell::{RawOutput, random};
use crate::real::local::PartialFile;
use crate::shell_script::ShellScript;

const SCRIPT: ShellScript = ShellScript::sh("sh", include_str!("frame.sh"));

/// The markers of one command. They are random, so no output contains them by chance.
pub(super) struct CommandFrame {
    id: String,
}

impl CommandFrame {
    pub(super) fn new() -> CommandFrame {
        CommandFrame { id: format!("{:016x}", random()) }
    }

    /// Returns the words that run a command in this frame.
    pub(super) fn around(&self, words: Vec<String>) -> Vec<String> {
        [SCRIPT.argv(&[&self.id]), words].concat()
    }

    pub(super) fn stderr_start(&self) -> String {
        format!("{}:stderr\n", self.id)
    }

    fn stdout_start(&self) -> String {
        format!("{}:stdout\n", self.id)
    }

    fn end(&self) -> String {
        format!("{}:end ", self.id)
    }

    /// Returns the content of the frame, or `None` if its command has not started.
    pub(super) fn content(&self, stdout: &[u8], stderr: &[u8]) -> SshResult<Option<RawOutput>> {
        let Some((_, stdout)) = split(stdout, &self.stdout_start()) else { return Ok(None) };
        let (stdout, rest) = split(stdout, &self.end()).ok_or_else(no_exit_code)?;
        let (code, _) = split(rest, "\n").ok_or_else(no_exit_code)?;
        let code = String::from_utf8_lossy(code).parse().map_err(|_| no_exit_code())?;

        let stderr = split(stderr, &self.stderr_start()).map_or(stderr, |(_, after)| after);
        Ok(Some((code, stdout.to_vec(), self.before_end(stderr).to_vec())))
    }

    /// Returns the part of a stream before its end marker.
    pub(super) fn before_end<'s>(&self, stream: &'s [u8]) -> &'s [u8] {
        split(stream, &self.end()).map_or(stream, |(before, _)| before)
    }

    /// Copies the content of the frame from stdout to a file. Returns the other bytes that it has read, including the markers.
    pub(super) async fn copy(
        &self,
        stdout: &mut (impl AsyncRead + Unpin),
        file: &mut PartialFile,
    ) -> io::Result<Vec<u8>> {
        let mut outside = read_through(stdout, &self.stdout_start()).await?;
        let end = self.end();
        let mut buffer = Vec::with_capacity(1 << 16);
        while stdout.read_buf(&mut buffer).await? > 0 {
            let at_end = split(&buffer, &end).map(|(before, _)| before.len());
            // The last bytes can be the first half of the marker.
            let length = at_end.unwrap_or(buffer.len().saturating_sub(end.len()));
            file.copy(&buffer[..length]).await?;
            buffer.drain(..length);
            if at_end.is_some() {
                break;
            }
        }
        outside.extend(buffer);
        Ok(outside)
    }
}

/// Reads a stream up to and including a marker, or to its end.
pub(super) async fn read_through(stream: &mut (impl AsyncRead + Unpin), marker: &str) -> io::Result<Vec<u8>> {
    let mut read = Vec::new();
    let mut byte = [0];
    while !read.ends_with(marker.as_bytes()) && stream.read(&mut byte).await? > 0 {
        read.push(byte[0]);
    }
    Ok(read)
}

/// Returns the bytes before and after the first marker.
pub(super) fn split<'b>(bytes: &'b [u8], marker: &str) -> Option<(&'b [u8], &'b [u8])> {
    let marker = marker.as_bytes();
    let at = bytes.windows(marker.len()).position(|part| part[0] == marker[0] && part == marker)?;
    Some((&bytes[..at], &bytes[at + marker.len()..]))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_stream_can_arrive_in_any_two_pieces() {
        let frame = CommandFrame { id: "ID".into() };
        let stream = b"helloID:stdout\na\0ID:enID:end 3\nbye";
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("copy");
        for at in 0..stream.len() {
            let mut stdout = stream[..at].chain(&stream[at..]);
            let mut file = PartialFile::create(&path, None).await.unwrap();
            let mut outside = frame.copy(&mut stdout, &mut file).await.unwrap();
            stdout.read_to_end(&mut outside).await.unwrap();
            file.commit(0o600).await.unwrap();

            assert_eq!(std::fs::read(&path).unwrap(), b"a\0ID:en");
            assert_eq!(outside, b"helloID:stdout\nID:end 3\nbye");
        }
        assert!(frame.content(b"ID:stdout\ntruncated", b"").is_err());
    }
}
