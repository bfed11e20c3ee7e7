//! The shell of a node, like an ssh connection. A command that changes something continues even if the caller stops waiting.

use std::path::Path;
use std::time::Duration;

use async_trait::async_trait;
use runtime::port::{Command, Encryption, Output, Shell, ShellError, SshFault};

use super::save;
use crate::command::run_recorded;
use crate::node::power::power_off;
use crate::node::process::Process;
use crate::node::windows;
use crate::world::files::folder_of;
use crate::world::{CommandRecord, FaultKind, SharedWorld, lock};

/// How long ssh tries to connect to a node that does not respond.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// The time after which fault F40 breaks the connection.
const BREAKS_AFTER: Duration = Duration::from_secs(1);
/// Fault F42 occurs during one of about this number of changes, if its moment is random.
const CHANGES_PER_CRASH: u64 = 5;

/// The shell of a node over ssh.
pub(super) struct SshShell {
    pub(super) shared: SharedWorld,
    pub(super) node: String,
}

impl SshShell {
    async fn connect(&self) -> Result<Process, ShellError> {
        let host = &self.node;
        let unreachable = |reason| ShellError::Unreachable {
            host: host.clone(),
            reason,
            by_hand: format!("ssh {host}"),
            obstacle: SshFault::NoAnswer,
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
        // These queries of a plan take no time, so that a stored run without them repeats exactly.
        if command.argv.iter().take(4).any(|word| word == "kup-kubelet" || word == "check-expiration")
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
        let process = match Process::begin(&self.shared, &self.node) {
            // Released versions did not read this note before each command, so it takes no time either.
            Some(process) if path.ends_with(".edits") => process,
            Some(_) | None => self.connect().await?,
        };
        Ok(process.on(|n| n.files.read(&windows::unix_path(n, path)).map(<[u8]>::to_vec)))
    }

    async fn write(&self, path: &str, content: &[u8], mode: u32) -> Result<(), ShellError> {
        let process = self.connect().await?;
        let at = process.now();
        process.on(|node| {
            let stored = windows::unix_path(node, path);
            let has_folder = node.windows || node.files.has_folder(folder_of(&stored));
            let code = Some(i32::from(!has_folder));
            let line = format!("write {path}");
            node.transcript.push(CommandRecord { at, line, code, has_upgraded_proxy: false });
            if !has_folder {
                let why = format!("sh: 1: cannot create {path}.kup-new: Directory nonexistent");
                return Err(ShellError::Refused(format!("cannot write `{path}` on {}: {why}", self.node)));
            }
            node.files.write(&stored, content, mode);
            Ok(())
        })
    }

    async fn upload(&self, from: &Path, path: &str, mode: u32) -> Result<(), ShellError> {
        self.write(path, &super::stand_in(from)?, mode).await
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
