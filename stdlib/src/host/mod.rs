//! The host that a step works on, with its shell. It is a node, or the local machine for `local`.

use std::sync::Arc;

use dsl::value::{LOCAL, Value};
use engine::inventory::{InstalledBinary, Node, PackageManager};
use engine::problem::{Awaited, Failure, Reason, RootCause};
use futures::StreamExt;
use runtime::action::Context;
use runtime::port::{Command, Output, Ports, Shell, ShellError};

use crate::args;
use crate::verb::Result;

pub mod background;
pub mod binary;
pub mod bookkeeping;
pub(crate) mod containers;
pub(crate) mod dns;
pub(crate) mod facts;
pub mod failure;
pub mod flags;
pub(crate) mod hash;
pub mod log_cause;
pub mod needs_restart;
pub(crate) mod pod_log;
pub(crate) mod pod_volume;
pub(crate) mod quote;
pub mod rancher;
pub(crate) mod runtimes;
mod selinux;
pub mod systemd;
mod tool_environment;
pub(crate) mod unit_log;
pub mod windows;

/// The folder for kup's files on a node. It is not in /run, because a reboot empties that folder.
pub(crate) const FOLDER: &str = "/var/lib/kup";

/// The environment variables for proxies. Some programs read the lowercase names, others the uppercase names.
const PROXIES: [&str; 4] = ["http_proxy", "https_proxy", "all_proxy", "no_proxy"];

/// A host and its shell.
#[derive(Clone)]
pub struct Host {
    /// The name for messages.
    pub name: String,
    /// The node; `None` for the local machine.
    pub(crate) node: Option<Arc<Node>>,
    /// The shell that runs commands on the host.
    pub shell: Arc<dyn Shell>,
}

impl Host {
    /// Returns the host in the argument `on` or `node`, or else the step's node. Fails for a
    /// Windows node, because most verbs only support Linux. A plan asks this too, so it is blocked before the first change.
    pub fn of(cx: &Context) -> Result<Host> {
        let host = Host::of_any(cx)?;
        if !host.is_windows() {
            return Ok(host);
        }
        let text = format!("{} runs Windows, but this verb supports only Linux", host.name);
        let hint = "exclude it with `where not windows`, or use `upgrade windows worker` from std/kubeadm";
        Err(Failure::last(text).with_hint(hint).for_certain())
    }

    /// Returns whether the host runs Windows.
    pub(crate) fn is_windows(&self) -> bool {
        self.node.as_ref().is_some_and(|node| node.windows)
    }

    /// Returns whether kup logs in to this node, and systemd runs its services.
    pub(crate) fn has_systemd(&self) -> bool {
        self.node.as_ref().is_some_and(|node| !node.windows && !node.cgroup.is_empty())
    }

    /// Returns the host of a step, including Windows nodes.
    pub fn of_any(cx: &Context) -> Result<Host> {
        let named = args::node(cx, "on").or(args::node(cx, "node"));
        if named == Some(LOCAL) {
            return Ok(Host::here(cx));
        }
        match (&cx.node, named) {
            (Some(node), name) if name.is_none_or(|name| node.name == name) => {
                Ok(Host::with_shell(&cx.ports, node.clone()))
            }
            (_, name) => match name.and_then(|name| cx.inventory.nodes.get(name)) {
                Some(node) => Ok(Host::named(cx, node)),
                None => Err(Failure::last(format!("there is no node `{}`", name.unwrap_or_default()))),
            },
        }
    }

    /// Returns a node of the inventory with its shell.
    pub fn named(cx: &Context, node: &Node) -> Host {
        Host::on(&cx.ports, node)
    }

    /// Does the same outside of a step.
    pub(crate) fn on(ports: &Ports, node: &Node) -> Host {
        Host::with_shell(ports, Arc::new(node.clone()))
    }

    fn with_shell(ports: &Ports, node: Arc<Node>) -> Host {
        let shell = tool_environment::around(ports.shells.on(&node.ssh), &node);
        Host { name: node.name.clone(), shell, node: Some(node) }
    }

    /// Returns a program of Kubernetes, if it is a plain file on this host.
    pub(crate) fn program(&self, name: &str) -> Option<&InstalledBinary> {
        self.node.as_ref()?.programs.get(name)
    }

    /// Returns the systemd unit of a program.
    pub(crate) fn unit<'a>(&'a self, name: &'a str) -> &'a str {
        self.program(name).and_then(|program| program.unit.as_deref()).unwrap_or(name)
    }

    /// Returns whether kubeadm and the kubelet are plain files, and not packages.
    pub(crate) fn has_kubeadm_files(&self) -> bool {
        self.program("kubeadm").is_some()
    }

    /// Returns the local machine.
    pub fn here(cx: &Context) -> Host {
        Host::local(&cx.ports)
    }

    /// Does the same outside of a step.
    pub fn local(ports: &Ports) -> Host {
        Host { name: LOCAL.to_string(), node: None, shell: ports.shells.here() }
    }

    /// Returns whether this is the local machine.
    pub(crate) fn is_local(&self) -> bool {
        self.node.is_none()
    }

    /// Returns whether this is a control plane node.
    pub fn is_control_plane(&self) -> bool {
        self.node.as_ref().is_some_and(|node| node.control_plane)
    }

    /// Returns the package manager of the node, if it is known.
    pub(crate) fn packages(&self) -> Option<PackageManager> {
        self.node.as_ref()?.packages
    }

    /// Returns the answer of the host, or why the step waits for it if the host is away.
    pub fn answered<T>(&self, result: Result<T, ShellError>) -> Result<Result<T, Reason>> {
        match result {
            Ok(answer) => Ok(Ok(answer)),
            Err(error) if is_away(&error) => Ok(Err(self.no_answer())),
            Err(error) => Err(failure::shell(&error)),
        }
    }

    /// Returns the reason for waiting while the host is away. With it, the run looks whether the node has left the cluster.
    pub(crate) fn no_answer(&self) -> Reason {
        let reason = Reason::from(format!("waiting for {} to respond", self.name)).awaiting(Awaited::Host);
        reason.blaming(RootCause::node(&self.name).down())
    }

    /// Runs a command and returns its output, regardless of the exit code. Fails if a read-only command broke down.
    pub async fn run(&self, command: Command) -> Result<Output> {
        self.output_of(&command).await
    }

    async fn output_of(&self, command: &Command) -> Result<Output> {
        let output = self.shell.run(command).await.map_err(|error| failure::shell(&error))?;
        unit_log::log_failed_jobs(self, &output);

        // Only the caller knows what the exit code of a script means.
        let is_script = command.argv.iter().any(|word| word == "sh" || word == "bash");
        if !output.ok() && !command.changes && !is_script {
            failure::expect_answer(&format!("`{}`", words(command)), &output)?;
        }
        Ok(output)
    }

    /// Runs a command and returns its standard output. Fails if the command fails.
    pub async fn ask(&self, command: Command) -> Result<String> {
        let output = self.output_of(&command).await?;
        if output.ok() { Ok(output.stdout) } else { Err(failure::classify(&words(&command), &output)) }
    }

    /// Runs a command that changes something, as root. Fails if the command fails.
    pub async fn change(&self, argv: &[&str]) -> Result<()> {
        self.ask(Command::change(argv.iter().copied())).await.map(drop)
    }

    /// Creates a folder that only root can read.
    pub(crate) async fn make_folder(&self, folder: &str) -> Result<()> {
        self.change(&["mkdir", "-p", "-m", "0700", folder]).await
    }

    /// Writes a file in [`FOLDER`] that only root can read. Creates the folder if necessary.
    pub(crate) async fn write_private(&self, path: &str, content: &str) -> Result<()> {
        self.make_folder(FOLDER).await?;
        self.write(path, content, 0o600).await
    }

    /// Returns whether a path exists.
    pub async fn exists(&self, path: &str) -> Result<bool> {
        Ok(self.run(Command::read(["test", "-e", path]).as_root()).await?.ok())
    }

    /// Adds the proxy variables of a login shell to a command that will run as a systemd unit, because units have a separate environment.
    pub(crate) async fn with_proxies(&self, command: Command) -> Result<Command> {
        let environment = self.ask(Command::read(["env"])).await?;
        let variables = environment.lines().filter_map(|line| line.split_once('='));
        let proxies = variables.filter(|(name, _)| PROXIES.contains(&name.to_ascii_lowercase().as_str()));
        Ok(proxies.fold(command, |command, (name, value)| command.with_env(name, value)))
    }

    /// Checks that there is enough free disk space in some folders. For a missing folder, `df` only prints an error.
    pub(crate) async fn expect_room(&self, folders: &[&str], needs: u64, what: &str) -> Result<()> {
        let df = ["df", "--output=avail", "-B1"].into_iter().chain(folders.iter().copied());
        let output = self.run(Command::read(df)).await?;
        let left = output.stdout.lines().filter_map(|line| line.trim().parse::<u64>().ok()).min();
        let Some(left) = left.filter(|left| *left < needs) else { return Ok(()) };
        let name = &self.name;
        let left = Value::Size(left);
        let needs = Value::Size(needs);
        let text = format!("{name} has only {left} free, but {what} need about {needs}");
        Err(Failure::last(text).with_hint(format!("free up disk space on {name}: {}", folders.join(", "))))
    }

    /// Lists the files in a folder with `ls` and an option. The list is empty if the folder does not exist.
    pub async fn files(&self, option: &str, folder: &str) -> Result<Vec<String>> {
        let output = self.run(Command::read(["ls", option, folder]).as_root()).await?;
        if !output.ok() && output.stderr.contains("No such file or directory") {
            return Ok(Vec::new());
        }
        Ok(failure::expect("ls", output)?.stdout.lines().map(str::to_string).collect())
    }

    /// Reads a text file, or returns `None` if it does not exist.
    pub async fn read(&self, path: &str) -> Result<Option<String>> {
        let bytes = self.shell.read(path).await.map_err(|error| failure::shell(&error))?;
        Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).into_owned()))
    }

    /// Replaces the content of a file.
    pub(crate) async fn write(&self, path: &str, content: &str, mode: u32) -> Result<()> {
        self.shell.write(path, content.as_bytes(), mode).await.map_err(|error| failure::shell(&error))
    }
}

/// How many nodes are queried at the same time.
const AT_ONCE: usize = 32;

/// Runs many requests at the same time, and returns the results in the order of the requests.
pub(crate) async fn together<F: Future>(asks: Vec<F>) -> Vec<F::Output> {
    futures::stream::iter(asks).buffered(AT_ONCE).collect().await
}

/// Runs many requests at the same time. Returns all results, or the first failure.
pub async fn try_together<T, F: Future<Output = Result<T>>>(asks: Vec<F>) -> Result<Vec<T>> {
    together(asks).await.into_iter().collect()
}

/// Queries all nodes of the cluster, many at the same time. Returns all results, or the first failure.
pub async fn everywhere<T, F: Future<Output = Result<T>>>(
    cx: &Context,
    ask: impl Fn(Host) -> F,
) -> Result<Vec<T>> {
    let nodes = cx.inventory.nodes.values().filter(|node| !node.outside_cluster);
    try_together(nodes.map(|node| ask(Host::named(cx, node))).collect()).await
}

/// Returns whether the host did not answer, so that the result is unknown.
pub(crate) fn is_away(error: &ShellError) -> bool {
    match error {
        ShellError::Unreachable { .. } | ShellError::Lost { .. } => true,
        ShellError::Refused(_) => false,
    }
}

/// Returns a short name of a command for messages: the program and its subcommand.
pub(crate) fn words(command: &Command) -> String {
    let plain = |word: &&String| !word.starts_with('-') && !word.contains(['/', '=', '\n']);
    let named: Vec<&str> = command.argv.iter().take_while(plain).take(3).map(String::as_str).collect();
    match named.as_slice() {
        // If the program is given by its path, only show its file name.
        [] => command.argv.first().and_then(|p| p.rsplit('/').next()).unwrap_or_default().to_string(),
        named => named.join(" "),
    }
}
