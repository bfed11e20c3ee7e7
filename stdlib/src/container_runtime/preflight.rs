//! `check runtime` and `check containerd`: find what would stop the upgrade of a runtime, before the first drain.

use dsl::value::Minor;
use engine::inventory::Node;
use engine::problem::{Advice, Failure, Note, Remedy};
use indexmap::IndexMap;
use runtime::action::Context;

use super::changed_defaults::{self, ChangedDefault};
use super::installed::{self, InstalledProgram, ProgramSource, RuntimeProgram, runtime_of};
use super::releases::{self, AUTO, follows_kubernetes, line, line_of};
use super::tarball::{self, ReleaseDirectory};
use super::{configuration, open_files, upgrade_path};
use crate::args::{self, InstallRuntimeArgs, VerbArgs};
use crate::checks::{Findings, nameless};
use crate::finding::{NO_PACKAGES, RUNTIME};
use crate::host::runtimes::{CONTAINERD, Runtime};
use crate::host::{Host, try_together};
use crate::packages::Package;
use crate::release::numbers;
use crate::verb::{Result, count, first_of};

/// Implements `check runtime`.
pub(super) async fn check_runtime(cx: &Context) -> Result<Note> {
    check(cx, nodes(cx).collect(), true).await
}

/// Implements `check containerd`. It only warns of an unsupported step between two releases.
pub(super) async fn check_containerd(cx: &Context) -> Result<Note> {
    let wanted = format!("{CONTAINERD}://{}", args::text(cx, "release")?);
    let old: Vec<&Node> = nodes(cx).filter(|node| node.runtime != wanted).collect();

    for node in &old {
        let name = &runtime_of(&Host::named(cx, node))?.name;
        if name != CONTAINERD {
            let hint = "upgrade it together with Kubernetes: `kup upgrade --set container_runtime=auto`";
            return Err(Failure::last(format!("{} runs {name}, not containerd", node.name))
                .with_hint(hint)
                .for_certain());
        }
    }
    check(cx, old, false).await
}

fn nodes(cx: &Context) -> impl Iterator<Item = &Node> {
    let is_wanted =
        move |node: &&Node| !node.windows && !node.outside_cluster && cx.inventory.is_chosen(&node.name);
    cx.inventory.nodes.values().filter(is_wanted)
}

/// What the check has found on one node.
#[derive(Default)]
struct CheckedNode {
    findings: Findings,
    /// The step, such as `containerd 1.7.28 -> 2.2.1`.
    step: Option<String>,
    changed_default: Option<ChangedDefault>,
}

/// Checks some nodes. With `is_strict`, a step that the makers of the runtime do not support prevents the upgrade.
async fn check(cx: &Context, nodes: Vec<&Node>, is_strict: bool) -> Result<Note> {
    tarball::mirror(cx)?;
    let asks: Vec<_> = nodes.iter().map(|node| check_node(cx, node, is_strict)).collect();

    let mut findings = Findings::default();
    let mut steps: IndexMap<String, usize> = IndexMap::new();
    let mut defaults = Vec::new();
    let mut without_source = Vec::new();
    for (node, checked) in nodes.iter().zip(try_together(asks).await?) {
        let Some(checked) = checked else {
            without_source.push(*node);
            continue;
        };
        findings.merge(checked.findings);
        if let Some(step) = checked.step {
            *steps.entry(step).or_default() += 1;
        }
        defaults.extend(checked.changed_default.filter(|default| !defaults.contains(default)));
    }

    if let Some(first) = without_source.first() {
        let names: Vec<String> = without_source.iter().map(|node| node.name.clone()).collect();
        return Err(installed::no_package(cx, runtime_of(&Host::named(cx, first))?, &first_of(&names, 3)));
    }
    changed_defaults::warn(cx, &defaults, &mut findings).await;
    findings.notes.extend(args::minor(cx, "to").ok().and_then(releases::age_note));

    let steps: Vec<String> =
        steps.iter().map(|(step, nodes)| format!("{step} on {}", count(*nodes, "node"))).collect();
    findings.conclude(
        if steps.is_empty() { "no node needs a runtime upgrade".to_string() } else { steps.join(", ") },
        "",
    )
}

/// Returns `None` if kup cannot change the source of the node's runtime.
async fn check_node(cx: &Context, node: &Node, is_strict: bool) -> Result<Option<CheckedNode>> {
    let host = Host::named(cx, node);
    let runtime = runtime_of(&host)?;
    let setting = args::text(cx, "release")?;
    let Some(mut installed) = installed::runtime(cx, &host, setting).await? else { return Ok(None) };

    let mut findings = Findings::default();
    if let Ok(to) = args::minor(cx, "to") {
        check_fit(cx, node, runtime, &installed, to, &mut findings)?;
    }
    if installed.is_done() {
        return Ok(Some(CheckedNode { findings, ..CheckedNode::default() }));
    }

    let release = match &installed.source {
        ProgramSource::Package(_) => check_package(cx, &host, &mut installed, &mut findings).await?,
        ProgramSource::Files(folder) => {
            Some(ReleaseDirectory::of_goal(cx, &host, &installed, folder).await?.release)
        }
    };
    // Without an offered release, `auto` has no step to judge.
    if (release.is_some() || setting != AUTO)
        && let Some(finding) = upgrade_path::judge(&host, &installed).await?
    {
        findings.put(is_strict, finding);
    }
    if let Some(release) = release.as_ref().filter(|_| runtime.name == CONTAINERD) {
        findings.extend(configuration::check_upgrade(cx, node, release, is_strict).await?);
    }
    if matches!(installed.source, ProgramSource::Package(_)) {
        check_limits(cx, &host, &installed, &mut findings).await?;
    }

    if let Some(installer) = &node.installer {
        let text = format!(
            "the next {installer} run will reinstall the {} version from its own settings",
            runtime.name
        );
        let hint = "after the upgrade, update the version there, for example in `containerd_version`";
        findings.warn(RUNTIME.on(&node.name, text).with_hint(hint));
    }

    let step = format!(
        "{} {} -> {}",
        runtime.name,
        installed.release,
        release.as_ref().unwrap_or(&installed.goal.0)
    );
    let changed_default = ChangedDefault::of(cx, node, runtime, &installed).await?;
    Ok(Some(CheckedNode { findings, step: Some(step), changed_default }))
}

/// Says what happens to the limit of open files, if it comes from the unit in the installed package.
async fn check_limits(
    cx: &Context,
    host: &Host,
    installed: &InstalledProgram,
    findings: &mut Findings,
) -> Result<()> {
    let Some(limit) = open_files::of_open_files(cx, host, installed.program).await? else { return Ok(()) };

    if InstallRuntimeArgs::of(cx)?.keeps_limits {
        let path = open_files::drop_in(installed.program, &installed.release);
        findings.note(format!(
            "containers keep their open-file limit: if the new package does not set `{limit}`, kup \
             writes it to {path}. Use `--set turn_off=old_limits` for the new default"
        ));
    } else {
        let text = format!(
            "containers can open only 1,024 files if the new package does not set `{limit}`, and containerd 2 packages do not"
        );
        let hint = "check that your workloads raise their own limit, or remove `old_limits` from `turn_off`";
        findings.warn(RUNTIME.on(&host.name, text).with_hint(hint));
    }
    Ok(())
}

/// Reports a release that does not fit the version of Kubernetes.
fn check_fit(
    cx: &Context,
    node: &Node,
    runtime: &Runtime,
    installed: &InstalledProgram,
    to: Minor,
    findings: &mut Findings,
) -> Result<()> {
    let hint = Advice::new("add ", Remedy::set("container_runtime", AUTO), "");
    let named = args::text(cx, "release")?;
    if follows_kubernetes(runtime) && !line(named).is_empty() && line(named) != line_of(to) {
        let text =
            format!("{} runs {}, whose minor version must match {to}, not {named}", node.name, runtime.name);
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }

    if let Some((weight, text)) = releases::misfit(node, &installed.goal.0, to) {
        let hint = if named == AUTO { "add a repository with a newer version".into() } else { hint };
        releases::report(weight, RUNTIME.on(&node.name, text).with_hint(hint), findings);
    }
    Ok(())
}

/// Looks for the new package, and returns its release. If the node's index lacks it, `auto` chooses again from a new one.
async fn check_package(
    cx: &Context,
    host: &Host,
    installed: &mut InstalledProgram,
    findings: &mut Findings,
) -> Result<Option<String>> {
    let ProgramSource::Package(name) = &installed.source else { return Ok(None) };
    let packages = RuntimeProgram::Runtime.packages(host).await?;
    let names = [name.clone()];
    if let Some(package) = installed.choose(&packages.available(&names).await?) {
        return Ok(Some(package.release().to_string()));
    }

    let to = args::minor(cx, "to").ok().filter(|_| runtime_of(host).is_ok_and(follows_kubernetes));
    let offered = match to {
        Some(to) => packages.offered(&names, to, None).await?,
        None => packages.available_fresh(&names).await?,
    };
    let is_auto = to.is_none() && args::is(cx, "release", AUTO);
    if is_auto && let Some(again) = RuntimeProgram::Runtime.read(cx, host).await? {
        installed.goal = again.goal;
    }
    if let Some(package) = installed.choose(&offered) {
        return Ok(Some(package.release().to_string()));
    }

    let goal = &installed.goal;
    let (wanted, hint) = if is_auto {
        (format!("{goal} or newer"), "add a repository with such a version, or remove `container_runtime`")
    } else {
        (goal.to_string(), "choose one of these versions, or add a repository that has yours")
    };
    let text = format!(
        "the package index has no version {wanted} of {}; it has {}",
        names[0],
        nearest(&offered, &goal.0)
    );
    findings.refuse(match to {
        Some(_) => NO_PACKAGES.on(&host.name, text).with_hint("check that your mirror has it"),
        // The download reads the index again, so a user can accept this.
        None => nameless(format!("{}: {text}", host.name))
            .with_hint(format!("{hint}; if the version is new, run `apt-get update` on nodes that use apt")),
    });
    Ok(None)
}

/// Returns some releases for a message: those of the wanted minor version, and then the newest ones.
fn nearest(offered: &[Package], wanted: &str) -> String {
    let mut known: Vec<&str> = offered.iter().map(Package::release).collect();
    known.dedup();
    known.sort_by_key(|release| !numbers(release).starts_with(&line(wanted)));
    known.truncate(3);

    if known.is_empty() { "none".to_string() } else { known.join(", ") }
}
