//! A connection to a node: the control master, the persistent shells, and the commands that use them.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openssh::{Child, Error, Session, Stdio};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::sync::Mutex;

use super::control_master::ControlMaster;
use super::frame::{CommandFrame, read_through};
use super::persistent_shell::{PersistentShell, RawOutput};
use super::quote::Invocation;
use super::sudo::{Sudo, SudoMarks, SudoStart};
use crate::port::{Command, ShellError, join_lines};
use crate::real::local::PartialFile;
use crate::real::with_causes;

/// The maximum size of a command's output.
const MAX_OUTPUT: u64 = 64 << 20;

/// How long a command waits until sshd accepts another channel.
const CHANNEL_TIMEOUT: Duration = Duration::from_secs(60);

/// An open connection.
#[derive(Clone)]
pub(super) struct SshConnection {
    pub(super) master: Arc<ControlMaster>,
    /// Whether the login user is root, or the reason why this is unknown, as on Windows.
    pub(super) is_root: Result<bool, String>,
    /// The login's `$SHELL`; empty if it is unknown.
    pub(super) login_shell: String,
    /// The persistent shell while it is not in use. If there is none, the next command that can use it starts
    /// a new one.
    shell: Arc<Mutex<Option<PersistentShell>>>,
    /// The same for a shell of root, which was started by a sudo that asks for a password.
    root_shell: Arc<Mutex<Option<PersistentShell>>>,
}

/// A separate channel with a program that runs in it.
pub(super) type SshChannel = Child<Arc<Session>>;

/// The standard input of a command.
pub(super) type CommandInput<'a> = &'a mut (dyn AsyncRead + Send + Unpin);

/// A command that runs in a channel.
struct StartedCommand {
    channel: SshChannel,
    command: Invocation,
    /// The frame inside the login shell.
    frame: CommandFrame,
    /// The part of stderr that was already read.
    errors: Vec<u8>,
}

/// The reason why a command has no exit code.
pub(super) enum SshError {
    /// The command was not started.
    NotStarted(String),
    /// The connection was lost, so the result is unknown.
    Lost(String),
    /// The local file could not be read or written, or there was too much output.
    Output(String),
}

/// The result of a command, or of another request over a connection.
pub(super) type SshResult<T = RawOutput> = Result<T, SshError>;

impl From<ShellError> for SshError {
    fn from(error: ShellError) -> SshError {
        SshError::NotStarted(error.to_string())
    }
}

impl SshConnection {
    /// Creates a connection that assumes that the login user is not root.
    pub(super) fn new(master: ControlMaster, shell: Option<PersistentShell>) -> SshConnection {
        let shell = Arc::new(Mutex::new(shell));
        SshConnection {
            master: Arc::new(master),
            is_root: Ok(false),
            login_shell: String::new(),
            shell,
            root_shell: Arc::default(),
        }
    }

    /// Returns whether the connection still works. An idle persistent shell shows this without a round trip.
    pub(super) async fn is_alive(&self) -> bool {
        if let Ok(mut shell) = self.shell.try_lock()
            && let Some(idle) = &mut *shell
        {
            if idle.is_waiting() {
                return true;
            }
            *shell = None;
        }
        self.master.is_alive().await
    }

    /// Asks the node whether the login user is root. A node without a POSIX shell may run Windows.
    pub(super) async fn find_user(mut self) -> SshResult<SshConnection> {
        let id = Invocation::new(&Command::read(["id", "-u"]), true)?;
        let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).trim().to_string();
        self.is_root = match self.run(id, None, &[]).await? {
            (0, id, _) => Ok(text(id) == "0"),
            (code, _, errors) => Err(format!("`id -u` exited with {code}: {}", text(errors))),
        };
        Ok(self)
    }

    /// Runs a command, and returns its exit code, output and errors. With `sudo`, it runs as root, and sudo may ask
    /// for a password. This uses a persistent shell, or a separate channel if that shell is busy or the command
    /// reads input.
    pub(super) async fn run(&self, command: Invocation, sudo: Option<&Sudo>, stdin: &[u8]) -> SshResult {
        let shell = if sudo.is_some() { &self.root_shell } else { &self.shell };
        if stdin.is_empty()
            && let Ok(mut idle) = shell.try_lock()
        {
            // Take the shell out, so that a cancelled call does not leave it in the middle of an answer.
            let shell = match (idle.take().and_then(PersistentShell::if_waiting), sudo) {
                (Some(shell), _) => Some(shell),
                (None, None) => PersistentShell::start(&self.master.session).await.ok(),
                (None, Some(sudo)) => match self.start_as_root(Invocation::shell(), sudo).await? {
                    Ok(started) => Some(PersistentShell::within(started.channel).await?),
                    Err(refused) => return Ok(refused),
                },
            };
            if let Some(mut shell) = shell {
                let output = shell.run(&command).await?;
                *idle = Some(shell);
                return Ok(output);
            }
        }
        self.run_in_channel(command, sudo, &mut &*stdin, None).await
    }

    /// Runs a command in a separate channel. If there is a `file`, it receives the standard output.
    pub(super) async fn run_in_channel(
        &self,
        command: Invocation,
        sudo: Option<&Sudo>,
        stdin: CommandInput<'_>,
        file: Option<&mut PartialFile>,
    ) -> SshResult {
        let StartedCommand { channel, command, frame, errors } = match sudo {
            None => self.start(command).await?,
            Some(sudo) => match self.start_as_root(command, sudo).await? {
                Ok(started) => started,
                Err(refused) => return Ok(refused),
            },
        };
        let innermost = command.sudo_frame.as_ref().unwrap_or(&frame);
        let (code, output, errors) =
            finish(channel, stdin, errors, file.map(|file| (innermost, file))).await?;

        match frame.content(&output, &errors)? {
            Some(content) => command.without_sudo(content),
            None if code != 0 => Ok((code, Vec::new(), [output, errors].concat())),
            None => Err(SshError::NotStarted(
                "the login shell exited without running the command; check its startup files and sshd's `ForceCommand`".into(),
            )),
        }
    }

    /// Runs a line that prints its own markers in the login shell, whatever shell that is.
    pub(super) async fn run_line(&self, line: &str) -> SshResult {
        finish(self.channel(line, Stdio::null()).await?, &mut tokio::io::empty(), Vec::new(), None).await
    }

    async fn start(&self, command: Invocation) -> SshResult<StartedCommand> {
        let frame = CommandFrame::new();
        let channel = self.channel(&command.line(&frame)?, Stdio::piped()).await?;
        Ok(StartedCommand { channel, command, frame, errors: Vec::new() })
    }

    /// Starts a command line in a separate channel.
    async fn channel(&self, line: &str, stdin: Stdio) -> SshResult<SshChannel> {
        let mut command = self.master.session.clone().arc_raw_command(line);
        command.stdin(stdin).stdout(Stdio::piped()).stderr(Stdio::piped());
        let start = tokio::time::Instant::now();
        let mut pause = Duration::from_millis(20);
        loop {
            match command.spawn().await {
                Ok(child) => return Ok(child),
                Err(e) if is_full(&e) && start.elapsed() < CHANNEL_TIMEOUT => {
                    // Close the idle persistent shells, because each of them uses a channel.
                    for shell in [&self.shell, &self.root_shell] {
                        if let Ok(mut idle) = shell.try_lock() {
                            idle.take();
                        }
                    }
                    tokio::time::sleep(pause).await;
                    pause = (pause * 2).min(Duration::from_secs(1));
                }
                // The master is alive, so the server has refused another channel.
                Err(e) if self.master.is_alive().await => return Err(SshError::NotStarted(message(&e))),
                Err(e) => return Err(SshError::Lost(message(&e))),
            }
        }
    }

    /// Starts a command as root, with a sudo that may ask for a password. If sudo refuses, the error is its answer.
    async fn start_as_root(
        &self,
        command: Invocation,
        sudo: &Sudo,
    ) -> SshResult<Result<StartedCommand, RawOutput>> {
        // The dialog must outlive a canceled caller, because PAM counts an unanswered prompt as a failed login.
        let (connection, sudo) = (self.clone(), sudo.clone());
        let dialog = tokio::spawn(async move { connection.answer_sudo(command, &sudo).await });
        dialog.await.map_err(|e| SshError::Lost(e.to_string()))?
    }

    async fn answer_sudo(
        &self,
        command: Invocation,
        sudo: &Sudo,
    ) -> SshResult<Result<StartedCommand, RawOutput>> {
        if let Some(why) = sudo.refusal().await {
            return Ok(Err((1, Vec::new(), why)));
        }
        let inner = CommandFrame::new();
        let marks = SudoMarks::new(&inner);
        let StartedCommand { mut channel, command, frame, .. } =
            self.start(command.with_password(&marks.ask, inner)).await?;
        let (Some(mut stdin), Some(mut stderr)) = (channel.stdin().take(), channel.stderr().take()) else {
            return Err(SshError::NotStarted("cannot open sudo's stdin and stderr".to_string()));
        };

        let started = async {
            // A greeting can look like a password prompt.
            read_through(&mut stderr, &frame.stderr_start()).await?;
            sudo.authenticate(&marks, &mut stdin, &mut stderr).await
        };
        let lost =
            |e: io::Error| format!("lost the connection to sudo before the command started: {}", message(&e));
        match started.await.map_err(lost).map_err(SshError::NotStarted)? {
            SudoStart::Started(errors) => {
                *channel.stdin() = Some(stdin);
                *channel.stderr() = Some(stderr);
                Ok(Ok(StartedCommand { channel, command, frame, errors }))
            }
            SudoStart::Refused(why) => {
                // sudo stops asking when its input ends.
                drop(stdin);
                let (code, ..) =
                    finish(channel, &mut tokio::io::empty(), Vec::new(), None).await.unwrap_or_default();
                Ok(Err((code.max(1), Vec::new(), frame.before_end(&why).to_vec())))
            }
        }
    }
}

/// Sends the input of a program, and reads its output to the end. `file` receives the content of its frame. `errors` is the
/// part of its stderr that was already read.
async fn finish(
    mut child: SshChannel,
    stdin: CommandInput<'_>,
    mut errors: Vec<u8>,
    file: Option<(&CommandFrame, &mut PartialFile)>,
) -> SshResult {
    let input = child.stdin().take();
    let stdout = child.stdout().take();
    let stderr = child.stderr().take();
    let mut output = Vec::new();
    let feed = async {
        let Some(mut input) = input else { return Ok(()) };
        let mut piece = vec![0; 1 << 16];
        while let length @ 1.. = stdin.read(&mut piece).await? {
            // A program may exit before it has read all its input. Its exit code shows whether that was an error.
            if input.write_all(&piece[..length]).await.is_err() {
                break;
            }
        }
        let _ = input.shutdown().await;
        io::Result::Ok(())
    };
    let read_output = async {
        let Some(mut stdout) = stdout else { return Ok(()) };
        if let Some((frame, file)) = file {
            output = frame.copy(&mut stdout, file).await?;
        }
        stdout.take(MAX_OUTPUT).read_to_end(&mut output).await.map(drop)
    };
    let read_errors = async {
        if let Some(stderr) = stderr {
            let _ = stderr.take(MAX_OUTPUT).read_to_end(&mut errors).await;
        }
    };
    let (fed, read, ()) = tokio::join!(feed, read_output, read_errors);
    fed.and(read).map_err(|e| SshError::Output(e.to_string()))?;
    check_size(&output)?;
    match child.wait().await {
        // Without an exit code, the remote shell was killed: by a signal, or together with its host.
        Ok(status) => Ok((status.code().ok_or_else(no_exit_code)?, output, errors)),
        // The `openssh` crate reports the exit code 127 as an error.
        Err(Error::Remote(e)) if e.kind() == io::ErrorKind::NotFound => Ok((127, output, errors)),
        Err(e) => Err(SshError::Lost(message(&e))),
    }
}

/// Fails if the output of a command has reached its limit.
pub(super) fn check_size(output: &[u8]) -> SshResult<()> {
    let is_too_long = output.len() as u64 >= MAX_OUTPUT;
    if is_too_long { Err(SshError::Output("printed more than 64 MiB".to_string())) } else { Ok(()) }
}

/// Returns the error for a command whose end is unknown.
pub(super) fn no_exit_code() -> SshError {
    SshError::Lost("no exit code".to_string())
}

/// Returns whether sshd has reached its limit of channels, `MaxSessions`. The text is from OpenSSH's mux.c,
/// because the crate has no type for this error. The command was not started. sshd counts a closed channel
/// until it has noticed its end, so this can happen even if kup itself keeps to the limit.
fn is_full(error: &Error) -> bool {
    message(error).contains("Session open refused by peer")
}

/// Returns the message of ssh together with its causes, on one line.
pub(super) fn message(error: &dyn std::error::Error) -> String {
    join_lines(&with_causes(error), "; ")
}
