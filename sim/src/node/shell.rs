//! The shells of the simulation: one per node, like an ssh connection, and one for the computer that runs
//! kup. The latter keeps written files in memory, and reads only scripts next to the playbook from the real
//! disk. A command that changes something continues even if the caller stops waiting.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use runtime::port::{Command, Encryption, Output, Shell, ShellError, Shells};

use super::command::sh::{self, Machine};
use super::command::{self, coreutils};
use super::files::{Files, folder_of};
use super::power::power_off;
use super::process::{CommandResult, Process};
use super::{CommandRecord, windows};
use crate::faults::{FaultKind, stale_reports};
use crate::helm::helm;
use crate::managed;
use crate::scenario::{self, LOCAL};
use crate::world::{Shared, lock};

/// How long ssh tries to connect to a node that does not respond.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time after which fault F40 breaks the connection.
const BREAKS_AFTER: Duration = Duration::from_secs(1);
/// Fault F42 occurs during one of about this number of changes, if its moment is random.
const CHANGES_PER_CRASH: u64 = 5;
/// The simulation reads no larger file from the real disk. The snapshot of a real etcd can have gigabytes.
const LARGEST_IMPORT: u64 = 64 << 20;

/// The shells of all nodes, and of the computer that runs kup.
pub(crate) struct NodeShells(pub(crate) Shared);

impl Shells for NodeShells {
    fn on(&self, ssh: &str) -> Arc<dyn Shell> {
        Arc::new(SshShell { shared: self.0.clone(), node: ssh.to_string() })
    }

    fn here(&self) -> Arc<dyn Shell> {
        Arc::new(LocalShell { shared: self.0.clone() })
    }
}

/// The shell of a node over ssh.
struct SshShell {
    shared: Shared,
    node: String,
}

impl SshShell {
    async fn connect(&self) -> Result<Process, ShellError> {
        let host = &self.node;
        let unreachable = |reason| ShellError::Unreachable {
            host: host.clone(),
            reason,
            by_hand: format!("ssh {host}"),
            obstacle: runtime::port::Obstacle::NoAnswer,
        };
        let timed_out = || unreachable(format!("ssh: connect to host {host} port 22: Connection timed out"));
        let Some(process) = Process::begin(&self.shared, host) else {
            if !lock(&self.shared).nodes.contains_key(host) {
                let reason = format!("ssh: Could not resolve hostname {host}: Name or service not known");
                return Err(unreachable(reason));
            }
            tokio::time::sleep(CONNECT_TIMEOUT).await;
            return Err(timed_out());
        };
        // Hundreds of thousands of commands run in a large cluster. To wait a few milliseconds for each would take seconds.
        if !process.world(|w| w.store.has_many_pods()) {
            process.busy(4, 6).await.map_err(|_| timed_out())?;
        }
        Ok(process)
    }

    /// Applies faults F56 and F57. Returns whether the node is gone.
    fn disappears(&self, process: &Process) -> bool {
        let is_removed = process.fault_occurs(FaultKind::RemovedNode);
        let is_lost = process.fault_occurs(FaultKind::LostHost);
        if is_removed || is_lost {
            process.world(|w| power_off(w, &self.node));
        }
        if is_removed {
            process.world(|w| w.store.remove("nodes", "", &self.node));
        }
        is_removed || is_lost
    }

    /// Applies fault F42. Returns whether kup has ended.
    fn has_crashed(&self, process: &Process) -> bool {
        let Some(crash) = process.world(|w| w.on_crash.clone()) else { return false };
        let is_first = process.world(|w| w.crashes_at_first_change);
        let occurs = process.on(|n| {
            n.fault(FaultKind::Crash).is_some()
                && (is_first || n.random.below(CHANGES_PER_CRASH) == 0)
                && n.fault_occurs(FaultKind::Crash)
        });
        if occurs {
            crash();
        }
        occurs
    }

    fn lost(&self, reason: &str) -> ShellError {
        ShellError::Lost { host: self.node.clone(), reason: reason.to_string() }
    }
}

#[async_trait]
impl Shell for SshShell {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        // Released versions did not send this query of the inventory. It takes no time, so that their runs repeat exactly.
        if command.argv.last().is_some_and(|last| last == "ExecStart,FragmentPath,EnvironmentFiles")
            && let Some(process) = Process::begin(&self.shared, &self.node)
        {
            return run_recorded(&process, command).await.map_err(|_| self.lost("the host is down"));
        }
        let process = self.connect().await?;
        let closed = || self.lost(&format!("Connection to {} closed by remote host.", self.node));
        if !command.changes {
            return run_recorded(&process, command).await.map_err(|_| closed());
        }
        if self.disappears(&process) {
            return Err(self.lost("client_loop: send disconnect: Broken pipe"));
        }
        let own = process.clone();
        let changing = command.clone();
        let mut running = tokio::spawn(async move { run_recorded(&own, &changing).await });
        if self.has_crashed(&process) {
            return std::future::pending().await;
        }
        if process.on(|n| n.fault(FaultKind::LostConnection).is_some_and(|fault| fault.occurrences == 0)) {
            let begins = command.argv.iter().any(|word| word.contains("systemd-run"));
            match tokio::time::timeout(BREAKS_AFTER, &mut running).await {
                Ok(Ok(ended)) if !begins => return ended.map_err(|_| closed()),
                Ok(Err(_)) => return Err(closed()),
                // The command continues on the node, but the caller does not get its result.
                Ok(Ok(_)) | Err(_) => {
                    process.fault_occurs(FaultKind::LostConnection);
                    return Err(self.lost("client_loop: send disconnect: Broken pipe"));
                }
            }
        }
        running.await.ok().and_then(Result::ok).ok_or_else(closed)
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        let process = self.connect().await?;
        Ok(process.on(|n| n.files.read(&windows::unix_path(n, path)).map(<[u8]>::to_vec)))
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        let process = self.connect().await?;
        let at = process.now();
        process.on(|node| {
            let stored = windows::unix_path(node, path);
            let has_folder = node.windows || node.files.has_folder(folder_of(&stored));
            let code = Some(i32::from(!has_folder));
            node.transcript.push(CommandRecord { at, line: format!("write {path}"), code });
            if !has_folder {
                let why = format!("sh: 1: cannot create {path}.kup-new: Directory nonexistent");
                return Err(ShellError::Refused(format!("cannot write `{path}` on {}: {why}", self.node)));
            }
            node.files.write(&stored, content, mode);
            Ok(())
        })
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        save(&self.shared, path, into, self.read(path).await?, encryption)
    }
}

/// Saves a fetched file on the computer that runs kup. Returns its size.
fn save(
    shared: &Shared,
    from: &str,
    into: &Path,
    content: Option<Vec<u8>>,
    encryption: Option<&dyn Encryption>,
) -> Result<u64, ShellError> {
    let Some(mut content) = content else {
        return Err(ShellError::Refused(format!("cat: {from}: No such file or directory")));
    };
    if let Some(encryption) = encryption {
        content = runtime::port::encrypt(encryption, &content)
            .map_err(|error| ShellError::Refused(format!("cannot encrypt the file: {error}")))?;
    }
    let size = content.len() as u64;
    lock(shared).local_files.write(&into.to_string_lossy(), content, 0o600);
    Ok(size)
}

/// Runs a command on a node. Adds it to the node's transcript if it can change something.
pub(super) async fn run_recorded(process: &Process, command: &Command) -> CommandResult {
    let argv: Vec<&str> = command.argv.iter().map(String::as_str).collect();
    let index = command.changes.then(|| {
        let line = shlex::try_join(argv.iter().copied()).unwrap_or_else(|_| argv.join(" "));
        let at = process.now();
        process.on(|n| {
            n.transcript.push(CommandRecord { at, line, code: None });
            n.transcript.len() - 1
        })
    });
    let ended = command::execute(process, &argv, command).await;
    if let Ok(output) = &ended
        && let Some(index) = index
    {
        process.on(|n| n.transcript[index].code = Some(output.code));
    }
    ended
}

/// The shell of the computer that runs kup.
struct LocalShell {
    shared: Shared,
}

impl LocalShell {
    fn files<T>(&self, act: impl FnOnce(&mut Files) -> T) -> T {
        act(&mut lock(&self.shared).local_files)
    }

    fn has(&self, path: &str) -> bool {
        self.files(|f| f.get(path).is_some()) || (path.contains('/') && Path::new(path).is_file())
    }

    /// Reads files from the real disk before `sha256sum`, because a snapshot can come from outside the simulation.
    fn import_files(&self, argv: &[&str]) {
        let ["sha256sum", paths @ ..] = argv else { return };
        for path in paths {
            if self.files(|f| f.get(path).is_none())
                && std::fs::metadata(path).is_ok_and(|file| file.len() < LARGEST_IMPORT)
                && let Ok(content) = std::fs::read(path)
            {
                self.files(|f| f.write(path, content, 0o600));
            }
        }
    }

    /// Returns the text of a file in the simulation, or else on the real disk.
    fn text(&self, path: &str) -> Option<String> {
        self.files(|f| f.text(path)).or_else(|| runtime::file::read_text(Path::new(path)).ok())
    }

    /// Runs a script. Unless a shell runs it, its output consists of the answers to its lines.
    async fn script(&self, argv: &[&str], command: &Command) -> Output {
        let start = argv.iter().rposition(|arg| sh::is_shell(arg)).map_or(argv.len(), |shell| shell + 1);
        let after_shell: Vec<&str> =
            argv[start..].iter().copied().skip_while(|arg| arg.starts_with('-')).collect();
        if let [path, args @ ..] = after_shell.as_slice()
            && let Some(text) = self.text(path)
        {
            return sh::run(Machine::Local(&self.shared), &text, args, command).await.unwrap_or_default();
        }
        let mut output = sh::assumed_result(Machine::Local(&self.shared), argv, command).await;
        let text: String =
            argv.iter().filter(|path| self.has(path)).filter_map(|path| self.text(path)).collect();
        for answer in text.lines().filter_map(|line| scenario::answer(&lock(&self.shared), LOCAL, line)) {
            output.stdout.push_str(&answer.stdout);
            output.stderr.push_str(&answer.stderr);
            output.code = answer.code;
        }
        output
    }

    /// Runs helm in its own task, so that it continues even if the caller stops waiting.
    async fn helm(&self, args: &[String]) -> Result<Output, ShellError> {
        let local = LocalShell { shared: self.shared.clone() };
        let read = move |path: &str| local.text(path);
        let running = tokio::spawn(helm(self.shared.clone(), args.to_vec(), read));
        let result =
            running.await.map_err(|_| ShellError::Refused("the simulated helm broke off".to_string()))?;
        Ok(result.unwrap_or_else(|output| output))
    }
}

#[async_trait]
impl Shell for LocalShell {
    async fn run(&self, command: &Command) -> Result<Output, ShellError> {
        let argv: Vec<&str> = command.argv.iter().map(String::as_str).collect();
        self.import_files(&argv);
        if let Some(output) = managed::run(&mut lock(&self.shared), &argv) {
            return Ok(output);
        }
        if let ["helm", ..] = argv.as_slice() {
            return self.helm(&command.argv[1..]).await;
        }
        if let Some(output) = self.files(|f| coreutils::run(f, &argv, &command.stdin)) {
            return Ok(output);
        }
        match argv.as_slice() {
            [shell, args @ ..] if sh::is_shell(shell) && args.first() == Some(&"-c") => {
                if command.changes {
                    stale_reports::occur(&mut lock(&self.shared), "");
                }
                // This computer never goes down.
                Ok(sh::shell(Machine::Local(&self.shared), args, command).await.unwrap_or_default())
            }
            // A script, or an interpreter with a script as argument.
            argv if argv.iter().any(|a| self.has(a)) => Ok(self.script(argv, command).await),
            argv => Ok(command::not_found(argv)),
        }
    }

    async fn read(&self, path: &str) -> Result<Option<Vec<u8>>, ShellError> {
        let kept = self.files(|f| f.read(path).map(<[u8]>::to_vec));
        // `/proc` describes the process of kup, for example the volumes of its pod.
        let is_real = !path.starts_with("/proc/");
        Ok(kept.or_else(|| is_real.then(|| runtime::file::read(Path::new(path)).ok()).flatten()))
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        self.files(|f| f.write(path, content, mode));
        Ok(())
    }

    async fn fetch(
        &self,
        path: &str,
        into: &Path,
        encryption: Option<&dyn Encryption>,
    ) -> Result<u64, ShellError> {
        save(&self.shared, path, into, self.read(path).await?, encryption)
    }
}
