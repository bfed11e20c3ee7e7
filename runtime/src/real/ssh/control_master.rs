//! The master of a connection: an ssh process in the background. Others use its connection through its
//! control socket.

use std::fs;
use std::io;
use std::num::NonZeroUsize;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use openssh::{ControlPersist, KnownHosts, Session, SessionBuilder};
use rustix::process::{Pid, setpriority_process};
use tokio::process::{Child, Command};

use super::connection::message;
use super::persistent_shell::{PersistentShell, ShellGreeting};
use super::quote::Invocation;
use super::socket_folder::TemporaryDir;
use crate::port::join_lines;

/// How long an unused connection stays open. ssh closes it without help, even after kup was killed. So kup
/// does not have to wait until fifty connections and their sshd processes have ended.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// The connect timeout of ssh, for each hop.
pub(super) const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The interval at which ssh checks whether a silent server is still alive.
pub(super) const ALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The lowest CPU priority (nice(1)).
const LOWEST_PRIORITY: i32 = 19;
/// The variable that makes ssh ask questions through the program `$SSH_ASKPASS` instead of the terminal (ssh(1)).
const ASKPASS_REQUIRE: &str = "SSH_ASKPASS_REQUIRE";
/// The exit code of ssh for its own errors (ssh(1)).
const SSH_FAILED: i32 = 255;

/// The settings for connecting to a node.
pub(super) struct SshTarget<'t> {
    pub(super) host: &'t str,
    /// The file for `ssh -F`.
    pub(super) config: Option<&'t Path>,
    /// The directory for the control socket.
    pub(super) folder: &'t Path,
    /// A proxy command that replaces the user's `ProxyJump`.
    pub(super) proxy: Option<&'t str>,
}

/// A master that stays open, even if it is idle for a long time.
pub(super) struct ControlMaster {
    /// The session for commands over this connection.
    pub(super) session: Arc<Session>,
    /// A client of the control socket that sends nothing. ssh counts it as a channel, and ends when it has no
    /// channels (channel_still_open in OpenSSH's channels.c).
    _held: UnixStream,
    /// The directory with the control socket and the log.
    _dir: TemporaryDir,
    /// The ssh process, if kup has started it itself.
    ssh: Option<Child>,
}

impl SshTarget<'_> {
    /// Connects, and starts a POSIX shell in the first session of the connection. The greeting and the
    /// command `first` are sent while ssh is still connecting, so they need no other channel and no extra
    /// time. Returns `None` if the node has no such shell.
    pub(super) async fn connect_with_shell(
        &self,
        first: Option<&Invocation>,
    ) -> Result<Option<(ControlMaster, ShellGreeting)>, String> {
        static MADE: AtomicUsize = AtomicUsize::new(0);
        let failed = |e: io::Error| format!("cannot start ssh: {e}");
        let dir = TemporaryDir(self.folder.join(MADE.fetch_add(1, Ordering::Relaxed).to_string()));
        fs::create_dir(&dir.0).map_err(|e| format!("cannot create a control socket: {e}"))?;
        let socket = dir.0.join("master");
        let log = dir.0.join("log");
        let mut ssh = self.command_with_shell(&socket, &log)?;
        // Starting a program blocks its thread for a millisecond or two. In separate tasks, several programs
        // can start in parallel on the worker threads that already exist.
        let started = tokio::spawn(async move { ssh.spawn() }).await;
        let mut ssh = started.map_err(|e| e.to_string())?.map_err(failed)?;
        let Ok(greeting) = PersistentShell::of(&mut ssh, first).await else {
            return match ssh.wait().await.map_err(failed)?.code() {
                Some(SSH_FAILED) => Err(reason(&log)),
                _ => Ok(None),
            };
        };
        let session = Session::resume_mux(socket.into_boxed_path(), Some(log.into_boxed_path()));
        Ok(Some((ControlMaster::new(session, dir, Some(ssh))?, greeting)))
    }

    /// Returns the ssh command of a master whose first session is a POSIX shell.
    fn command_with_shell(&self, socket: &Path, log: &Path) -> Result<Command, String> {
        let mut ssh = Command::new("ssh");
        // A proxy command, or the ssh that `ProxyJump` starts, writes its errors to stderr. ssh itself writes
        // them to the file of `-E`.
        let errors = fs::OpenOptions::new().create(true).append(true).open(log);
        let errors = errors.map_err(|e| format!("cannot create the SSH log file: {e}"))?;
        ssh.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors);
        // A separate process group, because input at the terminal is meant for kup.
        ssh.process_group(0).kill_on_drop(true);
        ssh.args(["-M", "-T", "-a", "-x", "-S"]).arg(socket).arg("-E").arg(log);
        ssh.args(["-o", "BatchMode=yes", "-o", "StrictHostKeyChecking=yes"]);
        ssh.args(["-o", "ControlPersist=no", "-o", "RemoteCommand=none"]);
        ssh.arg("-o").arg(format!("ConnectTimeout={}", CONNECT_TIMEOUT.as_secs()));
        ssh.arg("-o").arg(format!("ServerAliveInterval={}", ALIVE_INTERVAL.as_secs()));
        if let Some(config) = self.config {
            ssh.arg("-F").arg(config);
        }
        if let Some(proxy) = self.proxy {
            ssh.arg("-o").arg(format!("ProxyCommand={proxy}"));
        }
        // The ssh that `ProxyJump` starts does not inherit `BatchMode`. It would ask on kup's terminal from
        // the background, and wait forever.
        if std::env::var_os(ASKPASS_REQUIRE).is_none() {
            ssh.env(ASKPASS_REQUIRE, "force").env("SSH_ASKPASS", "false");
        }
        ssh.args([self.host, PersistentShell::LINE]);
        Ok(ssh)
    }

    /// Connects without starting a shell.
    pub(super) async fn connect(&self) -> Result<ControlMaster, String> {
        let mut builder = SessionBuilder::default();
        builder
            .known_hosts_check(KnownHosts::Strict)
            .connect_timeout(CONNECT_TIMEOUT)
            .server_alive_interval(ALIVE_INTERVAL)
            .control_directory(self.folder)
            .control_persist(ControlPersist::IdleFor(NonZeroUsize::MIN));
        if let Some(config) = self.config {
            builder.config_file(config);
        }
        let session = builder.connect_mux(self.host).await.map_err(|e| message(&e))?;
        let (socket, log) = session.detach();
        let dir = TemporaryDir(socket.parent().map(Path::to_path_buf).unwrap_or_default());
        ControlMaster::new(Session::resume_mux(socket, log), dir, None)
    }
}

/// Returns the error messages of ssh and of the programs on the way, on one line.
fn reason(log: &Path) -> String {
    let said = join_lines(&String::from_utf8_lossy(&fs::read(log).unwrap_or_default()), "; ");
    if said.is_empty() { format!("ssh exited with {SSH_FAILED} and no message") } else { said }
}

impl ControlMaster {
    fn new(session: Session, dir: TemporaryDir, ssh: Option<Child>) -> Result<ControlMaster, String> {
        let held = UnixStream::connect(session.control_socket());
        let held = held.map_err(|e| format!("no control socket: {e}"))?;
        Ok(ControlMaster { session: Arc::new(session), _held: held, _dir: dir, ssh })
    }

    /// Returns whether the connection still works.
    pub(super) async fn is_alive(&self) -> bool {
        self.session.check().await.is_ok()
    }

    /// Lowers the CPU priority of this ssh process, so that closing many connections does not delay the exit of kup.
    pub(super) fn lower_priority(&self) {
        let ssh = self.ssh.as_ref().and_then(|ssh| Pid::from_raw(i32::try_from(ssh.id()?).ok()?));
        if let Some(ssh) = ssh {
            let _ = setpriority_process(Some(ssh), LOWEST_PRIORITY);
        }
    }
}
