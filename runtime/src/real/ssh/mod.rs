//! Access to nodes through ssh. This uses the user's own ssh program with its configuration, agent and jump
//! hosts, and always checks host keys. Each node has one connection, which is opened when it is first needed,
//! and then kept.

mod bastion;
mod connection;
mod control_master;
mod fence;
mod frame;
mod login_gate;
mod persistent_shell;
mod powershell;
pub(super) mod quote;
mod socket_folder;
mod sudo;

use std::borrow::Cow;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Once, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use tokio::runtime::Handle;
use tokio::sync::{OnceCell, Semaphore};
use tokio::time::timeout;

use self::bastion::{Bastions, LoginRefusal};
use self::connection::{CommandInput, SshConnection, SshError, no_exit_code};
use self::control_master::{IDLE_TIMEOUT, SshTarget};
use self::fence::FencingToken;
use self::login_gate::LoginGate;
use self::persistent_shell::{RawOutput, random};
use self::quote::Invocation;
use self::socket_folder::SocketFolder;
use self::sudo::Sudo;
use super::local::{LocalHost, PartialFile};
use crate::address::Address;
use crate::port::{Command, Encryption, OnceOutput, Output, Shell, ShellError, Shells, SshFault};
use crate::secret;
use crate::waits::NamedWait;

pub use self::sudo::SudoPasswords;

/// The maximum number of channels per connection. sshd allows 10 unless `MaxSessions` has another value, and
/// a cancelled command may still use one.
const MAX_CHANNELS: usize = 8;
/// The maximum number of connections that are opened at the same time. Most of that time they only wait for
/// the other side, and for acknowledgements that TCP delays.
const MAX_CONNECTING: usize = 64;
/// How long a login is retried that sshd rejects because there are too many at once.
const CROWDED_TIMEOUT: Duration = Duration::from_secs(30);
/// How long these retries are silent. A crowded sshd usually accepts the login sooner.
const SILENT_RETRIES: Duration = Duration::from_secs(2);
/// The maximum delay before the first of these retries. It doubles with each retry, up to four seconds.
const FIRST_DELAY: Duration = Duration::from_millis(250);
/// How long no other login is tried after a host, or the bastion that leads to it, has refused one. Later it
/// is tried again, because the key may be renewed while a run continues.
const REFUSAL_MEMORY: Duration = Duration::from_secs(60);
/// How long other logins at a bastion wait for the first one.
const FIRST_LOGIN_TIMEOUT: Duration = Duration::from_secs(10);

/// A function that shows a warning to the user.
type Warn = Arc<dyn Fn(&str) + Send + Sync>;

/// The options for connecting to nodes.
#[derive(Clone, Default)]
pub struct SshOptions {
    /// The file for `ssh -F`, instead of the user's own configuration.
    pub config: Option<PathBuf>,
    /// The directory below which the control sockets are created. It should be in memory, like
    /// `$XDG_RUNTIME_DIR`. If it does not exist or its path is too long, /tmp is used.
    pub sockets: Option<PathBuf>,
    /// The passwords for nodes whose sudo asks for one.
    pub passwords: SudoPasswords,
    /// Receives the reason why connecting takes long.
    pub warn: Option<Warn>,
}

/// The shells of all nodes and of the local host.
pub struct SshShells {
    shared: Arc<SharedSshState>,
    nodes: Mutex<HashMap<String, Arc<SshShell>>>,
}

/// The data that the shells of all nodes share.
struct SharedSshState {
    options: SshOptions,
    /// The directory of the control sockets.
    sockets: OnceCell<SocketFolder>,
    connecting: Semaphore,
    bastions: Bastions,
    /// One warning about retries is enough, because all nodes usually have the same proxy.
    retry_warning: Once,
    /// Protects the nodes from earlier processes of the run, if there can be any.
    fence: Mutex<Option<FencingToken>>,
    /// The connections that are no longer used.
    unused: Mutex<Vec<SshConnection>>,
}

/// The shell of one node.
struct SshShell {
    /// The name that ssh uses for the node.
    name: String,
    channels: Semaphore,
    connection: tokio::sync::Mutex<Option<SshConnection>>,
    logins: LoginGate<LoginRefusal>,
    /// sudo with a password. Without a password, sudo must not ask for one.
    sudo: Option<Sudo>,
    /// The answer of the first sudo without a password, if it has asked for one. Each further call could count as a failed login.
    first_refusal: OnceLock<Option<RawOutput>>,
    // This field comes after the connection, because the last owner deletes the directory.
    shared: Arc<SharedSshState>,
}

/// A connection, and the output of the command that was sent along with its greeting.
type NewConnection = (SshConnection, Option<RawOutput>);

impl SshShells {
    /// Creates the shells. Connections are opened later.
    pub fn new(options: SshOptions) -> SshShells {
        let shared = SharedSshState {
            options,
            sockets: OnceCell::new(),
            connecting: Semaphore::new(MAX_CONNECTING),
            bastions: Bastions::default(),
            retry_warning: Once::new(),
            fence: Mutex::default(),
            unused: Mutex::default(),
        };
        SshShells { shared: Arc::new(shared), nodes: Mutex::default() }
    }
}

impl Shells for SshShells {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        let mut nodes = self.nodes.lock().unwrap_or_else(PoisonError::into_inner);
        let shell = nodes.entry(ssh.to_string()).or_insert_with(|| {
            Arc::new(SshShell {
                name: ssh.to_string(),
                channels: Semaphore::new(MAX_CHANNELS),
                connection: tokio::sync::Mutex::default(),
                logins: LoginGate::default(),
                sudo: self.shared.options.passwords.on(ssh),
                first_refusal: OnceLock::new(),
                shared: self.shared.clone(),
            })
        });
        shell.clone()
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(LocalHost)
    }

    fn refuse_earlier(&self, file: &str, mark: &str) {
        *self.shared.fence.lock().unwrap_or_else(PoisonError::into_inner) =
            Some(FencingToken::new(file, mark));
    }
}

impl SharedSshState {
    /// Returns the directory of the control sockets. The first call creates it.
    async fn sockets(&self) -> std::io::Result<&Path> {
        let create = async || match self.options.sockets.as_deref().map(SocketFolder::create) {
            Some(Ok(in_memory)) => Ok(in_memory),
            Some(Err(_)) | None => SocketFolder::create(Path::new("/tmp")),
        };
        self.sockets.get_or_try_init(create).await.map(SocketFolder::path)
    }
}

impl Drop for SharedSshState {
    /// Closes the connections in the background. They may end only after kup itself.
    fn drop(&mut self) {
        drop(self.sockets.take());
        let unused = std::mem::take(self.unused.get_mut().unwrap_or_else(PoisonError::into_inner));
        unused.iter().for_each(|connection| connection.master.lower_priority());
        if let Ok(runtime) = Handle::try_current() {
            runtime.spawn(async move {
                tokio::time::sleep(IDLE_TIMEOUT).await;
                drop(unused);
            });
        }
    }
}

impl Drop for SshShell {
    fn drop(&mut self) {
        let connection = self.connection.get_mut().take();
        self.shared.unused.lock().unwrap_or_else(PoisonError::into_inner).extend(connection);
    }
}

impl SshShell {
    fn unreachable(&self, reason: impl Into<String>) -> ShellError {
        self.not_connected((SshFault::NoAnswer, reason.into()))
    }

    fn not_connected(&self, (obstacle, reason): LoginRefusal) -> ShellError {
        // ssh takes `ann:PASSWORD` for the name of a user, and repeats it when the login fails.
        let address = Address(&self.name);
        let reason = match self.name.rsplit_once('@').filter(|_| address.has_login()) {
            Some((login, _)) => reason.replace(login, secret::MASK),
            None => reason,
        };
        ShellError::Unreachable { host: address.to_string(), reason, by_hand: self.by_hand(""), obstacle }
    }

    fn error(&self, error: SshError) -> ShellError {
        match error {
            SshError::NotStarted(reason) => self.unreachable(reason),
            SshError::Lost(reason) => ShellError::Lost { host: self.name.clone(), reason },
            SshError::Output(reason) => ShellError::Refused(reason),
        }
    }

    /// Returns the command with which a user can connect in the same way as kup.
    fn by_hand(&self, options: &str) -> String {
        let quoted = |word: &str| shlex::try_quote(word).unwrap_or(word.into()).into_owned();
        let config = self.shared.options.config.as_deref();
        let config = config.map_or(String::new(), |file| format!("-F {} ", quoted(&file.to_string_lossy())));
        format!("ssh {config}{options}{}", quoted(&Address(&self.name).to_string()))
    }

    /// Returns a connection that works. If it is new, the command `first` is sent along with the greeting.
    async fn connection(&self, first: Option<Invocation>) -> Result<NewConnection, ShellError> {
        let mut connection = self.connection.lock().await;
        if let Some(open) = &*connection
            && open.is_alive().await
        {
            return Ok((open.clone(), None));
        }
        *connection = None;
        let (open, output) = self.connect(first.as_ref()).await?;
        *connection = Some(open.clone());
        Ok((open, output))
    }

    async fn connect(&self, first: Option<&Invocation>) -> Result<NewConnection, ShellError> {
        // ssh would treat such a name as an option, for example `-oProxyCommand=..`.
        if self.name.is_empty() || self.name.starts_with('-') || self.name.contains(char::is_whitespace) {
            return Err(ShellError::Refused(format!(
                "`{}` is not a valid host name",
                self.name.escape_debug()
            )));
        }

        let login = self.logins.attempt(REFUSAL_MEMORY).await.map_err(|why| self.not_connected(why))?;
        let config = self.shared.options.config.as_deref();
        let bastion = self.shared.bastions.of(&self.name, config).await;
        let at_bastion = match &bastion {
            // After this time, the login no longer waits for the first one.
            Some(bastion) => timeout(FIRST_LOGIN_TIMEOUT, bastion.gate.attempt(REFUSAL_MEMORY)).await.ok(),
            None => None,
        };
        let at_bastion = at_bastion.transpose().map_err(|why| self.not_connected(why))?;

        let folder = self.shared.sockets().await;
        let folder = folder.map_err(|e| self.unreachable(format!("cannot create a control socket: {e}")))?;
        let (_turn, proxy) = match &bastion {
            Some(bastion) => (bastion.turn().await, bastion.shared_command(config, folder).await),
            None => (None, None),
        };
        let _permit = self.shared.connecting.acquire().await.map_err(|e| self.unreachable(e.to_string()))?;

        let target = SshTarget { host: &self.name, config, folder, proxy };
        let warn = |said: &str| self.warn_of_retries(said);
        // The connect timeout applies to each hop, and a proxy command has none. This limits the total time.
        let connected = timeout(Duration::from_secs(60), connect(&target, first, warn)).await;

        if let Some(attempt) = at_bastion {
            match &connected {
                Ok(Err(said)) if bastion::is_refused_by_bastion(said) => {
                    let why = format!(
                        "not attempted: the same bastion already rejected the SSH credentials for {}",
                        self.name
                    );
                    attempt.refused((bastion::refusal(said, Address(&self.name).host()).0, why)).await;
                }
                _ => attempt.accepted().await,
            }
        }

        match connected {
            Ok(Err(said)) => {
                let mut why = bastion::refusal(&said, Address(&self.name).host());
                if why.0 == SshFault::UnknownKey && bastion::discards_keys(&self.name, config).await {
                    why.0 = SshFault::DiscardedKey;
                }
                if bastion::is_refused(&said) {
                    login.refused(why.clone()).await;
                }
                Err(self.not_connected(why))
            }
            Ok(Ok((connection, _))) if connection.login_shell.ends_with("csh") => {
                let reason =
                    format!("the login shell is {}, which kup does not support", connection.login_shell);
                login.refused((SshFault::CShell, reason.clone())).await;
                Err(self.not_connected((SshFault::CShell, reason)))
            }
            Ok(Ok(connected)) => Ok(connected),
            Err(_) => Err(self.unreachable(format!(
                "no working shell after 60 s; `{} true` must work",
                self.by_hand("-o BatchMode=yes ")
            ))),
        }
    }

    /// Reports that a login is retried. To kup, a proxy command that fails looks like a crowded sshd.
    fn warn_of_retries(&self, said: &str) {
        let Some(warn) = &self.shared.options.warn else { return };
        self.shared.retry_warning.call_once(|| {
            warn(&format!(
                "the connection to {} was closed before authentication; retrying for {} s: {said}; `{} true` shows why",
                self.name,
                CROWDED_TIMEOUT.as_secs(),
                self.by_hand("-v ")
            ));
        });
    }

    /// Returns whether the login is root. If sudo needs a password to become root, the command runs as root with the
    /// returned sudo.
    async fn login(&self, open: &SshConnection, as_root: bool) -> Result<(bool, Option<&Sudo>), ShellError> {
        match (&open.is_root, &self.sudo) {
            (Ok(false), Some(sudo)) if as_root => Ok((true, Some(sudo))),
            (Ok(is_root), _) => Ok((*is_root, None)),
            (Err(reason), _) => {
                // The next command opens a new connection to find out.
                *self.connection.lock().await = None;
                Err(self.unreachable(reason))
            }
        }
    }

    /// Runs a command. `invocation` creates its command line, and receives whether the login is root.
    async fn output(
        &self,
        command: &Command,
        invocation: impl Fn(bool) -> Result<Invocation, ShellError>,
    ) -> Result<RawOutput, ShellError> {
        let _wait = NamedWait::begin(|| self.name.clone());
        let _channel = self.channels.acquire().await.map_err(|e| self.unreachable(e.to_string()))?;
        // Files that all users can read have the same content for each login, and reading them is fast.
        let first = Some(invocation(true)?).filter(|first| !command.root && first.is_cat());
        let connection = match self.connection(first).await? {
            (_, Some(output)) => return Ok(output),
            (connection, None) => connection,
        };
        let (is_root, sudo) = self.login(&connection, command.root).await?;
        let lacks_password = command.root && !is_root;
        if lacks_password && let Some(Some(refusal)) = self.first_refusal.get() {
            return Ok(refusal.clone());
        }

        let output =
            connection.run(invocation(is_root)?, sudo, &command.stdin).await.map_err(|e| self.error(e))?;
        if lacks_password {
            self.first_refusal.get_or_init(|| sudo::demands_password(&output).then(|| output.clone()));
        }
        Ok(output)
    }

    async fn run_raw(&self, command: &Command) -> Result<RawOutput, ShellError> {
        if powershell::is_command(command) {
            return self.on_windows(&[powershell::line(command)?]).await;
        }
        let command = if command.passes_umask { &quote::with_umask(command) } else { command };
        let command = self.fenced(command)?;
        let output = self.output(&command, |is_root| Invocation::new(&command, is_root)).await?;
        fence::accepted(&self.name, output)
    }

    /// Runs a command whose input or output can be too large for the memory.
    async fn stream(
        &self,
        command: &Command,
        stdin: CommandInput<'_>,
        file: Option<&mut PartialFile>,
    ) -> Result<RawOutput, ShellError> {
        let command = self.fenced(command)?;
        let _channel = self.channels.acquire().await.map_err(|e| self.unreachable(e.to_string()))?;
        let (connection, _) = self.connection(None).await?;
        let (is_root, sudo) = self.login(&connection, command.root).await?;

        let output = connection.run_in_channel(Invocation::new(&command, is_root)?, sudo, stdin, file).await;
        fence::accepted(&self.name, output.map_err(|e| self.error(e))?)
    }

    /// Adds a check to a command that an earlier process of the run must not start.
    fn fenced<'c>(&self, command: &'c Command) -> Result<Cow<'c, Command>, ShellError> {
        let fence = self.shared.fence.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(checked) = fence.as_ref().and_then(|fence| fence.around(command)) else {
            return Ok(Cow::Borrowed(command));
        };
        quote::words(command, true)?; // refuses invalid programs
        Ok(Cow::Owned(checked))
    }

    /// Runs command lines on Windows until one of them fails. Returns the output of the last one.
    async fn on_windows(&self, lines: &[String]) -> Result<RawOutput, ShellError> {
        let _channel = self.channels.acquire().await.map_err(|e| self.unreachable(e.to_string()))?;
        let (connection, _) = self.connection(None).await?;
        let mut last = (0, Vec::new(), Vec::new());
        for line in lines {
            let ended = connection.run_line(line).await;
            let (code, output, errors) = ended.map_err(|e| self.error(e))?;
            last = match powershell::ended(&output) {
                Some((code, output)) => (code, output, powershell::after_start(&errors).to_vec()),
                // There is no PowerShell, or it was killed.
                None if code != 0 && !powershell::has_started(&output) => (127, Vec::new(), errors),
                None => return Err(self.error(no_exit_code())),
            };
            if last.0 != 0 {
                break;
            }
        }
        Ok(last)
    }
}

/// Connects, and retries if the server has rejected the login because there were too many at once.
async fn connect(
    target: &SshTarget<'_>,
    first: Option<&Invocation>,
    warn: impl Fn(&str),
) -> Result<NewConnection, String> {
    let mut longest = FIRST_DELAY;
    let started = Instant::now();
    let connected = loop {
        match target.connect_with_shell(first).await {
            // The random delay prevents all rejected logins from being retried at the same moment.
            Err(e) if bastion::is_crowded(&e) && started.elapsed() < CROWDED_TIMEOUT => {
                if started.elapsed() >= SILENT_RETRIES {
                    warn(&e);
                }
                tokio::time::sleep(longest.mul_f64(random() as f64 / u64::MAX as f64)).await;
                longest = (longest * 2).min(FIRST_DELAY * 16);
            }
            connected => break connected?,
        }
    };
    if let Some((master, greeting)) = connected {
        let mut connection = SshConnection::new(master, Some(greeting.shell));
        connection.is_root = Ok(greeting.user == "0");
        connection.login_shell = greeting.login_shell;
        return Ok((connection, greeting.first));
    }
    // There is no POSIX shell, so this may be Windows.
    match SshConnection::new(target.connect().await?, None).find_user().await {
        Ok(connection) => Ok((connection, None)),
        Err(SshError::NotStarted(e) | SshError::Lost(e) | SshError::Output(e)) => Err(e),
    }
}

#[async_trait]
impl Shell for SshShell {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        Ok(text(self.run_raw(command).await?))
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        let output = if powershell::is_path(path) {
            self.on_windows(&[powershell::read(path)?]).await?
        } else {
            let cat = quote::cat(path)?;
            self.output(&cat, |is_root| Invocation::bytes(&cat, is_root)).await?
        };
        let failed = |errors: &[u8]| failed("read", path, &self.name, errors);
        match output {
            (0, encoded, _) if powershell::is_path(path) => {
                powershell::content(&encoded).map(Some).ok_or_else(|| failed(b"the content is not base64"))
            }
            (0, content, _) => Ok(Some(content)),
            (quote::MISSING, _, _) => Ok(None),
            (_, _, errors) => Err(failed(&errors)),
        }
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        let (code, _, errors) = match powershell::is_path(path) {
            true => self.on_windows(&powershell::write(path, content)?).await?,
            false => self.run_raw(&quote::replace(path, content, mode)?).await?,
        };
        if code == 0 { Ok(()) } else { Err(failed("write", path, &self.name, &errors)) }
    }

    async fn upload(&self, from: &Path, path: &str, mode: u32) -> Result<(), ShellError> {
        let mut source = tokio::fs::File::open(from).await.map_err(|e| ShellError::unreadable(from, &e))?;
        let (code, _, errors) = self.stream(&quote::replace(path, &[], mode)?, &mut source, None).await?;
        if code == 0 { Ok(()) } else { Err(failed("write", path, &self.name, &errors)) }
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        let mut part = PartialFile::create(into, encryption).await?;
        match self.stream(&quote::cat(path)?, &mut tokio::io::empty(), Some(&mut part)).await? {
            (0, _, _) => part.commit(0o600).await,
            (quote::MISSING, _, _) => {
                Err(ShellError::Refused(format!("file not found on {}: `{path}`", self.name)))
            }
            (_, _, errors) => Err(failed("read", path, &self.name, &errors)),
        }
    }

    async fn once(&self, command: &Command, marker: &str) -> Result<OnceOutput, ShellError> {
        let command = self.fenced(command)?;
        let output = self.output(&command, |is_root| Invocation::once(&command, marker, is_root)).await?;
        let output = text(fence::accepted(&self.name, output)?);
        let errors = output.stderr.clone();
        quote::once_output(output).ok_or_else(|| failed("keep", marker, &self.name, errors.as_bytes()))
    }
}

fn text((code, stdout, stderr): RawOutput) -> Output {
    let text = |bytes: Vec<u8>| String::from_utf8_lossy(&bytes).into_owned();
    Output { code, stdout: text(stdout), stderr: text(stderr) }
}

fn failed(what: &str, path: &str, host: &str, errors: &[u8]) -> ShellError {
    let errors = String::from_utf8_lossy(errors);
    ShellError::Refused(format!("cannot {what} `{path}` on {host}: {}", errors.trim()))
}
