//! Resolves the version of a command to the exact release, and to the playbook if the command names none.

use std::path::Path;

use dsl::eval::Data;
use dsl::value::Minor;
use dsl::written::Release;
use engine::params::{Origin, RawValue};
use operations::library::shipped::Shipped;
use operations::options::{RunOptions, UpgradeForm};
use operations::plan::params::today;
use operations::plan::request::RunRequest;
use operations::playbook::compile;
use operations::record::cluster_summary::ClusterSummary;
use operations::upgrade::cluster_kind::KnownCluster;
use operations::upgrade::parameter::{self, TARGET};
use operations::upgrade::target::{self, Target};
use operations::{Error, Result, one_line};
use stdlib::release::support_ended;

use crate::cli::Cli;
use crate::cli::args::RunArgs;
use crate::style::{BOLD, RESET};

/// Returns the options for a version, or for a playbook.
pub(crate) fn or_playbook(cli: &Cli, args: &RunArgs) -> Result<RunOptions> {
    let options = args.options();
    if options.file.is_none() {
        return Err(Error::usage("no version or playbook was given")
            .hint("add one, such as `v1.37` or `std/os-patch`"));
    }
    if args.names_a_version() { resolve(cli, args, None) } else { Ok(options) }
}

/// Returns the options of the upgrade to the version in `args`. An open upgrade, or the run with `key`, keeps its target.
pub(super) fn resolve(cli: &Cli, args: &RunArgs, key: Option<&str>) -> Result<RunOptions> {
    compile::open_project(Path::new("."))?;
    let mut options = args.options();
    let typed = options.file.take().unwrap_or_default().to_string_lossy().into_owned();
    let wanted = target::parse(&typed)?;
    if let Some(other) = &args.target {
        return Err(Error::usage(format!("two versions were given: `{typed}` and `{other}`"))
            .hint("remove one of them"));
    }
    if let Some(other) = in_settings(&args.set) {
        return Err(Error::usage(format!("the version `{}` already sets `target`", one_line(&typed)))
            .hint(format!("remove `--set target={}`", one_line(other))));
    }

    let target = Target::resolve(&cli.context, &options, key, &wanted)?;
    let options = with_target(args, &typed, &target)?;
    explain(cli, &target, wanted.minor());
    Ok(options)
}

/// Reads a request, and replaces a minor version in its `target` with the exact release.
pub(crate) fn request(cli: &Cli, args: &RunOptions, key: Option<&str>) -> Result<RunRequest> {
    let mut request = RunRequest::read(&cli.context, args)?;
    if let Some(minor) = parameter::given_minor(&request.program, &request.given()?)
        && let Some(target) = parameter::resolve(&cli.context, &mut request, key, minor)?
    {
        explain(cli, &target, minor);
    }
    Ok(request)
}

/// Lists the available versions if `target` is missing or invalid. On a terminal, prompts for a missing one. `verb` is the command
/// for the hint.
pub(crate) fn require(cli: &Cli, request: &mut RunRequest, verb: &str) -> Result<()> {
    let given = request.given()?;
    let Some(param) = parameter::of(&request.program) else { return Ok(()) };
    let message = match given.get(TARGET) {
        Some(value) if value.value(&param.ty).is_ok() => return Ok(()),
        Some(value) => {
            let (RawValue::Text(text) | RawValue::Data(Data::Text(text))) = &value.written else {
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
            None => value.origin == Origin::Set || dsl::nearest(name, [TARGET]).is_some(),
        };
        if is_mistake {
            return Ok(());
        }
    }
    let Ok(cluster) = KnownCluster::read(&cli.context, &request.args) else { return Ok(()) };

    let current = format!("{}: {}", cluster.name, ClusterSummary::of(&cluster.inventory));
    let choices = parameter::choices(&cluster, &request.args);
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
fn prompt(cli: &Cli, cluster: &KnownCluster) -> Option<Target> {
    loop {
        let answer = cli.console.ask_text(&format!("{BOLD}Target version{RESET}: "))?;
        let Ok(wanted) = Release::read(&answer) else {
            cli.console.alarm("enter a version, or press Ctrl-C to cancel");
            continue;
        };

        match Target::choose(cluster, &wanted) {
            Ok(target) => {
                explain(cli, &target, wanted.minor());
                return Some(target);
            }
            Err(error) => cli.console.error(&error),
        }
    }
}

/// Says why kup has chosen a release, and warns if it may lack fixes.
fn explain(cli: &Cli, target: &Target, minor: Minor) {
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

/// Returns the version in `--set target=VERSION`.
pub(super) fn in_settings(set: &[String]) -> Option<&str> {
    set.iter().find_map(|pair| pair.strip_prefix("target="))
}

/// Returns the options of the run for a target, which the user has written as `typed`.
/// Fails if its playbook has no parameter for an option such as `--way-back`.
pub(super) fn with_target(args: &RunArgs, typed: &str, target: &Target) -> Result<RunOptions> {
    let Target { playbook: playbook @ Shipped { name, .. }, version, .. } = target;
    let mut form = UpgradeForm { version: typed.to_string(), target: version.clone(), options: Vec::new() };
    for (param, _) in args.named_settings() {
        if !compile::has_param(playbook, param) {
            let option = param.replace('_', "-");
            let path = playbook.path();
            let message = format!("`--{option}` is not supported by std/{name}, the playbook for {version}");
            let hint = format!("remove it; see `kup doc {path}` for the parameters and rollback options");
            return Err(Error::usage(message).hint(hint));
        }
        form.options.push(param.to_string());
    }

    let mut options = args.options();
    options.set.insert(0, format!("target={version}"));
    Ok(RunOptions { file: Some(Path::new("std").join(name)), upgrade: Some(form), ..options })
}
