//! Resolves the version of a command to the exact release, and to the playbook if the command names none.

use std::path::Path;

use dsl::eval::ValuesFileData;
use dsl::program::TARGET;
use dsl::value::Minor;
use dsl::written::WantedVersion;
use engine::params::{RawValue, ValueOrigin};
use operations::options::{Job, RunOptions, UpgradeRequest};
use operations::plan::params::today;
use operations::plan::request::RunRequest;
use operations::playbook::compile;
use operations::prepare::Connector;
use operations::record::cluster_summary::ClusterSummary;
use operations::upgrade::cluster_kind::KnownCluster;
use operations::upgrade::parameter;
use operations::upgrade::target::UpgradeTarget;
use operations::{Error, Result, one_line};
use stdlib::release::support_ended;

use crate::cli::Cli;
use crate::cli::args::RunArgs;
use crate::style::{BOLD, RESET};

/// Returns the options for a version, or for a playbook. It logs in to no node.
pub(crate) fn or_playbook(cli: &Cli, args: &RunArgs) -> Result<RunOptions> {
    match args.job()? {
        Job::Upgrade(upgrade) => resolve(cli, &upgrade, None, None),
        Job::Playbook(options) if options.file.is_some() => Ok(options),
        Job::Playbook(_) => Err(Error::usage("no version or playbook was given")
            .hint("add one, such as `v1.37` or `std/os-patch`")),
    }
}

/// Returns the options of an upgrade. An open upgrade, or the run with `key`, keeps its target.
pub(super) fn resolve(
    cli: &Cli,
    upgrade: &UpgradeRequest,
    key: Option<&str>,
    connector: Option<&mut Connector>,
) -> Result<RunOptions> {
    compile::open_project(Path::new("."))?;
    let target = UpgradeTarget::resolve(&cli.context, upgrade, key, connector)?;
    let options = target.options(upgrade)?;
    explain(cli, &target, upgrade.release.minor());
    Ok(options)
}

/// Reads a request, and replaces a minor version in its `target` with the exact release.
pub(crate) fn request(
    cli: &Cli,
    args: &RunOptions,
    key: Option<&str>,
    connector: &mut Connector,
) -> Result<RunRequest> {
    let mut request = RunRequest::read(&cli.context, args)?;
    if let Some(minor) = parameter::given_minor(&request.program, &request.given()?)
        && let Some(target) = parameter::resolve(&cli.context, &mut request, key, minor, connector)?
    {
        explain(cli, &target, minor);
    }
    Ok(request)
}

/// Lists the available versions if `target` is missing or invalid. On a terminal, prompts for a missing one. `verb` is the command
/// for the hint.
pub(crate) fn require(
    cli: &Cli,
    request: &mut RunRequest,
    verb: &str,
    connector: &mut Connector,
) -> Result<()> {
    let given = request.given()?;
    let Some(param) = parameter::of(&request.program) else { return Ok(()) };
    let message = match given.get(TARGET) {
        Some(value) if value.value(&param.ty).is_ok() => return Ok(()),
        Some(value) => {
            let (RawValue::Text(text) | RawValue::Data(ValuesFileData::Text(text))) = &value.written else {
                return Ok(());
            };
            format!("`{TARGET}` ({}): expected a version, found `{text}`", value.origin)
        }
        None if param.default.is_some() => return Ok(()),
        None => format!("missing value for `{TARGET}`, the version to upgrade to"),
    };

    // The plan reports other mistakes, which a proposed command would repeat, and a cluster that cannot be read.
    for (name, value) in &given {
        let is_mistake = match request.program.params.iter().find(|param| param.name == *name) {
            Some(other) => name != TARGET && value.value(&other.ty).is_err(),
            None => value.origin == ValueOrigin::Set || dsl::nearest(name, [TARGET]).is_some(),
        };
        if is_mistake {
            return Ok(());
        }
    }
    let Ok(mut cluster) = KnownCluster::read(&cli.context, &request.args) else { return Ok(()) };
    cluster.ask_about_all_minors(&cli.context, &request.args, connector)?;

    let current = format!("{}: {}", cluster.name, ClusterSummary::of(&cluster.inventory));
    let choices = parameter::choices(&cluster, &request.args)?;
    let available = if choices.is_empty() {
        "kup knows no newer version for this playbook".to_string()
    } else {
        format!("available versions: {}", choices.join(", "))
    };
    if !given.contains_key(TARGET) && cli.console.can_ask() {
        cli.console.alarm(&cli.console.layout().line(&format!("{current}\n{available}")));
        if let Some(target) = prompt(cli, &cluster) {
            parameter::answer(request, &target);
            return Ok(());
        }
    }

    let mut error = Error::usage(message).hint(current).hint(available);
    if let Some(newest) = choices.last() {
        let args = request.args.clone().with_values(&[(TARGET.to_string(), newest.clone())].into());
        error = error.hint(format!("for example: `{}`", args.words(verb)));
    }
    Err(error.hint("`kup upgrade` checks the cluster for each version"))
}

/// Prompts until the answer is a version. Returns `None` at the end of the input.
fn prompt(cli: &Cli, cluster: &KnownCluster) -> Option<UpgradeTarget> {
    loop {
        let answer = cli.console.ask_text(&format!("{BOLD}Target version{RESET}: "))?;
        let Ok(wanted) = WantedVersion::read(&answer) else {
            cli.console.alarm("enter a version, or press Ctrl-C to cancel");
            continue;
        };

        match UpgradeTarget::choose(cluster, &wanted) {
            Ok(target) => {
                explain(cli, &target, wanted.minor());
                return Some(target);
            }
            Err(error) => cli.console.error(&error),
        }
    }
}

/// Says why kup has chosen a release, and warns if it may lack fixes.
fn explain(cli: &Cli, target: &UpgradeTarget, minor: Minor) {
    for reason in &target.reasons {
        cli.console.note(&one_line(reason));
    }
    if let Some(day) = support_ended(minor, today()) {
        let text = format!("{minor} no longer receives upstream patches: its support ended on {day}");
        cli.console.warn(&text);
    } else if let Some(warning) = &target.warning {
        cli.console.warn(warning);
    }
}
