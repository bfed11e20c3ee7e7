//! Asks the nodes of a kubeadm cluster which patches they can install. A mirror can lag behind kup's table, and the table ages.

use std::path::Path;
use std::sync::Arc;

use dsl::program::ExprKind;
use dsl::value::{Minor, Value};
use runtime::readonly::read_only;
use stdlib::inventory;
use stdlib::packages::installable::{CommonPatches, common_patches};
use stdlib::sudo::NodeWithoutRoot;

use super::cluster_kind::{ClusterKind, KnownCluster};
use crate::environment::{Environment, sudo};
use crate::options::RunOptions;
use crate::plan::intermediate_versions::unreadable_repository;
use crate::plan::params;
use crate::playbook::compile;
use crate::prepare::{Connection, Connector};
use crate::{Context, Error, Exit, Notice, NoticeListener, Result};

/// The plan starts its own simulation, and reports the same notices.
struct QuietListener;

impl NoticeListener for QuietListener {
    fn notice(&self, _: Notice<'_>) {}
}

impl KnownCluster {
    /// Asks about each minor version that the cluster may reach. Beyond kup's table, only the next one is within reach.
    pub fn ask_about_all_minors(
        &mut self,
        cx: &Context,
        args: &RunOptions,
        connector: &mut Connector,
    ) -> Result<()> {
        let now = self.version.minor();
        let known = self.inventory.releases.releases.last().map_or(0, |release| release.minor);
        let minors = (now.minor..=known.max(now.minor) + 1).map(|minor| Minor { minor, ..now });
        self.ask_nodes(cx, args, connector, &Vec::from_iter(minors)).map(drop)
    }

    /// Fails if a node cannot read the repository of one of these minor versions.
    pub fn must_have_read(&self, mut minors: impl Iterator<Item = Minor>) -> Result<()> {
        minors.try_for_each(|minor| {
            let Some(CommonPatches::Unreadable(cause)) = self.offered.get(&minor) else { return Ok(()) };
            Err(Error { exit: Exit::Environment, ..unreadable_repository(minor, cause) })
        })
    }

    /// Records the patches of some minor versions. Returns the nodes on which kup cannot become root.
    pub(super) fn ask_nodes(
        &mut self,
        cx: &Context,
        args: &RunOptions,
        connector: &mut Connector,
        minors: &[Minor],
    ) -> Result<Vec<NodeWithoutRoot>> {
        if self.kind != ClusterKind::Kubeadm {
            return Ok(Vec::new());
        }
        let cx = &if args.sim.is_some() {
            Context { listener: Arc::new(QuietListener), ..cx.clone() }
        } else {
            cx.clone()
        };
        let environment = Environment::of_nodes(cx, args)?;

        let not_asked = CommonPatches::Unknown("kup could not ask the nodes".to_string());
        self.offered = minors.iter().map(|minor| (*minor, not_asked.clone())).collect();
        environment.block_on(async {
            let mut connection = connector.connect(cx, &environment, args).await?;
            let closed = self.ask(&mut connection, &environment, args, minors).await?;
            connector.keep(connection, &environment);
            Ok(closed)
        })
    }

    async fn ask(
        &mut self,
        connection: &mut Connection,
        environment: &Environment,
        args: &RunOptions,
        minors: &[Minor],
    ) -> Result<Vec<NodeWithoutRoot>> {
        let ports = read_only(connection.ports.clone());
        let read = async {
            let hosts = environment.hosts_of_run(&ports, args).await?;
            inventory::read_with_lost(&ports, hosts.as_deref(), &args.without).await
        };
        // The plan reports the cause, if its playbook needs the nodes.
        let (Ok(mirror), Ok((inventory, _))) = (mirror(args), read.await) else { return Ok(Vec::new()) };

        while environment.is_real() {
            let nodes = inventory.nodes.values().filter(|node| !node.outside_cluster).collect();
            let closed = sudo::nodes_without_root(&connection.ports, nodes).await;
            if closed.is_empty() {
                break;
            }
            if !connection.prompt(environment, &closed).await? {
                return Ok(closed);
            }
        }

        let ports = read_only(connection.ports.clone());
        self.offered = common_patches(&ports, &inventory, minors, mirror.as_deref()).await;
        Ok(Vec::new())
    }
}

/// Returns the setting `mirror`, from an option, a values file, the environment or a `set` line.
fn mirror(args: &RunOptions) -> Result<Option<String>> {
    let playbook = args.file.as_deref().unwrap_or(Path::new("std/kubeadm-minor"));
    let program =
        compile::read(playbook, &args.path, &args.with)?.program.ok_or(Error::reported(Exit::Usage))?;
    let Some(param) = program.params.iter().find(|param| param.name == "mirror") else { return Ok(None) };
    let mut given = params::read(args)?;
    params::add_environment(&program, &mut given)?;

    let value = match (given.get(&param.name), param.default.as_ref().map(|default| &default.kind)) {
        (Some(given), _) => given.value(&param.ty).map_err(Error::usage)?,
        (None, Some(ExprKind::Literal(value))) => value.clone(),
        (None, None) => Value::None,
        (None, Some(_)) => return Err(Error::usage("only the plan can evaluate `mirror`")),
    };
    Ok(value.as_text().map(|url| url.trim_end_matches('/').to_string()))
}
