//! `ensure packages`: installs or removes packages of the distribution that the user names.
//!
//! An installation can bring dependencies. So the node keeps a list of all its packages from before the step, and one from after it.
//! The undo reverses their difference, and nothing that happened later.

use async_trait::async_trait;
use dsl::value::Value;
use engine::inventory::PackageManager;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::failed_read::{OrLog, if_available};

use super::format::PackageFormat;
use super::{InstallMode, KUBERNETES, NodePackages, Package, PackageProject, is_rancher, old_packages};
use crate::args::{EnsurePackagesArgs, VerbArgs};
use crate::host::{FOLDER, Host, background};
use crate::verb::{Result, done, needs_with, read_texts, record, texts};

const WHAT: &str = "the package manager";

pub(crate) struct EnsurePackages;

#[async_trait]
impl Action for EnsurePackages {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let packages = of_user(&host).await?;
        let open = open_names(cx, &packages).await?;
        let wanted = EnsurePackagesArgs::of(cx)?;
        let (now, then) = states(wanted.installed);
        if open.is_empty() {
            return Ok(done(format!("{}: {then}", wanted.names.join(", "))));
        }

        // dpkg forgets the hold of a removed package, and a lock of zypper would block the undo. dnf's locks do neither.
        let mut held = Vec::new();
        if !wanted.installed && host.packages() != Some(PackageManager::Dnf) && !cx.is_plan() {
            held = if_available(packages.held(&open).await)?.unwrap_or_default();
        }
        let undo_state = if held.is_empty() { Value::None } else { record([("held", texts(&held))]) };
        Ok(needs_with(format!("{}: {now}", open.join(", ")), then, undo_state))
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        if let Some(handle) = background::find(cx, &host).await? {
            return Ok(background::started(cx, &handle, &host, WHAT));
        }

        let packages = of_user(&host).await?;
        let open = open_names(cx, &packages).await?;
        if read_list(cx, &host, "before").await?.is_none() {
            write_list(cx, &packages, "before").await?;
        }

        let command = if EnsurePackagesArgs::of(cx)?.installed {
            // A broken repository of another vendor only matters if the installation fails.
            if let Err(failure) = packages.update_all().await
                && failure.is_busy()
            {
                return Err(failure);
            }
            packages.tool.install_named(&packages, &open)
        } else {
            old_packages::keep(cx, &packages, &packages.installed(&open).await?).await?;
            format(&packages).remove(&open)
        };
        background::start(cx, &host, &host.with_proxies(command).await?, WHAT).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        background::follow(cx, handle, WHAT, async |host, output| {
            let packages = of_user(&host).await?;
            let has_work = async { Ok(!open_names(cx, &packages).await?.is_empty()) };
            if let Err(failure) = packages.expect_change(WHAT, &output, has_work).await {
                return Err(with_cause(cx, &packages, failure).await);
            }
            write_list(cx, &packages, "after").await?;

            let open = open_names(cx, &packages).await?;
            if open.is_empty() {
                return Ok(Progress::Done(Value::None));
            }
            let (before, _) = states(EnsurePackagesArgs::of(cx)?.installed);
            let text = format!("{} is still {before} on {}", open.join(", "), host.name);
            Err(Failure::last(text).with_hint("use the real package name, not a virtual package"))
        })
        .await
    }

    async fn undo(&self, cx: &Context, state: &Value) -> Result<()> {
        let host = Host::of(cx)?;
        let packages = of_user(&host).await?;
        let Some(before) = read_list(cx, &host, "before").await? else {
            // The step has failed before its first change, unless the node has lost the list.
            if !open_names(cx, &packages).await?.is_empty() {
                return Ok(());
            }
            let text = format!("{} no longer has {}", host.name, list(cx, "before"));
            return Err(Failure::last(text)
                .with_hint("it listed the packages from before the run: restore them manually"));
        };
        let now = format(&packages).all_installed(&host).await?;
        let after = read_list(cx, &host, "after").await?.unwrap_or_else(|| now.clone());
        let has = |all: &[Package], package: &Package| all.iter().any(|one| one.name == package.name);

        let added = after.iter().filter(|package| !has(&before, package) && has(&now, package));
        let added: Vec<String> = added.map(|package| package.name.clone()).collect();
        if !added.is_empty() {
            packages.ask(format(&packages).remove(&added)).await?;
        }

        let removed: Vec<Package> =
            before.into_iter().filter(|one| !has(&after, one) && !has(&now, one)).collect();
        let held = read_texts(state.get("held"));
        if !removed.is_empty() {
            let command = match old_packages::files(&packages, &removed).await? {
                Some(files) => packages.tool.install_files(&packages, &files),
                None => packages.install(&removed, InstallMode::Upgrade).await?,
            };
            if !held.is_empty() {
                packages.unhold(&packages.held(&held).await?).await?;
            }
            packages.ask(command).await?;
        }
        packages.hold(&held).await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }
}

/// Names the package that is missing or in the way. The error of apt does not.
async fn with_cause(cx: &Context, packages: &NodePackages<'_>, failure: Failure) -> Failure {
    if !failure.is_busy()
        && EnsurePackagesArgs::of(cx).or_log().is_some_and(|wanted| wanted.installed)
        && let Some(open) = open_names(cx, packages).await.or_log()
        && let Some(refusals) = packages.tool.try_install(packages, &open, false).await.or_log()
        && let Some(refusal) = refusals.first()
    {
        return refusal.failure(&packages.host.name, &open, true).with_output(failure.output);
    }
    failure
}

pub(super) async fn of_user(host: &Host) -> Result<NodePackages<'_>> {
    Ok(NodePackages::of(host).await?.of_project(PackageProject::Other))
}

fn format(packages: &NodePackages<'_>) -> PackageFormat {
    packages.tool.conventions().format
}

/// Returns the words for the state before the step and after it.
fn states(installs: bool) -> (&'static str, &'static str) {
    if installs { ("not installed", "installed") } else { ("installed", "not installed") }
}

pub(super) fn names(wanted: &EnsurePackagesArgs) -> Result<Vec<String>> {
    let names = wanted.names.clone();
    for name in &names {
        let is_name = name.starts_with(|c: char| c.is_ascii_alphanumeric())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "._+-".contains(c));
        if !is_name {
            let hint = "quote each name separately, without a version: `ensure packages \"jq\", \"socat\"`";
            return Err(Failure::last(format!("`{name}` is not a valid package name"))
                .with_hint(hint)
                .for_certain());
        }
        if KUBERNETES.contains(&name.as_str()) || is_rancher(name) {
            let text =
                format!("{name} is a Kubernetes component, so version changes must pass kup's safety rules");
            return Err(Failure::last(text)
                .with_hint("use the verbs in `kup doc std/kubeadm`")
                .for_certain());
        }
    }
    Ok(names)
}

/// Returns the packages that are not as the step wants them.
async fn open_names(cx: &Context, packages: &NodePackages<'_>) -> Result<Vec<String>> {
    let wanted = EnsurePackagesArgs::of(cx)?;
    let mut names = names(&wanted)?;
    if names.is_empty() {
        return Ok(names);
    }
    let installed = packages.installed(&names).await?;
    names.retain(|name| installed.iter().any(|package| package.name == *name) != wanted.installed);
    Ok(names)
}

fn list(cx: &Context, moment: &str) -> String {
    format!("{FOLDER}/{}", background::step_file(cx, &format!("packages-{moment}")))
}

async fn write_list(cx: &Context, packages: &NodePackages<'_>, moment: &str) -> Result<()> {
    let all = format(packages).all_installed(packages.host).await?;
    packages.host.write_private(&list(cx, moment), &Package::join(&all, ' ').join("\n")).await
}

async fn read_list(cx: &Context, host: &Host, moment: &str) -> Result<Option<Vec<Package>>> {
    let text = host.read(&list(cx, moment)).await?;
    Ok(text.map(|text| text.lines().filter_map(|line| Package::new(line.split_once(' ')?)).collect()))
}
