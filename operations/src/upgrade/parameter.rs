//! The parameter `target` of a playbook that the user names. It accepts a minor version, as `kup upgrade` does.

use std::path::Path;

use dsl::eval::ValuesFileData;
use dsl::program::{ExprKind, Param, Program, TARGET};
use dsl::value::{Minor, Type};
use dsl::written::WantedVersion;
use engine::params::{RawValue, ValueOrigin};

use super::cluster_kind::KnownCluster;
use super::target::{UpgradeTarget, of_earlier_runs, reachable_minors};
use crate::options::{RunOptions, sets};
use crate::plan::params::{GivenValues, values_file};
use crate::plan::request::RunRequest;
use crate::prepare::Connector;
use crate::{Context, Error, Exit, Result};

/// Returns the parameter, if it is a Kubernetes version. A playbook whose verbs take no version may upgrade any other software.
pub fn of(program: &Program) -> Option<&Param> {
    let param = program.params.iter().find(|param| param.name == TARGET && param.ty == Type::Version)?;
    let verbs = program.verbs();
    let mut arguments =
        program.called().filter(|task| verbs.contains(task.name.as_str())).flat_map(|verb| &verb.params);
    arguments.any(|argument| argument.ty == Type::Version).then_some(param)
}

/// Returns the version of a command that has a values file, but no playbook. `--set` and the environment override the file.
pub fn given_version(args: &RunOptions) -> Result<Option<String>> {
    let variable = std::env::vars_os().find(|(name, _)| name.eq_ignore_ascii_case("KUP_PARAM_target"));
    let variable = variable.map(|(_, value)| value.to_string_lossy().into_owned());
    if let Some(version) = args.value(TARGET).map(str::to_string).or(variable) {
        return Ok(WantedVersion::read(&version).is_ok().then_some(version));
    }
    let is_in_other_file = args.set_file.iter().any(|pair| sets(pair, TARGET));
    let Some(file) = args.values.as_deref().filter(|_| !is_in_other_file) else { return Ok(None) };

    match values_file(file)?.shift_remove(TARGET).map(|value| value.written) {
        None => Ok(None),
        Some(RawValue::Data(ValuesFileData::Text(text))) if WantedVersion::read(&text).is_ok() => {
            Ok(Some(text))
        }
        Some(_) => Err(Error::usage(format!("`{TARGET}` ({}): expected a version", file.display()))
            .hint("`kup upgrade` lists the available versions")),
    }
}

/// Returns the given minor version, if the playbook needs a patch of it.
pub fn given_minor(program: &Program, given: &GivenValues) -> Option<Minor> {
    let (RawValue::Text(text) | RawValue::Data(ValuesFileData::Text(text))) = &given.get(TARGET)?.written
    else {
        return None;
    };
    let Ok(WantedVersion::Minor(minor)) = WantedVersion::read(text) else { return None };
    of(program).map(|_| minor)
}

/// Replaces a minor version with its patch. Returns the choice, unless an earlier run or the control plane decides.
pub fn resolve(
    cx: &Context,
    request: &mut RunRequest,
    key: Option<&str>,
    minor: Minor,
    connector: &mut Connector,
) -> Result<Option<UpgradeTarget>> {
    let wanted = WantedVersion::Minor(minor);
    let any_upgrade = RunOptions { file: None, ..request.args.clone() };
    for args in [request.args.clone(), any_upgrade] {
        if let Some((_, version)) = of_earlier_runs(cx, &args, key, &wanted)?.first() {
            request.set(TARGET, version, ValueOrigin::Set);
            return Ok(None);
        }
    }

    let mut cluster = KnownCluster::read(cx, &request.args).map_err(|error| {
        error.hint(format!("kup reads the cluster to choose a {minor} patch; a full version avoids that"))
    })?;

    // A playbook such as std/workers-only follows the control plane, and must not overtake it.
    let default = of(&request.program).and_then(|param| param.default.as_ref());
    let follows_cluster = default.is_some_and(|default| matches!(default.kind, ExprKind::Fact(..)));
    if follows_cluster && cluster.version.minor() == minor {
        request.set(TARGET, &cluster.version.to_string(), ValueOrigin::Set);
        return Ok(None);
    }

    cluster.ask_nodes(cx, &request.args, connector, &[minor])?;
    let target = UpgradeTarget::choose(&cluster, &wanted)?;
    request.set(TARGET, &target.version, ValueOrigin::Set);
    Ok(Some(target))
}

/// Sets the version that the user has chosen at a prompt.
pub fn answer(request: &mut RunRequest, target: &UpgradeTarget) {
    request.set(TARGET, &target.version, ValueOrigin::Asked);
}

/// Returns the versions to offer for a playbook, the oldest first. Most playbooks reach only the next minor version.
pub fn choices(cluster: &KnownCluster, args: &RunOptions) -> Result<Vec<String>> {
    let name = args.file.as_deref().and_then(Path::file_stem).and_then(|name| name.to_str());
    let mut versions = Vec::new();
    for minor in reachable_minors(cluster) {
        let target = match UpgradeTarget::choose(cluster, &WantedVersion::Minor(minor)) {
            Ok(target) => target,
            Err(error) if error.exit == Exit::Blocked => return Err(error),
            Err(_) => continue,
        };
        let is_near = minor.minor <= cluster.version.minor + 1 && name != Some("kubeadm-patch");
        if is_near || name == Some(target.playbook.name) {
            versions.push(target.version);
        }
    }
    Ok(versions)
}
