//! `check runtime` and `check containerd`: find what would stop the upgrade of a runtime, before the first drain.

use super::archive::{self, Store};
use super::configuration;
use super::installed::{self, Installed, Source, Subject, runtime_of};
use super::releases::{self, follows_kubernetes, line, line_of};
use crate::finding::{NO_PACKAGES, RUNTIME};
use crate::host::runtimes::{CONTAINERD, Runtime};
use crate::host::try_together;
use crate::packages::Package;
use crate::release::numbers;
use crate::verb::*;

/// Implements `check runtime`.
pub(super) async fn check_runtime(cx: &Context) -> Result<Note> {
    check(cx, nodes(cx).collect(), true).await
}

/// Implements `check containerd`. Older versions of kup allowed each step, so it only warns of them.
pub(super) async fn check_containerd(cx: &Context) -> Result<Note> {
    let wanted = format!("{CONTAINERD}://{}", args::text(cx, "release")?);
    let old: Vec<&Node> = nodes(cx).filter(|node| node.runtime != wanted).collect();

    for node in &old {
        let name = &runtime_of(&Host::named(cx, node))?.name;
        if name != CONTAINERD {
            let hint = "upgrade it together with Kubernetes: `kup upgrade --set container_runtime=auto`";
            return Err(Failure::last(format!("{} has {name}, and not containerd", node.name))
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

/// Checks some nodes. With `is_strict`, a step that the makers of the runtime do not support prevents the upgrade.
async fn check(cx: &Context, nodes: Vec<&Node>, is_strict: bool) -> Result<Note> {
    archive::mirror(cx)?;
    let asks: Vec<_> = nodes.iter().map(|node| check_node(cx, node, is_strict)).collect();

    let mut findings = Findings::default();
    let mut without_source = Vec::new();
    for (node, found) in nodes.iter().zip(try_together(asks).await?) {
        let Some(found) = found else {
            without_source.push(*node);
            continue;
        };
        for finding in found.named {
            findings.refuse(finding);
        }
        for finding in found.warnings {
            findings.warn(finding);
        }
        for note in found.notes {
            if !findings.notes.contains(&note) {
                findings.note(note);
            }
        }
    }

    if let Some(first) = without_source.first() {
        let names: Vec<String> = without_source.iter().map(|node| node.name.clone()).collect();
        return Err(installed::no_package(cx, runtime_of(&Host::named(cx, first))?, &first_of(&names, 3)));
    }
    findings.notes.extend(args::minor(cx, "to").ok().and_then(releases::age_note));
    findings.conclude(format!("{} can be upgraded", count(nodes.len(), "node")), "")
}

/// Returns `None` if kup cannot change the source of the node's runtime.
async fn check_node(cx: &Context, node: &Node, is_strict: bool) -> Result<Option<Findings>> {
    let host = Host::named(cx, node);
    let runtime = runtime_of(&host)?;
    let Some(installed) = installed::runtime(cx, &host).await? else { return Ok(None) };

    let mut findings = Findings::default();
    if let Ok(to) = args::minor(cx, "to") {
        check_fit(cx, node, runtime, &installed, to, &mut findings)?;
    }
    if installed.is_done() {
        return Ok(Some(findings));
    }
    check_step(node, runtime, &installed, is_strict, &mut findings);

    let release = match &installed.source {
        Source::Package(name) => check_package(cx, &host, &installed, name, &mut findings).await?,
        Source::Files(folder) => Some(Store::of_goal(&installed, folder)?.release),
    };
    if let Some(release) = release.filter(|_| runtime.name == CONTAINERD) {
        findings.extend(configuration::check_upgrade(cx, node, &release, is_strict).await?);
    }

    if let Some(installer) = &node.installer {
        let text =
            format!("the next run of {installer} installs the {} of its own settings again", runtime.name);
        let hint = "after the upgrade, name the new release there, such as in `containerd_version`";
        findings.warn(RUNTIME.on(&node.name, text).with_hint(hint));
    }
    Ok(Some(findings))
}

/// Reports a release that does not fit the version of Kubernetes.
fn check_fit(
    cx: &Context,
    node: &Node,
    runtime: &Runtime,
    installed: &Installed,
    to: Minor,
    findings: &mut Findings,
) -> Result<()> {
    let hint = "write `container_runtime=auto`";
    let named = args::text(cx, "release")?;
    if follows_kubernetes(runtime) && !line(named).is_empty() && line(named) != line_of(to) {
        let text = format!(
            "{} has {}, whose minor version must be that of {to}, and not {named}",
            node.name, runtime.name
        );
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }

    if let Some((weight, text)) = releases::misfit(node, &installed.goal.0, to) {
        releases::report(weight, RUNTIME.on(&node.name, text).with_hint(hint), findings);
    }
    Ok(())
}

/// Reports a step that the makers of a runtime do not support.
fn check_step(
    node: &Node,
    runtime: &Runtime,
    installed: &Installed,
    is_strict: bool,
    findings: &mut Findings,
) {
    let Installed { release: now, goal, .. } = installed;
    let name = &runtime.name;

    if goal.is_below(now) {
        let text = format!("{name} {now} is newer than {goal}, and its makers support no way back");
        findings.put(is_strict, RUNTIME.on(&node.name, text).with_hint("name a newer release"));
    } else if !releases::is_supported(runtime, now, goal) {
        let text = format!("the makers of {name} do not support the step from {now} to {goal}");
        findings.put(is_strict, RUNTIME.on(&node.name, text).with_hint(releases::step_hint(runtime, now)));
    }
}

/// Looks for the new package and for the old one, which an undo needs. Returns the new release.
async fn check_package(
    cx: &Context,
    host: &Host,
    installed: &Installed,
    name: &str,
    findings: &mut Findings,
) -> Result<Option<String>> {
    let packages = Subject::Runtime.packages(host).await?;
    let names = [name.to_string()];
    let goal = &installed.goal;

    let own = packages.available(&names).await?;
    if packages.lists_installed() && !own.iter().any(|package| package.release() == installed.release) {
        let text =
            format!("the package index has no {name} {}, so kup could not go back to it", installed.release);
        findings.warn(RUNTIME.on(&host.name, text).with_hint("add this package to your mirror"));
    }
    if let Some(package) = installed.choose(&own) {
        return Ok(Some(package.release().to_string()));
    }

    let to = args::minor(cx, "to").ok().filter(|_| runtime_of(host).is_ok_and(follows_kubernetes));
    let offered = match to {
        Some(to) => packages.offered(&names, to, None).await?,
        None => packages.available_fresh(&names).await?,
    };
    if let Some(package) = installed.choose(&offered) {
        return Ok(Some(package.release().to_string()));
    }

    let text =
        format!("the package index has no release {goal} of {name}; it has {}", nearest(&offered, &goal.0));
    findings.refuse(match to {
        Some(_) => NO_PACKAGES.on(&host.name, text).with_hint("check whether your mirror has it"),
        // The download reads the index again, so a user can accept this.
        None => nameless(format!("{}: {text}", host.name)).with_hint(
            "name a release that it has, or add a repository with this one; if the release is new, run `apt-get update` on nodes with apt",
        ),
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
