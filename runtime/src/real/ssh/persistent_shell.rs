//! A persistent shell on a node, which runs one command after the other. So the cost of an ssh session (a
//! channel, an sshd process, a login shell) is paid once, and not for each command.
//!
//! Each command has separate pipes for its output and its errors. Its answer is complete when both are
//! closed, as in a separate session. So a background process that a command has left cannot write into the
//! answer of a later command.
//!
//! ```text
//! command ==stdout==> $(...) => OUTPUT \n MARK CODE \n
//!         ==stderr==> $(...) => \n MARK errors \n ERRORS \n MARK end \n
//! ```
//!
//! Both parts go through the single output stream of the shell. They are mostly sent in one packet, because
//! each write wakes up all processes on the way.
//!
//! Output and errors are normally text, which the shell reads without another process. If the output can
//! contain any bytes, like that of a file, it goes through `cat`.

use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::Arc;

use futures::{FutureExt, TryFutureExt};
use openssh::{Session, Stdio};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::process;

use super::connection::{SshChannel, SshError, SshResult, check_size, message, no_exit_code};
use super::frame::split;
use super::quote::{self, Invocation};

/// A shell that waits for its next command. A caller that no longer waits for an answer must drop the shell.
pub(super) struct PersistentShell {
    stdin: Box<dyn AsyncWrite + Send + Sync + Unpin>,
    stdout: Box<dyn AsyncRead + Send + Sync + Unpin>,
    /// The mark at the end of an answer. It is random, so a command cannot print it by chance.
    mark: String,
    /// Keeps the channel open, if the shell does not run in the first session of the connection.
    _channel: Option<SshChannel>,
}

/// The exit code of a command, its output, and its errors.
pub(super) type RawOutput = (i32, Vec<u8>, Vec<u8>);

/// A shell that has just started, the id and the login shell of its user, and the answer to the command that was sent along.
pub(super) struct ShellGreeting {
    pub(super) shell: PersistentShell,
    pub(super) user: String,
    pub(super) login_shell: String,
    pub(super) first: Option<RawOutput>,
}

impl PersistentShell {
    /// The command that starts the shell from any login shell.
    pub(super) const LINE: &str = "exec sh";

    /// Starts the shell in a new channel of an open connection.
    pub(super) async fn start(session: &Arc<Session>) -> SshResult<PersistentShell> {
        let mut shell = session.clone().arc_raw_command(PersistentShell::LINE);
        shell.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        PersistentShell::within(shell.spawn().await.map_err(|e| SshError::Lost(message(&e)))?).await
    }

    /// Uses a shell that was already started in a channel.
    pub(super) async fn within(mut shell: SshChannel) -> SshResult<PersistentShell> {
        let stdin = shell.stdin().take();
        let stdout = shell.stdout().take();
        Ok(PersistentShell::greeted(stdin, stdout, Some(shell), None).await?.shell)
    }

    /// Returns the shell if it is still waiting for a command.
    pub(super) fn if_waiting(mut self) -> Option<PersistentShell> {
        self.is_waiting().then_some(self)
    }

    /// Uses the shell in the first session of an ssh process, which may still be connecting. The command
    /// `first` is sent along with the greeting.
    pub(super) async fn of(ssh: &mut process::Child, first: Option<&Invocation>) -> SshResult<ShellGreeting> {
        PersistentShell::greeted(ssh.stdin.take(), ssh.stdout.take(), None, first).await
    }

    async fn greeted(
        stdin: Option<impl AsyncWrite + Send + Sync + Unpin + 'static>,
        stdout: Option<impl AsyncRead + Send + Sync + Unpin + 'static>,
        channel: Option<SshChannel>,
        first: Option<&Invocation>,
    ) -> SshResult<ShellGreeting> {
        let (Some(stdin), Some(stdout)) = (stdin, stdout) else {
            return Err(SshError::Lost("cannot open the shell's stdin and stdout".to_string()));
        };
        let mark = format!("{:016x}{:016x}", random(), random());
        let mut shell =
            PersistentShell { stdin: Box::new(stdin), stdout: Box::new(stdout), mark, _channel: channel };
        let mut said = shell.ask(&quote::greeting(&shell.mark, first)?).await?;
        // Ignore what the login has printed before.
        let no_user = || SshError::Lost("the shell did not report its user".to_string());
        let mut line = cut(&mut said, &quote::began(&shell.mark)).ok_or_else(no_user)?;
        let rest = cut(&mut line, "\n").ok_or_else(no_user)?;
        let line = String::from_utf8_lossy(&line);
        let (user, login_shell) =
            line.split_once(' ').filter(|(user, _)| !user.is_empty()).ok_or_else(no_user)?;

        let first = first.map(|_| shell.output(rest)).transpose()?;
        Ok(ShellGreeting { shell, user: user.into(), login_shell: login_shell.into(), first })
    }

    /// Returns whether the shell is still waiting for a command: its output is open, and there is nothing to read.
    pub(super) fn is_waiting(&mut self) -> bool {
        self.stdout.read_u8().now_or_never().is_none()
    }

    /// Runs a command to its end.
    pub(super) async fn run(&mut self, command: &Invocation) -> SshResult {
        let said = self.ask(&command.persistent_line(&self.mark)?).await?;
        let (code, mut output, errors) = command.without_sudo(self.output(said)?)?;
        if command.is_framed_text() {
            output = with_one_newline(output);
        }
        Ok((code, output, with_one_newline(errors)))
    }

    /// Splits an answer into exit code, output and errors.
    fn output(&self, mut output: Vec<u8>) -> SshResult {
        let mut errors = cut(&mut output, &format!("\n{} errors\n", self.mark)).ok_or_else(no_exit_code)?;
        if !errors.is_empty() {
            errors.push(b'\n'); // like all text output, it ends with a newline
        }
        // A background process of the command may print more bytes after the exit code. They belong to this
        // command, too.
        let mut code = cut(&mut output, &format!("\n{} ", self.mark)).ok_or_else(no_exit_code)?;
        let rest = cut(&mut code, "\n").ok_or_else(no_exit_code)?;
        output.extend_from_slice(&rest);
        Ok((String::from_utf8_lossy(&code).parse().map_err(|_| no_exit_code())?, output, errors))
    }

    /// Sends a line, and returns the output up to the end mark.
    async fn ask(&mut self, line: &str) -> SshResult<Vec<u8>> {
        let end = format!("\n{} end\n", self.mark);
        let feed = self.stdin.write_all(line.as_bytes()).map_err(|e| SshError::Lost(message(&e)));
        let ((), said) = tokio::try_join!(feed, until(&mut self.stdout, end.as_bytes()))?;
        Ok(said)
    }
}

/// Ends a text as `kup_run` does, so that it is the same with and without sudo.
fn with_one_newline(mut text: Vec<u8>) -> Vec<u8> {
    while text.ends_with(b"\n") {
        text.pop();
    }
    if !text.is_empty() {
        text.push(b'\n');
    }
    text
}

/// Splits bytes at a mark. `bytes` keeps the part before it, and the part after it is returned.
fn cut(bytes: &mut Vec<u8>, mark: &str) -> Option<Vec<u8>> {
    let at = split(bytes, mark)?.0.len();
    let rest = bytes.split_off(at + mark.len());
    bytes.truncate(at);
    Some(rest)
}

/// Returns an unpredictable number.
pub(super) fn random() -> u64 {
    RandomState::new().build_hasher().finish()
}

/// Reads up to an end mark, and returns everything before it.
async fn until(stream: &mut (dyn AsyncRead + Send + Unpin), end: &[u8]) -> SshResult<Vec<u8>> {
    let mut read = Vec::new();
    while !read.ends_with(end) {
        match stream.read_buf(&mut read).await {
            Ok(0) => return Err(SshError::Lost("the remote shell exited".to_string())),
            Ok(_) => check_size(&read)?,
            Err(e) => return Err(SshError::Lost(message(&e))),
        }
    }
    read.truncate(read.len() - end.len());
    Ok(read)
}
