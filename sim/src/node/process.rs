//! A process on a node, with the state that a command can change while it runs. It belongs to one boot, so a
//! reboot ends it at its next step.

use std::time::Duration;

use runtime::port::Output;

use crate::cli::{ToolResult, failure, success};
use crate::world::{FaultKind, Node, SharedWorld, World, lock};

/// A running command and its access to the node.
#[derive(Clone)]
pub(crate) struct Process {
    /// The world, for tasks that continue after a reboot.
    pub(crate) shared: SharedWorld,
    pub(crate) node: String,
    /// The index of the node in [`World::nodes`]. It never changes, because nodes are never removed.
    index: usize,
    boot: u32,
    /// The file that receives standard output while the process runs. `None` returns the output at the end.
    stdout: Option<String>,
    /// Whether the process belongs to a systemd unit, and not to a login session.
    pub(crate) is_unit: bool,
    /// Whether the command is from the playbook, and not from a verb. The services and packages that such a command names
    /// exist, although the simulation does not know them.
    pub(crate) is_user: bool,
}

/// The node went down while the process was running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Killed;

/// Lets `?` end a tool. The code is that of SIGKILL, but the caller of the tool gets [`Killed`] again.
impl From<Killed> for Output {
    fn from(_: Killed) -> Output {
        failure(137, "")
    }
}

/// The result of a command.
pub(crate) type CommandResult = Result<Output, Killed>;
/// The result of a command, without an output if a function does not know this command.
pub(crate) type KnownResult = Result<Option<Output>, Killed>;

impl Process {
    /// Starts a process. Returns `None` if the node does not exist or is not running.
    pub(crate) fn begin(shared: &SharedWorld, node: &str) -> Option<Process> {
        let world = lock(shared);
        let (index, _, host) = world.nodes.get_full(node).filter(|(_, _, host)| host.up)?;
        Some(Process {
            shared: shared.clone(),
            node: node.to_string(),
            index,
            boot: host.boots,
            stdout: None,
            is_unit: false,
            is_user: false,
        })
    }

    /// Returns a detached copy of this process. Its output is written to a file immediately.
    pub(crate) fn detached(&self, stdout: Option<String>) -> Process {
        Process { stdout, is_unit: true, ..self.clone() }
    }

    /// Returns a copy of this process for a command of the user.
    pub(crate) fn of_user(&self) -> Process {
        Process { is_user: true, ..self.clone() }
    }

    /// Prints a line to the output file of a detached process, or appends it to `kept`.
    pub(crate) fn print(&self, kept: &mut String, line: &str) {
        match &self.stdout {
            Some(path) => self.on(|n| n.files.append(path, format!("{line}\n").as_bytes())),
            None => kept.extend([line, "\n"]),
        }
    }

    /// Reads or changes the world.
    pub(crate) fn world<T>(&self, act: impl FnOnce(&mut World) -> T) -> T {
        act(&mut lock(&self.shared))
    }

    /// Reads or changes the node.
    pub(crate) fn on<T>(&self, act: impl FnOnce(&mut Node) -> T) -> T {
        act(lock(&self.shared).nodes.at_mut(self.index))
    }

    /// Returns a random time between two values in milliseconds.
    pub(crate) fn random_time(&self, least: u64, most: u64) -> Duration {
        self.on(|n| n.random.between(Duration::from_millis(least), Duration::from_millis(most)))
    }

    /// Waits for a random time between two values in milliseconds.
    pub(crate) async fn busy(&self, least: u64, most: u64) -> Result<(), Killed> {
        self.sleep(self.random_time(least, most)).await
    }

    /// Waits like [`Process::busy`], makes a change, and succeeds without output.
    pub(crate) async fn after(&self, least: u64, most: u64, change: impl FnOnce(&Process)) -> ToolResult {
        self.busy(least, most).await?;
        change(self);
        Ok(success(""))
    }

    /// Waits in virtual time. Returns an error if the node went down.
    pub(crate) async fn sleep(&self, time: Duration) -> Result<(), Killed> {
        tokio::time::sleep(time).await;
        self.alive()
    }

    /// Returns an error if the node went down or has rebooted since the process started.
    pub(crate) fn alive(&self) -> Result<(), Killed> {
        if self.on(|n| n.up && n.boots == self.boot) { Ok(()) } else { Err(Killed) }
    }

    /// Runs a function with the name of the node after some seconds, unless the node reboots first.
    pub(crate) fn later(&self, seconds: u64, act: impl FnOnce(&mut World, &str) + Send + 'static) {
        let process = self.clone();
        tokio::spawn(async move {
            if process.sleep(Duration::from_secs(seconds)).await.is_ok() {
                process.world(|world| act(world, &process.node));
            }
        });
    }

    /// Returns the time since the start of the cluster.
    pub(crate) fn now(&self) -> Duration {
        lock(&self.shared).now()
    }

    /// Returns whether a fault of the node occurs now, and counts it.
    pub(crate) fn fault_occurs(&self, kind: FaultKind) -> bool {
        self.on(|node| node.fault_occurs(kind))
    }
}
