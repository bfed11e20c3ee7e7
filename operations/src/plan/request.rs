//! The request of `kup plan` and `kup run`: a checked playbook with its parameters and its cluster.

use std::path::{Path, PathBuf};

use dsl::playbook_test::Test;
use dsl::program::{ExprKind, Program, VerbKind};
use dsl::source::Sources;
use engine::params::{GivenValue, ValueOrigin};
use engine::problem::AcceptedFinding;
use indexmap::IndexMap;
use runtime::credentials;
use runtime::port::Ports;
use stdlib::hosts::{HostEntry, HostRole};
use stdlib::playbook_id::PlaybookId;
use stdlib::tables::Tables;

use super::intermediate_versions::unreadable_repository;
use super::shared_extensions::SharedExtensions;
use super::unused_settings::UnusedSettings;
use crate::environment::{Environment, control_plane_hosts, sudo};
use crate::files::paths::{absolute, folder_of};
use crate::library::shipped;
use crate::options::RunOptions;
use crate::options::connection::ACCEPT;
use crate::options::run::is_same_extension;
use crate::plan::planning::{self, PlanRefusal, PlanRequest, ProbedPlan};
use crate::plan::{accept, params, url_credentials, values_connection};
use crate::playbook::compile;
use crate::{Context, Error, Exit, Notice, Result};

/// A request to plan or run a playbook.
#[derive(Clone)]
pub struct RunRequest {
    /// The playbook.
    pub program: Program,
    /// The source texts of the playbook and its modules.
    pub sources: Sources,
    /// Where the playbook runs.
    pub environment: Environment,
    /// The folder in which the relative paths of the playbook start.
    pub(crate) playbook_dir: PathBuf,
    /// The given values, without those from the environment.
    pub(crate) params: IndexMap<String, GivenValue>,
    /// The given settings that the playbook does not use.
    pub unused: UnusedSettings,
    /// The options from which the request was read.
    pub args: RunOptions,
    /// The findings that the values file accepts.
    accepted_in_file: Vec<AcceptedFinding>,
}

/// Returns where the relative paths of a playbook start. A shipped one has no folder, so it uses the working directory.
pub(crate) fn playbook_dir(file: &Path) -> Result<PathBuf> {
    if shipped::is_named(file) || compile::is_of_package(file) {
        absolute(Path::new("."))
    } else {
        folder_of(file)
    }
}

impl RunRequest {
    /// Reads the options and checks the playbook. The diagnostics of the playbook go to the listener.
    pub fn read(cx: &Context, args: &RunOptions) -> Result<RunRequest> {
        let args = args.clone();
        let Some(file) = &args.file else {
            return Err(Error::usage("no playbook specified")
                .hint("for example: `kup run std/kubeadm-minor --sim --set target=v1.37.4`"));
        };

        let environment = Environment::new(cx, &args)?;
        let mut params = params::read(&args)?;
        accept::read(&args.accept, &args.why)?;

        let extensions = SharedExtensions::of(&args);
        let checked = extensions.compile(cx, file, &args)?;
        // A diagnostic can quote the line of a default.
        for param in checked.program.iter().flat_map(|program| &program.params) {
            if let Some(ExprKind::Literal(default)) = param.default.as_ref().map(|default| &default.kind) {
                credentials::learn(&param.name, default);
            }
        }
        cx.report(Notice::Tables(&Tables::in_use()));
        cx.report(Notice::Diagnostics { sources: &checked.sources, found: &checked.diagnostics });
        let Some(program) = checked.program else {
            // Without a program, the file is an extension, a module, or has mistakes that are reported above.
            let name = file.display();
            if checked.tried.is_some() {
                let hint = format!(
                    "add it to a playbook with `--with {name}`, or start the file with `playbook std/NAME`"
                );
                return Err(Error::usage(format!("`{name}` is an extension, not a playbook")).hint(hint));
            }
            if checked.diagnostics.is_empty() {
                return Err(Error::usage(format!("`{name}` is a module, not a playbook"))
                    .hint("run the playbook that uses it"));
            }
            return Err(Error::reported(Exit::Usage));
        };

        let is_param = program.params.iter().any(|param| param.name == ACCEPT);
        let values = args.values.as_deref().filter(|_| !is_param);
        let accepted_in_file = values.map(accept::read_file).transpose()?.unwrap_or_default();
        let tables = values.map(accept::tables).transpose()?.unwrap_or_default();
        for expiry in tables.iter().filter_map(accept::Acceptance::expiry) {
            cx.report(Notice::AcceptanceExpired(&expiry));
        }
        let unused = UnusedSettings::take(cx, &program, &extensions, &mut params)?;
        let playbook_dir = playbook_dir(file)?;
        let sources = checked.sources;
        Ok(RunRequest { program, sources, environment, playbook_dir, params, unused, args, accepted_in_file })
    }

    /// Returns the request of a playbook's test.
    pub(crate) fn of_test(
        test: &Test,
        sources: &Sources,
        environment: Environment,
        playbook_dir: PathBuf,
    ) -> RunRequest {
        let (accept, why) = test.accepted.iter().cloned().unzip();
        RunRequest {
            program: Program::clone(&test.program),
            sources: test.sources.as_deref().unwrap_or(sources).clone(),
            environment,
            playbook_dir,
            params: test.set.iter().map(|(name, text)| (name.clone(), GivenValue::set(text))).collect(),
            unused: UnusedSettings::default(),
            args: RunOptions { sim: Some(test.shape.0.clone()), accept, why, ..RunOptions::default() },
            accepted_in_file: Vec::new(),
        }
    }

    /// Adds the settings, the extensions and the accepted findings of a test's values file. `args` has that file, the playbook,
    /// and its other extensions. The test's own lines win.
    pub(crate) fn with_values(mut self, cx: &Context, mut args: RunOptions) -> Result<RunRequest> {
        let Some(values) = args.values.clone() else { return Ok(self) };
        let mut params = params::values_file(&values)?;
        let extensions = SharedExtensions::of(&args);

        let shared = values_connection::extensions(&values)?;
        if let Some(file) = args.file.clone().filter(|_| !shared.is_empty()) {
            args.with.retain(|own| !shared.iter().any(|other| is_same_extension(own, other)));
            args.with.splice(..0, shared);
            let checked = extensions.compile(cx, &file, &args)?;
            let Some(program) = checked.program else {
                cx.report(Notice::Diagnostics { sources: &checked.sources, found: &checked.diagnostics });
                return Err(Error::usage(format!("the extensions of `{}` do not fit", values.display())));
            };
            (self.program, self.sources) = (program, checked.sources);
        }

        params.extend(self.params);
        self.unused = UnusedSettings::take(cx, &self.program, &extensions, &mut params)
            .map_err(|_| Error::usage(format!("`{}` has invalid settings", values.display())))?;
        params::remove_connection(&self.program, &mut params);
        Ok(RunRequest { params, accepted_in_file: accept::read_file(&values)?, ..self })
    }

    /// Returns the request for another cluster of a fleet with the same values file, without checking the playbook again.
    pub(crate) fn for_cluster(&self, cx: &Context, args: RunOptions) -> Result<RunRequest> {
        let (environment, mut params) = (Environment::new(cx, &args)?, params::read(&args)?);
        params.retain(|name, value| value.origin == ValueOrigin::Set || self.params.contains_key(name));
        let unused = if args.values.is_some() { self.unused.clone() } else { UnusedSettings::default() };
        Ok(RunRequest { environment, params, args, unused, ..self.clone() })
    }

    /// Returns the values of the parameters that were given.
    pub fn given(&self) -> Result<IndexMap<String, GivenValue>> {
        let mut given = self.params.clone();
        params::add_environment(&self.program, &mut given)?;
        Ok(given)
    }

    /// Returns the findings that the options and the values file accept.
    pub fn accepted(&self) -> Result<Vec<AcceptedFinding>> {
        let mut all = accept::read(&self.args.accept, &self.args.why)?;
        accept::add_new(&mut all, self.accepted_in_file.clone());
        Ok(all)
    }

    /// Returns whether the values file accepts a finding. It serves many playbooks, most of which lack the finding's check.
    pub fn file_accepts(&self, accepted: &AcceptedFinding) -> bool {
        self.accepted_in_file.iter().any(|own| own.by == accepted.by)
    }

    /// Sets a parameter, for the plan and for all proposed commands.
    pub(crate) fn set(&mut self, name: &str, value: &str, origin: ValueOrigin) {
        self.args.set_value(name, value);
        self.params.insert(name.to_string(), GivenValue { origin, ..GivenValue::set(value) });
    }

    /// Fails if one of the values has a login, which a run would store as plain text.
    pub fn must_have_no_login(&self, given: &IndexMap<String, GivenValue>) -> Result<()> {
        url_credentials::refuse(&self.program, &self.sources, given)
    }

    /// Makes the plan for a connected cluster, with these values of the parameters.
    #[runtime::boxed(?Send)]
    pub async fn plan_with(
        &self,
        ports: &Ports,
        given: &IndexMap<String, GivenValue>,
    ) -> Result<ProbedPlan, PlanRefusal> {
        let mut hosts =
            self.environment.hosts_of_run(ports, &self.args).await.map_err(PlanRefusal::Inventory)?;
        if let Some(hosts) = hosts.as_mut().filter(|_| ports.kube.is_none() && self.only_needs_etcd()) {
            assume_stacked_etcd(hosts);
        }
        let usage = |error: Error| PlanRefusal::Usage { message: error.message, hint: error.hints.concat() };
        let request = PlanRequest {
            program: &self.program,
            playbook_dir: self.playbook_dir.clone(),
            given,
            hosts: hosts.as_deref(),
            without: &self.args.without,
            only: &self.args.only,
            accepted: &self.accepted().map_err(usage)?,
            needs_sudo: self.environment.is_real(),
        };
        let planned = planning::plan(ports, request).await?;
        self.unused.check(&planned.plan, &planned.session.inventory).map_err(PlanRefusal::Params)?;
        Ok(planned)
    }

    /// Returns whether the playbook restores or backs up etcd, which also works without the API.
    fn only_needs_etcd(&self) -> bool {
        self.program.called().any(|task| task.header.kind == VerbKind::Restore)
            || PlaybookId::of(&self.program.title) == PlaybookId::BuiltIn("etcd-backup")
    }

    /// Adds the command that works without the API to an error of the cluster, if the playbook has one.
    pub(crate) async fn with_way_around_api(&self, cx: &Context, mut error: Error) -> Error {
        if !self.only_needs_etcd() || self.args.no_cluster || !self.environment.is_real() {
            return error;
        }
        if error.message.is_empty() {
            error.message = "the playbook does not fit the nodes that the API shows".to_string();
        }
        let given = self.given().unwrap_or_default();
        let paths =
            self.program.params.iter().filter_map(|param| Some(given.get(&param.name)?.paths(&param.ty)));
        let files: Vec<String> = paths.flatten().map(|(absolute, _)| absolute).collect();
        control_plane_hosts::without_api(cx, &self.args, &files, error).await
    }

    /// Converts a refusal. Its details go to the listener.
    pub fn error(&self, cx: &Context, refusal: PlanRefusal) -> Error {
        match refusal {
            PlanRefusal::Inventory(e) => Error::of(Exit::Environment, e.hinted()),
            PlanRefusal::Usage { message, hint } => Error::usage(message).hint(hint),
            PlanRefusal::Params(wrong) => {
                wrong.iter().for_each(|error| cx.report(Notice::Error(&params::explained(error))));
                Error::reported(Exit::Usage)
            }
            PlanRefusal::Playbook(found) => {
                cx.report(Notice::Diagnostics { sources: &self.sources, found: &found });
                Error::reported(Exit::Blocked)
            }
            PlanRefusal::Sudo(closed) => sudo::error(cx, closed),
            PlanRefusal::Repository(minor, cause) => unreadable_repository(minor, &cause),
        }
    }
}

/// Gives the control plane hosts the role `etcd`, unless a host has it. The steps verify this before anything stops.
fn assume_stacked_etcd(hosts: &mut [HostEntry]) {
    if hosts.iter().all(|host| !host.roles.contains(&HostRole::Etcd)) {
        for host in hosts.iter_mut().filter(|host| host.roles.contains(&HostRole::ControlPlane)) {
            host.roles.push(HostRole::Etcd);
        }
    }
}
