//! The interfaces through which actions reach the outside world: the cluster through `kube::Client`, nodes
//! through [`Shell`], and time through [`Clock`]. Each has a real implementation (`real`) and a simulated one
//! (the crate `sim`).

use std::io::{self, Write};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use thiserror::Error;

use crate::file;
use crate::recent_passes::RecentPasses;
use crate::script::ScriptAnswer;

pub use crate::ssh_errors::{SshFault, advice};

/// Marks a request to the API that the client must not repeat, because its sender measures the answers.
#[derive(Clone, Copy)]
pub struct AskOnce;

/// All ports of one run.
#[derive(Clone)]
pub struct Ports {
    /// The client of the cluster, or `None` when kup runs on plain hosts.
    pub kube: Option<kube::Client>,
    /// The address of the cluster's API, as written in the kubeconfig; empty for plain hosts.
    pub server: String,
    /// The name of its context; empty if there is no kubeconfig.
    pub context: String,
    /// The shells of the nodes and of the local host.
    pub shells: Arc<dyn Shells>,
    /// The clock.
    pub clock: Arc<dyn Clock>,
    /// The HTTP client for the requests of scripts. `None` in a simulation and before a run, where nothing is sent.
    pub http: Option<Arc<dyn HttpClient>>,
    /// Answers these requests in a simulation.
    pub http_mock: Option<Arc<dyn HttpMock>>,
    /// What a plan has just learned through these ports, for its run.
    pub recent_passes: Arc<RecentPasses>,
}

/// The HTTP responses that a test supplies.
pub trait HttpMock: Send + Sync {
    /// Returns the response to a request, if there is one. `node` is the node that the script runs for.
    fn answer(&self, method: &str, url: &str, node: Option<&str>) -> Option<ScriptAnswer>;
}

/// Sends HTTP requests: those of scripts, and those of kup to the monitoring of its user.
#[async_trait]
pub trait HttpClient: Send + Sync {
    /// Sends a request and waits for the answer. The implementation sets a timeout. Redirects are not
    /// followed, because they may lead to a host that the playbook does not list.
    async fn send(&self, method: &str, url: &str, headers: &[(String, String)], body: &str) -> ScriptAnswer;
}

/// Provides the shells of nodes.
pub trait Shells: Send + Sync {
    /// Returns the shell of a node. `ssh` is the name that ssh uses for the node. The connection is opened
    /// with the first command.
    fn on(&self, ssh: &str) -> Arc<dyn Shell>;
    /// Returns the shell of the local host.
    fn here(&self) -> Arc<dyn Shell>;
    /// Lets the nodes refuse the changes of earlier owners. `mark` starts with a number that grows with each owner, and `file` has
    /// the highest one. Simulated nodes ignore it, because only one process can reach them.
    fn refuse_earlier(&self, _file: &str, _mark: &str) {}
    /// Reports how a command in a systemd unit has ended, for the journal and the command log.
    fn unit_has_ended(&self, _ssh: &str, _unit: &str, _output: &Output) {}
}

/// Runs commands on one host. Each call is one round trip.
#[async_trait]
pub trait Shell: Send + Sync {
    /// Runs a command to its end. A program that ran is `Ok`, whatever its exit code is. The output is text:
    /// some shells drop NUL bytes and the newlines at the end.
    async fn run(&self, command: &Command) -> Result<Output, ShellError>;

    /// Reads a whole file as root. Returns `Ok(None)` if the file does not exist.
    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError>;

    /// Replaces a file atomically as root. `mode` is the same as for `chmod`.
    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError>;

    /// Like [`Shell::write`], but with the content of a local file. The real shells stream it, so after an error, `path` can be
    /// incomplete.
    async fn upload(&self, from: &Path, path: &str, mode: u32) -> Result<(), ShellError> {
        let content = file::read(from).map_err(|error| ShellError::unreadable(from, &error))?;
        self.write(path, &content, mode).await
    }

    /// Copies a file from the shell's host, where it is read as root, to a new file on the local host. The
    /// new file has mode 0600, and is synced and then renamed into place. With an encryption, the unencrypted
    /// content is never stored on the local host. Returns the size of the new file in bytes.
    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError>;

    /// Runs a command at most once. A marker file on the host records that the command was started
    /// ([`STARTED`]) and that it ended with exit code 0 ([`SUCCEEDED`]). A command that failed may run again.
    async fn once(&self, command: &Command, marker: &str) -> Result<OnceOutput, ShellError> {
        if let Some(text) = self.read(marker).await?.filter(|text| !text.starts_with(NOT_STARTED.as_bytes()))
        {
            return Ok(OnceOutput::StartedBefore(String::from_utf8_lossy(&text).into_owned()));
        }
        let note = async |word: &str| self.write(marker, format!("{word}\n").as_bytes(), 0o600).await;
        note(STARTED).await?;
        let ended = self.run(command).await;
        match &ended {
            Ok(output) => note(if output.ok() { SUCCEEDED } else { NOT_STARTED }).await?,
            Err(ShellError::Lost { .. }) => {}
            Err(_) => note(NOT_STARTED).await?,
        }
        ended.map(OnceOutput::Ran)
    }
}

/// Encrypts files while they are fetched.
pub trait Encryption: Send + Sync {
    /// Starts a file. Everything that is written to the returned writer arrives encrypted in `out`.
    fn writer<'a>(&self, out: Box<dyn Write + Send + 'a>) -> io::Result<Box<dyn EncryptingWriter + 'a>>;
}

/// A file that is being encrypted.
pub trait EncryptingWriter: Write + Send {
    /// Writes the end of the file. A file without its end cannot be decrypted.
    fn finish(self: Box<Self>) -> io::Result<()>;
}

/// Encrypts content that is already in memory.
pub fn encrypt(encryption: &dyn Encryption, content: &[u8]) -> io::Result<Vec<u8>> {
    let mut out = Vec::new();
    let mut writer = encryption.writer(Box::new(&mut out))?;
    writer.write_all(content)?;
    writer.finish()?;
    Ok(out)
}

/// The result of a command that runs at most once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OnceOutput {
    /// The command has run now.
    Ran(Output),
    /// The command was not run, because it had been started before. Contains the text of the marker file.
    StartedBefore(String),
}

/// The first line of a marker file: the command was started.
pub const STARTED: &str = "begun";
/// The first line of a marker file: the command ended with exit code 0.
pub const SUCCEEDED: &str = "ended";
/// The first line of a marker file: the command may run.
pub const NOT_STARTED: &str = "none";

/// A command: a program with its arguments, without shell syntax.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Command {
    /// The program and its arguments. The shell port quotes them.
    pub argv: Vec<String>,
    /// The environment variables, which are set inside sudo.
    pub env: Vec<(String, String)>,
    /// A directory with binaries that comes first in the search path, or an empty string.
    pub tools: String,
    /// Whether the command needs root. The port adds `sudo -n` if the login user is not root.
    pub root: bool,
    /// Whether the command may change anything. A read-only port refuses such commands.
    pub changes: bool,
    /// The standard input of the command.
    pub stdin: Vec<u8>,
    /// Whether its output can contain a secret that kup cannot mask. The logs then omit the output.
    pub sensitive: bool,
    /// For `systemd-run`: whether the unit gets the umask of the other commands.
    pub passes_umask: bool,
}

impl Command {
    /// Creates a command that only reads.
    pub fn read<S: Into<String>>(argv: impl IntoIterator<Item = S>) -> Command {
        Command { argv: argv.into_iter().map(Into::into).collect(), ..Command::default() }
    }

    /// Creates a command that changes something and runs as root.
    pub fn change<S: Into<String>>(argv: impl IntoIterator<Item = S>) -> Command {
        Command { root: true, changes: true, ..Command::read(argv) }
    }

    /// Makes the command run as root.
    pub fn as_root(self) -> Command {
        Command { root: true, ..self }
    }

    /// Adds an environment variable.
    pub fn with_env(mut self, name: &str, value: &str) -> Command {
        self.env.push((name.to_string(), value.to_string()));
        self
    }
}

/// The result of a command.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Output {
    /// The exit code, or 128 + n if signal n ended the command.
    pub code: i32,
    /// The standard output. Bytes that are not UTF-8 are replaced.
    pub stdout: String,
    /// The standard error output. Bytes that are not UTF-8 are replaced.
    pub stderr: String,
}

impl Output {
    /// Returns whether the exit code is 0.
    pub fn ok(&self) -> bool {
        self.code == 0
    }

    /// Returns what kup shows and stores if the output is sensitive.
    pub fn hidden(&self) -> Output {
        Output { code: self.code, stdout: "(sensitive output)".to_string(), stderr: String::new() }
    }
}

/// The reason why a command has no exit code.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ShellError {
    /// The command was not started.
    #[error("cannot reach {host}: {reason}")]
    Unreachable {
        /// The host.
        host: String,
        /// The message of ssh.
        reason: String,
        /// A command with which the user can try the same connection; may be empty.
        by_hand: String,
        /// The cause of the failed connection.
        obstacle: SshFault,
    },
    /// The connection was lost while the command ran, so its result is unknown.
    #[error("lost the connection to {host} while running a command: {reason}")]
    Lost {
        /// The host.
        host: String,
        /// The message of ssh.
        reason: String,
    },
    /// The port refuses the operation, for example a change while planning, or a file that cannot be written.
    #[error("{0}")]
    Refused(String),
}

impl ShellError {
    /// Returns the error for a local file that cannot be read.
    pub fn unreadable(path: &Path, error: &io::Error) -> ShellError {
        ShellError::Refused(format!("cannot read `{}`: {error}", path.display()))
    }
}

/// A clock. The real one is that of the system. The simulated one jumps to the next deadline when all tasks are idle.
#[async_trait]
pub trait Clock: Send + Sync {
    /// Returns the time since an arbitrary fixed point. It never decreases.
    fn now(&self) -> Duration;
    /// Returns the time since the Unix epoch.
    fn wall(&self) -> Duration;
    /// Waits for the given time.
    async fn sleep(&self, time: Duration);
}

/// Where to look if the API does not answer before a run. kup does not know the names of the nodes then.
pub const WITHOUT_API: &str =
    "if kubectl also fails, check the control plane nodes with `systemctl status kubelet` and `crictl ps -a`";

/// Returns the message of an API or a proxy as one line. More lines could look like the output of kup.
pub fn api_message(status: &kube::core::Status) -> String {
    join_lines(&status.message.replace('\r', "\n"), " / ")
}

/// Joins the lines of a text that are not empty.
pub(crate) fn join_lines(text: &str, separator: &str) -> String {
    text.lines().map(str::trim).filter(|line| !line.is_empty()).collect::<Vec<_>>().join(separator)
}
