//! Where a run happens: on real machines, or on simulated ones in virtual time. This is decided here, once for each
//! command, and no other module has to know the difference.

pub(crate) mod control_plane_hosts;
pub mod reachability;
pub mod same_machines;
pub mod simulation;
pub mod sudo;
mod tool_env;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use dsl::value::Secret;
use engine::scheduler::Input;
use runtime::journal::RunDir;
use runtime::port::Ports;
use runtime::real::{self, ConnectError, SshOptions};
use runtime::secret::Secrets;
use stdlib::hosts::{self, HostEntry};
use stdlib::inventory::{InventoryError, hosts_at};
use tokio::runtime::Runtime;

use self::reachability::{RequiredNodes, must_reach_nodes};
use self::same_machines::{follow_addresses, must_be_same_cluster, must_be_same_machines};
use self::simulation::{Simulation, runs_on_cluster};
use self::sudo::NodePassword;
use self::tool_env::with_cluster;
use crate::files::loader;
use crate::files::paths::folder_of;
use crate::library::rbac::needs_root;
use crate::options::RunOptions;
use crate::options::stored::{StoredOptions, save_authorities};
use crate::record::cluster_name::ClusterName;
use crate::record::run_record::{RunRecord, SIMULATED};
use crate::{Context, Error, Exit, Notice, Result};

/// The environment of a run.
#[derive(Clone, Debug)]
pub enum Environment {
    /// A real cluster, a list of hosts, or both.
    Real {
        /// The content of the hosts file, if one was given.
        hosts: Option<Vec<HostEntry>>,
        /// Whether the run needs the API server.
        api: ApiNeed,
        /// The nodes with a separate sudo password.
        passwords: Vec<NodePassword>,
    },
    /// A simulated cluster, or simulated hosts without a cluster.
    Simulated(Box<Simulation>),
}

/// Whether a run needs the API server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiNeed {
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
    pub fn new(cx: &Context, args: &RunOptions) -> Result<Environment> {
        if let Some(sim) = &args.sim {
            let mut simulation = Simulation::read(cx, sim, args)?;
            simulation.no_cluster = args.no_cluster;
            return Ok(Environment::Simulated(Box::new(simulation)));
        }
        let mut hosts = args.hosts.as_deref().map(read_hosts).transpose()?;
        if args.no_cluster && hosts.is_none() {
            hosts = Some(control_plane_hosts::from_option(cx, args.ssh.as_deref())?);
        } else if args.no_cluster && args.ssh.is_some() {
            return Err(Error::usage("`--no-cluster` accepts either `--hosts` or `--ssh`, not both"));
        }
        let api = match (args.no_cluster, &hosts) {
            (true, _) => ApiNeed::Unused,
            (false, Some(_)) => ApiNeed::IfConfigured,
            (false, None) => ApiNeed::Required,
        };
        let passwords = hosts.iter().flatten();
        let passwords = passwords.filter_map(|host| Some((host.ssh.clone(), host.sudo_password.clone()?)));
        Ok(Environment::Real { passwords: passwords.collect(), api, hosts })
    }

    /// Does the same for questions about the nodes only. A simulated cluster starts anew for each of them.
    pub fn of_nodes(cx: &Context, args: &RunOptions) -> Result<Environment> {
        let mut environment = Environment::new(cx, args)?;
        if let Environment::Simulated(simulation) = &mut environment {
            simulation.remove_applications();
        }
        Ok(environment)
    }

    /// Returns the environment of a saved run.
    pub(crate) fn of(saved: &RunRecord) -> Result<Environment> {
        if saved.is_simulated() {
            return Ok(Environment::Simulated(Box::new(Simulation::load(&saved.folder)?)));
        }
        let inventory = &saved.stored.inventory;
        // A run on hosts without a cluster needs no connection.
        let api = if inventory.cluster.is_empty() { ApiNeed::Unused } else { ApiNeed::MayBeDown };
        let passwords = inventory.nodes.values();
        let passwords = passwords.filter_map(|node| Some((node.ssh.clone(), node.sudo_password.clone()?)));
        Ok(Environment::Real { hosts: None, api, passwords: passwords.collect() })
    }

    /// Runs a future to completion. Real machines need a runtime with several threads. A simulation has a single
    /// thread and a virtual clock.
    pub fn block_on<T>(&self, command: impl Future<Output = Result<T>>) -> Result<T> {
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
    pub fn is_real(&self) -> bool {
        matches!(self, Environment::Real { .. })
    }

    /// Returns the simulation, unless the machines are real.
    pub fn simulation(&self) -> Option<&Simulation> {
        match self {
            Environment::Real { .. } => None,
            Environment::Simulated(simulation) => Some(simulation),
        }
    }

    /// Returns the content of the hosts file.
    fn hosts(&self) -> Option<Vec<HostEntry>> {
        match self {
            Environment::Real { hosts, .. } => hosts.clone(),
            Environment::Simulated(simulation) => Some(simulation.hosts()),
        }
    }

    /// Returns the content of the hosts file, and the other nodes with the destination of `--ssh`. A simulation needs no ssh.
    pub(crate) async fn hosts_of_run(
        &self,
        ports: &Ports,
        args: &RunOptions,
    ) -> Result<Option<Vec<HostEntry>>, InventoryError> {
        match &args.ssh {
            Some(ssh) if self.is_real() && !args.no_cluster => {
                hosts_at(ports, ssh, self.hosts().unwrap_or_default(), &args.without).await.map(Some)
            }
            Some(ssh) if !self.is_real() && args.no_cluster => {
                // The destinations of real machines match no simulated host, and stand for all of them.
                let mut listed = self.hosts().unwrap_or_default();
                let given = hosts::ssh_list::parse(ssh).unwrap_or_default();
                listed.retain(|host| given.iter().any(|one| one.name == host.name));
                Ok(if listed.is_empty() { self.hosts() } else { Some(listed) })
            }
            _ => Ok(self.hosts()),
        }
    }

    /// Notes that a saved run starts or continues now. Returns its name on the nodes.
    pub(crate) fn enter(&self, saved: &RunRecord) -> Result<String> {
        self.simulation().map_or_else(|| Ok(saved.id().to_string()), |simulation| simulation.enter(saved))
    }

    /// Returns a name for the journal of a run. In a simulation it is always the same, so that the
    /// same seed produces the same journal.
    pub fn name(&self, real: &str) -> String {
        if self.is_real() { real.to_string() } else { SIMULATED.to_string() }
    }

    /// Stores in the folder of a new run what another kup process needs to continue it.
    pub(crate) fn save(&self, cx: &Context, folder: &RunDir) -> Result<()> {
        match self {
            Environment::Real { .. } => {
                StoredOptions::new(&cx.global).save(folder);
                save_authorities(folder, &cx.global);
            }
            Environment::Simulated(simulation) => simulation.save(folder)?,
        }
        Ok(())
    }

    /// Connects to the cluster and the nodes. This must be called inside [`Environment::block_on`].
    #[runtime::boxed(?Send)]
    pub async fn connect(&self, cx: &Context) -> Result<Ports> {
        Ok(self.connect_named(cx).await?.0)
    }

    /// Connects, and also returns the name of the cluster if it comes from a kubeconfig or a pod.
    pub(crate) async fn connect_named(&self, cx: &Context) -> Result<(Ports, Option<ClusterName>)> {
        self.connect_or(cx, unusable).await
    }

    /// Does the same as [`Environment::connect_named`]. `unusable` describes why the cluster cannot be used.
    pub(crate) async fn connect_or(
        &self,
        cx: &Context,
        unusable: impl Fn(ConnectError) -> Error,
    ) -> Result<(Ports, Option<ClusterName>)> {
        let (api, passwords) = match self {
            Environment::Simulated(simulation) => return Ok((simulation.connect(cx, None).await?, None)),
            Environment::Real { api, passwords, .. } => (*api, passwords),
        };
        // This folder is in memory, private to the user, and removed at the end of the session.
        let sockets = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from);
        let passwords = sudo::passwords(cx, passwords).await?;
        let listener = cx.listener.clone();
        let warn = Arc::new(move |text: &str| listener.notice(Notice::SshWarning { text }));
        let ssh = SshOptions { config: cx.global.ssh_config.clone(), sockets, passwords, warn: Some(warn) };
        if api == ApiNeed::Unused {
            return Ok((real::ports(None, ssh), None));
        }
        let is_chosen = cx.global.kubeconfig.is_some() || cx.global.context.is_some();
        let cluster = match real::connect(&cx.global.connection()).await {
            Ok(cluster) => {
                match cluster.reach().await {
                    Err(ConnectError::Unreachable { .. }) if api == ApiNeed::MayBeDown => {}
                    reached => drop(reached.map_err(|e| control_plane_hosts::complete(cx, unusable(e)))?),
                }
                Some(cluster)
            }
            Err(ConnectError::Missing(_)) if api == ApiNeed::IfConfigured && !is_chosen => None,
            Err(e) => return Err(unusable(e)),
        };
        let ports = real::ports(cluster.clone(), ssh);
        let Some(cluster) = cluster else { return Ok((ports, None)) };
        let name = Some(ClusterName::of(&cluster));
        let folder = cx.store().ok().map(|store| store.root().join("contexts"));
        Ok((Ports { shells: with_cluster(ports.shells.clone(), cluster, folder), ..ports }, name))
    }

    /// Connects to the cluster of a saved run, only to read it.
    pub(crate) async fn connect_to_look(&self, cx: &Context, saved: &RunRecord) -> Result<Ports> {
        if let Environment::Simulated(simulation) = self {
            return simulation.connect(cx, Some(saved)).await;
        }
        let ports = self.connect(cx).await?;
        must_be_same_cluster(cx, &ports, saved).await?;
        Ok(ports)
    }

    /// Connects to the cluster and the nodes of a saved run. Fails if they are not those on which it began, or if
    /// kup cannot log in or become root there.
    pub(crate) async fn reconnect(
        &self,
        cx: &Context,
        saved: &mut RunRecord,
        inputs: &[Input],
        required: &RequiredNodes,
    ) -> Result<Ports> {
        let asks_for_undo = |input: &Input| {
            matches!(input, Input::Rollback { .. } | Input::RollbackNode { .. } | Input::RollbackStep { .. })
        };
        let undoes = saved.state().goes_back() || inputs.iter().any(asks_for_undo);
        if let Environment::Simulated(simulation) = self {
            let ports = simulation.connect(cx, Some(saved)).await?;
            // A drill continues, but must not hide what happens on real machines.
            if runs_on_cluster(&saved.folder).len() > 1
                && let Err(error) = must_be_same_machines(&ports, saved, undoes).await
            {
                cx.report(Notice::RealRunWouldStop(&error));
            }
            return Ok(ports);
        }
        let ports = self.connect(cx).await?;
        must_be_same_cluster(cx, &ports, saved).await?;
        follow_addresses(cx, &ports, saved).await;
        must_be_same_machines(&ports, saved, undoes).await?;
        must_reach_nodes(&ports, saved, undoes, required).await?;
        let nodes = stdlib::sudo::nodes_for_root(&saved.stored.plan, &saved.stored.inventory, needs_root);
        match sudo::nodes_without_root(&ports, nodes).await {
            closed if closed.is_empty() => Ok(ports),
            closed if sudo::asks_again(cx, &closed) => {
                Box::pin(self.reconnect(cx, saved, inputs, required)).await
            }
            closed => Err(sudo::error(cx, closed)),
        }
    }
}

/// Returns the secrets of a playbook. They are read from the local machine, even for a simulated cluster.
pub(crate) fn secrets(playbook_dir: &Path) -> Arc<Secrets> {
    Arc::new(Secrets::new(Arc::new(real::LocalSecrets { playbook_dir: playbook_dir.to_path_buf() })))
}

fn read_hosts(path: &Path) -> Result<Vec<HostEntry>> {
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
