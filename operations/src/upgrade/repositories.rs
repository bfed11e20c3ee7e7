//! Asks the nodes of a kubeadm cluster which patches they can install. A mirror can lag behind kup's table, and the table ages.

use std::path::Path;
use std::sync::Arc;

use dsl::program::ExprKind;
use dsl::value::{Minor, Value};
use runtime::readonly::read_only;
use stdlib::preflight::check_packages::common_patches;

use super::cluster_kind::{ClusterKind, KnownCluster};
use crate::environment::Environment;
use crate::options::{GlobalOptions, RunOptions};
use crate::plan::params;
use crate::playbook::compile;
use crate::{Context, Error, Exit, Listener, Notice, Result};

/// The plan connects again, and reports the same notices.
struct Quiet;

impl Listener for Quiet {
    fn notice(&self, _: Notice<'_>) {}
}

impl KnownCluster {
    /// Asks about each minor version that the cluster may reach. Beyond kup's table, only the next one is within reach.
    pub fn ask_about_all_minors(&mut self, cx: &Context, args: &RunOptions) {
        let now = self.version.minor();
        let known = self.inventory.releases.releases.last().map_or(0, |release| release.minor);
        let minors = (now.minor..=known.max(now.minor) + 1).map(|minor| Minor { minor, ..now });
        self.ask_nodes(cx, args, &Vec::from_iter(minors));
    }

    /// Notes the patches of some minor versions. A failure only leaves the choice to the table, because the plan reports its cause.
    pub(super) fn ask_nodes(&mut self, cx: &Context, args: &RunOptions, minors: &[Minor]) {
        if self.kind != ClusterKind::Kubeadm {
            return;
        }
        if let Err(error) = self.try_to_ask(cx, args, minors) {
            tracing::debug!("the nodes were not asked for their patches: {}", error.message);
            self.offered
                .extend(minors.iter().map(|minor| (*minor, Err("kup could not ask the nodes".to_string()))));
        }
    }

    fn try_to_ask(&mut self, cx: &Context, args: &RunOptions, minors: &[Minor]) -> Result<()> {
        // Only the plan prompts for a password. A package index can usually be read without one.
        let global = GlobalOptions { ask_sudo_password: false, ..cx.global.clone() };
        let cx = Context { listener: Arc::new(Quiet), ..cx.with_options(global) };
        let mirror = mirror(args)?;
        let environment = Environment::new(&cx, args)?;

        environment.block_on(async {
            let ports = read_only(environment.connect(&cx).await?);
            let read = async {
                let hosts = environment.hosts_of_run(&ports, args).await?;
                stdlib::inventory::read_with_lost(&ports, hosts.as_deref(), &args.without).await
            };
            let (inventory, _) = read.await.map_err(|error| Error::of(Exit::Environment, error.hinted()))?;
            for minor in minors {
                self.offered
                    .insert(*minor, common_patches(&ports, &inventory, *minor, mirror.as_deref()).await);
            }
            Ok(())
        })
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
