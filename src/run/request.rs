//! The request of `kup plan` and `kup run`: a checked playbook with its parameters and its cluster.

use std::path::{Path, PathBuf};

use dsl::program::Program;
use dsl::source::Sources;
use engine::finding::Accepted;
use engine::params::GivenValue;
use indexmap::IndexMap;
use runtime::port::Ports;

use crate::cli::config::{absolute, folder_of};
use crate::cli::environment::Environment;
use crate::cli::{Cli, Console, Error, Exit, Global, Result, RunArgs, compile, diagnostics, shipped, sudo};
use crate::plan::planning::{self, PlanRequest, Planned, Refusal};
use crate::plan::{accept, laws, logins, params};
use crate::record::cluster_name::ClusterName;
use crate::rehearsal::judge;
use crate::run::simulation::Simulation;

/// A request to plan or run a playbook.
pub(crate) struct RunRequest {
    /// The playbook.
    pub(crate) program: Program,
    /// The source texts of the playbook and its modules.
    pub(crate) sources: Sources,
    /// Where the playbook runs.
    pub(crate) environment: Environment,
    /// The folder in which the relative paths of the playbook start.
    pub(crate) playbook_dir: PathBuf,
    params: IndexMap<String, GivenValue>,
    args: RunArgs,
    accepted: Vec<Accepted>,
    /// The options for the commands in hints.
    options: &'static Global,
}

/// Returns where the relative paths of a playbook start. A shipped one has no folder, so it uses the working directory.
pub(crate) fn playbook_dir(file: &Path) -> Result<PathBuf> {
    if shipped::is_named(file) { absolute(Path::new(".")) } else { folder_of(file) }
}

impl RunRequest {
    /// Reads the options and checks the playbook. The diagnostics of the playbook are printed here.
    pub(crate) fn read(cli: &Cli, args: &RunArgs) -> Result<RunRequest> {
        let args = args.clone().corrected();
        let Some(file) = &args.file else {
            return Err(Error::usage("no playbook was given")
                .hint("name one, e.g. `kup run std/kubeadm-minor --sim --set target=v1.34.4`"));
        };
        let environment = Environment::new(cli, &args)?;
        let params = params::read(&args)?;
        let accepted = accept::read(&args.accept, &args.why)?;
        let checked = compile::read(file, &args.path, &args.with)?;
        crate::package::tables::print(cli.console, &stdlib::tables::Tables::in_use());
        diagnostics::print(cli.console, &checked.sources, &checked.diagnostics);
        let Some(program) = checked.program else {
            return Err(match checked.diagnostics.is_empty() {
                _ if checked.tried.is_some() => {
                    let name = file.display();
                    Error::usage(format!("`{name}` has no `playbook`: it is an extension")).hint(format!(
                        "add it to a playbook with `--with {name}`, or begin it with `playbook std/NAME`"
                    ))
                }
                true => Error::usage(format!("`{}` has no `playbook`: it is a module", file.display()))
                    .hint("name the playbook that uses it"),
                false => Error::printed(Exit::Usage),
            });
        };
        let playbook_dir = playbook_dir(file)?;
        let sources = checked.sources;
        let options = cli.console.options;
        Ok(RunRequest { program, sources, environment, playbook_dir, params, args, accepted, options })
    }

    /// Makes the plan, and rehearses it. This must be called inside the runtime of the environment.
    pub(crate) async fn plan(&self, cli: &Cli) -> Result<Planned> {
        let given = self.values(cli.console)?;
        let (planned, cluster) = loop {
            let (ports, cluster) = self.environment.connect_named(cli).await?;
            match self.plan_with(&ports, &given).await {
                Err(Refusal::Sudo(_)) if sudo::asks_again(cli.console) => {}
                planned => break (planned, cluster),
            }
        };
        let mut planned = planned.map_err(|refusal| self.error(cli.console, refusal))?;
        planned.cluster = cluster.unwrap_or_else(|| ClusterName::without_kubeconfig(&self.args));
        if let Some(simulation) = self.environment.simulation() {
            simulation.warn_of_unused_answers(cli.console, &planned.plan);
        }
        self.judge(&mut planned, &self.environment);
        Ok(planned)
    }

    /// Rehearses a plan. A user cannot add an `allow` to a shipped playbook, so there a broken law is only a warning.
    pub(crate) fn judge(&self, planned: &mut Planned, environment: &Environment) {
        let before = planned.violations.len();
        judge(planned, &self.program, environment.simulation().map(Simulation::shape));
        let is_shipped = laws::is_shipped(&self.sources);
        if is_shipped {
            let broken = planned.violations.drain(before..);
            let warnings = broken.map(|broken| format!("{}: {}", broken.law.name(), broken.text));
            planned.rehearsed.warnings.extend(warnings);
        }
        accept::require_for_unjudged(planned, is_shipped);
    }

    /// Returns the values of the parameters that were given.
    pub(crate) fn given(&self) -> Result<IndexMap<String, GivenValue>> {
        let mut given = self.params.clone();
        params::add_environment(&self.program, &mut given)?;
        Ok(given)
    }

    /// Returns the values of the parameters. Asks for missing ones if there is a terminal.
    pub(crate) fn values(&self, console: Console) -> Result<IndexMap<String, GivenValue>> {
        let mut given = self.given()?;
        params::ask(console, &self.program, &mut given)?;
        logins::refuse(&self.program, &self.sources, &given)?;
        Ok(given)
    }

    /// Makes the plan for a connected cluster, with these values of the parameters. The hints of its failures are complete.
    pub(crate) async fn plan_with(
        &self,
        ports: &Ports,
        given: &IndexMap<String, GivenValue>,
    ) -> Result<Planned, Refusal> {
        let hosts = self.environment.hosts();
        let request = PlanRequest {
            program: &self.program,
            playbook_dir: self.playbook_dir.clone(),
            given,
            hosts: hosts.as_deref(),
            without: &self.args.without,
            only: &self.args.only,
            accepted: &self.accepted,
            needs_sudo: self.environment.is_real(),
        };
        let mut planned = planning::plan(ports, request).await?;
        let Planned { blockers, fails_now, risks, .. } = &mut planned;
        for (_, failure) in blockers.iter_mut().chain(fails_now).chain(risks) {
            self.options.complete_failure(failure);
        }
        Ok(planned)
    }

    /// Prints the details of a refusal.
    pub(crate) fn error(&self, console: Console, refusal: Refusal) -> Error {
        match refusal {
            Refusal::Inventory(e) => Error::of(Exit::Environment, e.hinted()),
            Refusal::Accepted { message, hint } => Error::usage(message).hint(hint),
            Refusal::Params(wrong) => {
                wrong.iter().for_each(|error| console.error(&params::explained(error)));
                Error::printed(Exit::Usage)
            }
            Refusal::Playbook(found) => {
                diagnostics::print(console, &self.sources, &found);
                Error::printed(Exit::Blocked)
            }
            Refusal::Sudo(closed) => sudo::error(console, closed),
        }
    }
}
