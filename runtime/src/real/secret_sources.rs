//! Reads secrets from the environment variables of kup, from files, and from the output of commands.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use dsl::value::Secret;

use crate::file;
use crate::secret::{SecretSource, place};
use engine::local_path;

/// The timeout of a command that prints a secret. The user may have to touch a security key.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Reads secrets on the local host.
#[derive(Clone, Debug)]
pub struct LocalSecrets {
    /// The directory that relative paths refer to, and in which commands run.
    pub playbook_dir: PathBuf,
}

#[async_trait]
impl SecretSource for LocalSecrets {
    async fn read(&self, secret: &Secret) -> Result<String, String> {
        let place = place(secret);
        let content = match secret {
            Secret::Env(name) => match std::env::var(name) {
                // `TOKEN=$(cat file)` copies the file's byte-order mark.
                Ok(value) => value.trim_start_matches('\u{feff}').to_string(),
                Err(std::env::VarError::NotPresent) => return Err(format!("{place} is not set")),
                Err(std::env::VarError::NotUnicode(_)) => return Err(format!("{place} is not text")),
            },
            Secret::File(path) => {
                let whole = local_path(&self.playbook_dir, path)?;
                let content = tokio::task::spawn_blocking(move || file::read_text(&whole)).await;
                content.map_err(std::io::Error::other).flatten().map_err(|e| format!("{place}: {e}"))?
            }
            Secret::Command(line) => self.printed(line).await?,
            Secret::OnHost { .. } => {
                return Err("only `write file` and `stdin` accept the result of `read secret`".to_string());
            }
        };
        let content = content.trim_end_matches(['\r', '\n']);
        if content.is_empty() { Err(format!("{place} is empty")) } else { Ok(content.to_string()) }
    }
}

impl LocalSecrets {
    /// Runs a command line. Its stderr is discarded, because it may contain the secret as well.
    async fn printed(&self, line: &str) -> Result<String, String> {
        let [shell, args @ ..] = engine::shell::invocation(line);
        let mut command = Command::new(shell);
        command.args(args).current_dir(&self.playbook_dir);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::null());
        let of = line.to_string();
        // The command needs real time, but the clock of a simulated run jumps.
        let ended = tokio::task::spawn_blocking(move || output(command, &of)).await;
        ended.map_err(|e| format!("`{line}`: {e}"))?
    }
}

/// Waits for a command in real time, and returns what it has printed.
fn output(mut command: Command, line: &str) -> Result<String, String> {
    let mut child = command.spawn().map_err(|e| format!("`{line}`: {e}"))?;
    let stdout = child.stdout.take();
    let reader =
        std::thread::spawn(move || file::text(file::read_all(stdout?, file::MAX_SETTINGS).ok()?).ok());
    let end = Instant::now() + TIMEOUT;
    let status = loop {
        match child.try_wait().map_err(|e| format!("`{line}`: {e}"))? {
            Some(status) => break status,
            None if Instant::now() < end => std::thread::sleep(Duration::from_millis(10)),
            None => {
                // Errors are ignored here, because the timeout is reported in any case.
                let _ = child.kill().and_then(|()| child.wait());
                return Err(format!("`{line}` did not finish within {}s", TIMEOUT.as_secs()));
            }
        }
    };
    match reader.join() {
        Ok(Some(text)) if status.success() => Ok(text),
        _ if !status.success() => Err(format!("`{line}` failed with {status}")),
        _ => Err(format!("`{line}` did not print text")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_secret_is_read_from_its_source_without_the_end_of_its_line() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("token"), "hunter2\n").unwrap();
        let secrets = LocalSecrets { playbook_dir: folder.path().to_path_buf() };
        let read = async |secret: Secret| secrets.read(&secret).await;
        assert_eq!(read(Secret::File("token".into())).await, Ok("hunter2".into()));
        assert_eq!(read(Secret::Command("cat token".into())).await, Ok("hunter2".into()));
        let wide: Vec<u8> = "\u{feff}hunter2\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in ["\u{feff}hunter2".into(), "hunter2\n\n".into(), "hunter2\r\n\r\n".into(), wide] {
            std::fs::write(folder.path().join("saved"), &saved).unwrap();
            assert_eq!(read(Secret::File("saved".into())).await, Ok("hunter2".into()), "{saved:?}");
            assert_eq!(read(Secret::Command("cat saved".into())).await, Ok("hunter2".into()), "{saved:?}");
        }
        assert!(read(Secret::Env("PATH".into())).await.is_ok());
        let no = "$KUP_NO_SUCH_SECRET is not set";
        assert_eq!(read(Secret::Env("KUP_NO_SUCH_SECRET".into())).await, Err(no.into()));
        assert_eq!(read(Secret::Command("true".into())).await, Err("the output of `true` is empty".into()));
        let failed = read(Secret::Command("echo hunter2; exit 3".into())).await.unwrap_err();
        assert_eq!(failed, "`echo hunter2; exit 3` failed with exit status: 3");
    }
}
