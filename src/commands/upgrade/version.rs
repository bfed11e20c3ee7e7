//! Resolves the version on a command line to the playbook and the exact release that fit the cluster.

use std::path::Path;

use operations::library::shipped::Shipped;
use operations::options::{RunOptions, UpgradeForm};
use operations::plan::params::today;
use operations::playbook::compile;
use operations::upgrade::cluster_kind::read_cluster;
use operations::upgrade::target::{self, Target};
use operations::{Error, Result, one_line};
use stdlib::release::support_ended;

use crate::cli::Cli;
use crate::cli::args::RunArgs;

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
    if let Some(other) = in_settings(&args.set) {
        return Err(Error::usage(format!("the version `{}` already sets `target`", one_line(&typed)))
            .hint(format!("remove `--set target={}`", one_line(other))));
    }

    let of_key = Target::of_key(&cli.context, key, &wanted)?;
    let target = match of_key.or_else(|| Target::of_open_upgrade(&cli.context, &options, &wanted)) {
        Some(target) => target,
        None => Target::choose(&read_cluster(&cli.context, &options)?, &wanted)?,
    };
    let options = with_target(args, &typed, &target)?;

    for reason in &target.reasons {
        cli.console.note(&one_line(reason));
    }
    let minor = wanted.minor();
    if let Some(day) = support_ended(minor, today()) {
        let text = format!("{minor} no longer receives upstream patches: its support ended on {day}");
        cli.console.warn(&text);
    } else if let Some(warning) = &target.warning {
        cli.console.warn(warning);
    }
    Ok(options)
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
