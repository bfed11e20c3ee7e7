//! Where a run happens: on real machines, or on simulated ones in virtual time. This is decided here, once for each
//! command, and no other module has to know the difference.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use dsl::value::Secret;
use engine::scheduler::Input;
use runtime::journal::RunDir;
use runtime::live::{self, ConnectError, SshOptions};
use runtime::port::Ports;
use runtime::secret::Secrets;
use stdlib::hosts::{self, Host};
use stdlib::inventory::ChangedNode;
use tokio::runtime::Runtime;

use crate::cli::config::folder_of;
use crate::cli::connection_options::StoredOptions;
use crate::cli::sudo::{self, NodePassword};
use crate::cli::tool_env::with_cluster;
use crate::cli::{Cli, Error, Exit, Result, RunArgs, loader};
use crate::library::access::needs_root;
use crate::record::cluster_name::ClusterName;
use crate::record::run_record::{RunRecord, SIMULATED};
use crate::run::reachability::{Required, must_reach_nodes};
use crate::run::simulation::{Simulation, runs_on_cluster};

/// The environment of a run.
#[derive(Clone, Debug)]
pub(crate) enum Environment {
    /// A real cluster, a list of hosts, or both.
    Real {
        /// The content of the hosts file, if one was given.
        hosts: Option<Vec<Host>>,
        /// Whether the run needs the API server.
        api: Api,
        /// The nodes with a separate sudo password.
        passwords: Vec<NodePassword>,
    },
    /// A simulated cluster, or simulated hosts without a cluster.
    Simulated(Box<Simulation>),
}

/// Whether a run needs the API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Api {
    /// The API server must be reachable.
    Required,
    /// The API server must be reachable if there is a kubeconfig.
    IfConfigured,
    /// A kubeconfig is required, but the API server can be down, because the run itself may have stopped it.
    MayBeDown,
    /// No cluster is used.
    Unused,
}

impl Environment {
    /// Reads the environment of a new run from the command line.
    pub(crate) fn new(cli: &Cli, args: &RunArgs) -> Result<Environment> {
        if let Some(sim) = &args.sim {
            return Ok(Environment::Simulated(Box::new(Simulation::read(cli, sim, args)?)));
        }
        let hosts = args.hosts.as_deref().map(read_hosts).transpose()?;
        let api = match (args.no_cluster, &hosts) {
            (true, _) => Api::Unused,
            (false, Some(_)) => Api::IfConfigured,
            (false, None) => Api::Required,
        };
        let passwords = hosts.iter().flatten();
        let passwords = passwords.filter_map(|host| Some((host.ssh.clone(), host.sudo_password.clone()?)));
        Ok(Environment::Real { passwords: passwords.collect(), api, hosts })
    }

    /// Returns the environment of a saved run.
    pub(crate) fn of(saved: &RunRecord) -> Result<Environment> {
        if saved.is_simulated() {
            return Ok(Environment::Simulated(Box::new(Simulation::load(&saved.folder)?)));
        }
        let inventory = &saved.stored.inventory;
        // A run on hosts without a cluster needs no connection.
        let api = if inventory.cluster.is_empty() { Api::Unused } else { Api::MayBeDown };
        let passwords = inventory.nodes.values();
        let passwords = passwords.filter_map(|node| Some((node.ssh.clone(), node.sudo_password.clone()?)));
        Ok(Environment::Real { hosts: None, api, passwords: passwords.collect() })
    }

    /// Runs a future to completion. Real machines need a runtime with several threads. A simulation has a single
    /// thread and a virtual clock.
    pub(crate) fn block_on<T>(&self, command: impl Future<Output = Result<T>>) -> Result<T> {
        let runtime = match self {
            Environment::Simulated(_) => sim::runtime(),
            Environment::Real { .. } => Runtime::new().map_err(|e| Error::cannot("start threads", &e))?,
        };
        let done = runtime.block_on(command);
        self.simulation().inspect(|simulation| simulation.unlock());
        // Do not drop the runtime. Closing every connection would only take time, and they end with the process.
        std::mem::forget(runtime);
        done
    }

    /// Returns whether the machines are real. If they are not, time stops while kup waits for a user.
    pub(crate) fn is_real(&self) -> bool {
        matches!(self, Environment::Real { .. })
    }

    /// Returns the simulation, unless the machines are real.
    pub(crate) fn simulation(&self) -> Option<&Simulation> {
        match self {
            Environment::Real { .. } => None,
            Environment::Simulated(simulation) => Some(simulation),
        }
    }

    /// Returns the content of the hosts file.
    pub(crate) fn hosts(&self) -> Option<Vec<Host>> {
        match self {
            Environment::Real { hosts, .. } => hosts.clone(),
            Environment::Simulated(simulation) => Some(simulation.hosts()),
        }
    }

    /// Notes that a saved run starts or continues now. Returns its name on the nodes.
    pub(crate) fn enter(&self, saved: &RunRecord) -> Result<String> {
        self.simulation().map_or_else(|| Ok(saved.id().to_string()), |simulation| simulation.enter(saved))
    }

    /// Returns a name for the journal of a run. In a simulation it is always the same, so that the
    /// same seed produces the same journal.
    pub(crate) fn name(&self, real: &str) -> String {
        if self.is_real() { real.to_string() } else { SIMULATED.to_string() }
    }

    /// Stores in the folder of a new run what another kup process needs to continue it.
    pub(crate) fn save(&self, cli: &Cli, folder: &RunDir) -> Result<()> {
        match self {
            Environment::Real { .. } => StoredOptions::new(&cli.global).save(folder),
            Environment::Simulated(simulation) => simulation.save(folder)?,
        }
        Ok(())
    }

    /// Connects to the cluster and the nodes. This must be called inside [`Environment::block_on`].
    pub(crate) async fn connect(&self, cli: &Cli) -> Result<Ports> {
        Ok(self.connect_named(cli).await?.0)
    }

    /// Connects, and also returns the name of the cluster if it comes from a kubeconfig or a pod.
    pub(crate) async fn connect_named(&self, cli: &Cli) -> Result<(Ports, Option<ClusterName>)> {
        self.connect_or(cli, unusable).await
    }

    /// Does the same as [`Environment::connect_named`]. `unusable` describes why the cluster cannot be used.
    pub(crate) async fn connect_or(
        &self,
        cli: &Cli,
        unusable: impl Fn(ConnectError) -> Error,
    ) -> Result<(Ports, Option<ClusterName>)> {
        let (api, passwords) = match self {
            Environment::Simulated(simulation) => return Ok((simulation.connect(cli, None).await?, None)),
            Environment::Real { api, passwords, .. } => (*api, passwords),
        };
        // This folder is in memory, private to the user, and removed at the end of the session.
        let sockets = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
        let passwords = sudo::passwords(cli, passwords).await?;
        let console = cli.console;
        let warn = Arc::new(move |text: &str| console.warn(text));
        let ssh = SshOptions { config: cli.global.ssh_config.clone(), sockets, passwords, warn: Some(warn) };
        if api == Api::Unused {
            return Ok((live::ports(None, ssh), None));
        }
        let is_chosen = cli.global.kubeconfig.is_some() || cli.global.context.is_some();
        let cluster = match live::connect(&cli.global.connection()).await {
            Ok(cluster) => {
                match cluster.reach().await {
                    Err(ConnectError::Unreachable { .. }) if api == Api::MayBeDown => {}
                    reached => drop(reached.map_err(unusable)?),
                }
                Some(cluster)
            }
            Err(ConnectError::Missing(_)) if api == Api::IfConfigured && !is_chosen => None,
            Err(e) => return Err(unusable(e)),
        };
        let ports = live::ports(cluster.clone(), ssh);
        let Some(cluster) = cluster else { return Ok((ports, None)) };
        let name = Some(ClusterName::of(&cluster));
        let folder = cli.store().ok().map(|store| store.root().join("contexts"));
        Ok((Ports { shells: with_cluster(ports.shells.clone(), cluster, folder), ..ports }, name))
    }

    /// Connects to the cluster and the nodes of a saved run. Fails if they are not those on which it began, or if
    /// kup cannot log in or become root there.
    pub(crate) async fn reconnect(
        &self,
        cli: &Cli,
        saved: &RunRecord,
        inputs: &[Input],
        required: &Required,
    ) -> Result<Ports> {
        let undoes =
            saved.state().goes_back() || inputs.iter().any(|input| matches!(input, Input::Rollback { .. }));
        if let Environment::Simulated(simulation) = self {
            let ports = simulation.connect(cli, Some(saved)).await?;
            // A drill continues, but must not hide what happens on real machines.
            if runs_on_cluster(&saved.folder).len() > 1
                && let Err(Error { message, hints, .. }) = must_be_same_machines(&ports, saved, undoes).await
            {
                cli.console
                    .warn(&format!("on real machines, kup stops here: {message}; {}", hints.join("; ")));
            }
            return Ok(ports);
        }
        let ports = self.connect(cli).await?;
        must_be_same_cluster(cli, &ports, saved).await?;
        must_be_same_machines(&ports, saved, undoes).await?;
        must_reach_nodes(&ports, saved, undoes, required).await?;
        let plan = &saved.stored.plan;
        let inventory = &saved.stored.inventory;
        match stdlib::sudo::nodes_without_root(&ports, plan, inventory, needs_root).await {
            closed if closed.is_empty() => Ok(ports),
            _ if sudo::asks_again(cli.console) => {
                Box::pin(self.reconnect(cli, saved, inputs, required)).await
            }
            closed => Err(sudo::error(cli.console, closed)),
        }
    }
}

/// Returns the secrets of a playbook. They are read from the local machine, even for a simulated cluster.
pub(crate) fn secrets(playbook_dir: &Path) -> Arc<Secrets> {
    Arc::new(Secrets::new(Arc::new(live::LocalSecrets { playbook_dir: playbook_dir.to_path_buf() })))
}

fn read_hosts(path: &Path) -> Result<Vec<Host>> {
    let text = loader::read(path, "hosts file")?;
    let mut hosts = hosts::parse(&text).map_err(|why| Error::in_file(path, why))?;
    // As in a values file, relative paths start at the folder of the file.
    let folder = folder_of(path)?;
    for host in &mut hosts {
        if let Some(Secret::File(file)) = &mut host.sudo_password {
            *file = folder.join(&*file).to_string_lossy().into_owned();
        }
    }
    Ok(hosts)
}

fn unusable(e: ConnectError) -> Error {
    let error = Error::of(Exit::Environment, e.hinted());
    match e {
        ConnectError::Missing(_) => error.hint("or try the playbook on a simulated cluster: add `--sim`"),
        ConnectError::NoContext { .. } | ConnectError::Invalid(_) | ConnectError::Unreachable { .. } => error,
    }
}

/// Fails if the current kubeconfig selects another cluster than the one of a run that does not continue.
pub(crate) fn check_cluster(cli: &Cli, saved: &RunRecord) -> Result<()> {
    if saved.is_simulated() || saved.stored.inventory.cluster.is_empty() {
        return Ok(());
    }
    Environment::of(saved)?.block_on(async {
        let cluster = live::connect(&cli.global.connection()).await.map_err(unusable)?;
        must_be_same_cluster(cli, &live::ports(Some(cluster), SshOptions::default()), saved).await
    })
}

/// Fails if the current kubeconfig selects another cluster than the one of the run, because the current
/// context may have changed. If the API server is down, the cluster cannot be identified. This is allowed,
/// because the run may be what brings the API server back.
async fn must_be_same_cluster(cli: &Cli, ports: &Ports, saved: &RunRecord) -> Result<()> {
    let run = saved.id();
    let reached = stdlib::inventory::cluster_id(ports).await;
    if reached.is_none_or(|reached| reached == saved.stored.inventory.cluster) {
        return Ok(());
    }
    let status = cli.global.complete(&format!("kup status {run}"));
    let message = format!("run {run} belongs to another cluster than this kubeconfig selects");
    Err(Error::environment(message).hint(format!(
        "choose its cluster with `--kubeconfig` or `--context`; `{status}` shows the options it had"
    )))
}

/// Fails if the machines are not those of the run. A node may have been replaced by another one with the same
/// name, or ssh may lead elsewhere than before.
async fn must_be_same_machines(ports: &Ports, saved: &RunRecord, undoes: bool) -> Result<()> {
    let run = saved.id();
    let stored = &saved.stored;
    let scheduler = saved.scheduler();
    let mut changed =
        stdlib::inventory::changed_nodes(ports, &stored.inventory, &|fact| stored.plan.ensures(fact)).await;
    // Excluded nodes are not changed any more, but a rollback undoes what was done there before.
    changed.retain(|changed| undoes || !scheduler.state().excluded_nodes.contains(&changed.node));
    if changed.is_empty() {
        return Ok(());
    }
    let line = |ChangedNode { node, ssh, is_replaced }: &ChangedNode| match is_replaced {
        true => format!("{node} is another machine than when run {run} started"),
        false => format!("ssh {ssh} reaches another machine than node {node} of run {run}"),
    };
    let mut error = Error::environment(changed.iter().map(line).collect::<Vec<_>>().join("\n"));
    if changed.iter().any(|changed| !changed.is_replaced) {
        error = error.hint("use `--ssh-config FILE` to reach the right machine");
    }
    let is_worker = |changed: &ChangedNode| {
        stored.inventory.nodes.get(&changed.node).is_some_and(|node| node.role() == "worker")
    };
    let names: Vec<&str> = changed.iter().map(|changed| changed.node.as_str()).collect();
    if undoes || !changed.iter().all(is_worker) || scheduler.changes_only(&names) {
        return Err(error.hint("if a machine was replaced, start a new run: it checks each step again"));
    }
    let without: String = names.iter().map(|node| format!(" --without {node}")).collect();
    let resume = saved.options.complete(&format!("kup resume {run}{without}"));
    let advice = "if a machine was replaced, leave it out here and let a new run upgrade it";
    Err(error.hint(format!("{advice}: {resume}")))
}
