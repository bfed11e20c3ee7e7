//! `download packages`: downloads the packages of a version to the cache of the node's package manager
//! before the upgrade changes anything. It installs nothing, and does not change the node's repository. It also keeps the
//! installed packages, so that a node without a way back stops the run at this point.

use async_trait::async_trait;
use dsl::value::{Value, Version};
use engine::problem::Note;
use runtime::action::{Action, Check, Context, Progress};
use runtime::port::Output;

use crate::args;
use crate::host::{Host, background, failure};
use crate::node::package_repository;
use crate::packages::downloaded::PackageCache;
use crate::packages::trusted_key::TrustedKey;
use crate::packages::{InstallMode, KUBERNETES, NodePackages, old_packages};
use crate::verb::{Result, done, needs};

const WHAT: &str = "the download";

/// The approximate size of the packages with their dependencies.
const SIZE: u64 = 300 << 20;

pub(crate) struct DownloadPackages;

#[async_trait]
impl Action for DownloadPackages {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let version = args::version(cx, "version")?;
        let host = Host::of(cx)?;
        let packages = NodePackages::of(&host).await?;
        Ok(match missing(&packages, &version).await?.is_empty() {
            true => done(format!("{} already has the {version} packages", host.name)),
            false => needs("", version.to_string()),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let version = args::version(cx, "version")?;
        let host = Host::of(cx)?;
        if let Some(unit) = background::find_if_long(cx, &host).await? {
            return Ok(background::started(cx, &unit, &host, WHAT));
        }
        let mut packages = NodePackages::of(&host).await?;
        let names = missing(&packages, &version).await?;
        if names.is_empty() {
            return Ok(Progress::Done(Value::None));
        }
        host.expect_room(&["/var/cache"], SIZE, &format!("the {version} packages")).await?;
        if package_repository::fetches(cx)
            && let Some(repository) = packages.repository().await?
        {
            let repository = repository.pointed_at(version.minor(), package_repository::base(cx)?);
            let key = TrustedKey::find(&packages, &repository).await?;
            if let Some(key) = key.filter(|key| key.is_old(cx)) {
                key.fetch(cx).await?;
            }
        }
        let is_fresh = packages.use_other(version.minor(), package_repository::base(cx)?).await?;
        let mut exact = packages.resolve(&names, &version).await?;
        if exact.is_none() && !is_fresh {
            exact = packages.resolve_anew(&names, &version).await?;
        }
        let Some(exact) = exact else {
            let hint = "check that this version has been released and that your mirror has it";
            return Err(packages.lacks(&names, &version).with_hint(hint));
        };

        let own = NodePackages::of(&host).await?;
        old_packages::keep(cx, &own, &own.installed(&names).await?).await?;

        let command = host.with_proxies(packages.install(&exact, InstallMode::DownloadOnly).await?).await?;
        if cx.long {
            return background::start(cx, &host, &command, WHAT).await;
        }
        ended(cx, &host, &host.run(command).await?).await
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        background::follow(cx, handle, WHAT, async |host, output| ended(cx, &host, &output).await).await
    }
}

/// Returns the packages that are neither installed at the version nor in a cache.
async fn missing(packages: &NodePackages<'_>, version: &Version) -> Result<Vec<String>> {
    let names = KUBERNETES.map(str::to_string);
    let installed = packages.installed(&names).await?;
    let is_wanted = |name: &&String| !installed.iter().any(|p| p.name == **name && p.is_at(version));
    let missing: Vec<String> = names.iter().filter(is_wanted).cloned().collect();
    if missing.is_empty() {
        return Ok(missing);
    }
    let cache = PackageCache::read(packages, version).await?;
    Ok(missing.into_iter().filter(|name| cache.path(name).is_none()).collect())
}

/// Evaluates the output of an ended download.
async fn ended(cx: &Context, host: &Host, output: &Output) -> Result<Progress> {
    if NodePackages::of(host).await?.is_success(output) {
        return Ok(Progress::Done(Value::None));
    }
    let Some(why) = why_postponed(cx, host, &failure::said(output)).await? else {
        return Err(failure::classify_repeatable(WHAT, output));
    };
    let warning = format!(
        "{} can download the packages only while installing them, because {why}; kubeadm's preflight cannot run earlier either",
        host.name
    );
    Ok(Progress::Noted(Note::from("not downloaded").with_warnings([warning])))
}

/// Returns why only the installation can download the packages, or `None` if it would fail too. The words of the failed
/// download only choose a question, and the package manager answers it.
async fn why_postponed(cx: &Context, host: &Host, said: &str) -> Result<Option<&'static str>> {
    let mut packages = NodePackages::of(host).await?;
    let names = KUBERNETES.map(str::to_string);
    if said.contains("excluded by versionlock") {
        return Ok((!packages.held(&names).await?.is_empty()).then_some("they are version-locked"));
    }
    if !said.contains("unmet dependencies") {
        return Ok(None);
    }
    let version = args::version(cx, "version")?;
    if !packages.use_other(version.minor(), package_repository::base(cx)?).await? {
        return Ok(None);
    }
    let Some(exact) = packages.resolve(&names, &version).await? else { return Ok(None) };
    Ok(packages
        .fit_with_own_sources(&exact)
        .await?
        .then_some("they depend on a package from another repository"))
}

#[cfg(test)]
mod tests {
    use engine::inventory::PackageManager;

    use super::*;
    use crate::testing::fixture::{self, Fixture};

    #[tokio::test]
    async fn only_a_lock_that_the_installation_lifts_postpones_a_download() {
        let locked = "Argument 'kubelet-1.34.4-150500.1.1' matches only packages excluded by versionlock.";
        for (lock, stderr, is_postponed) in [
            ("kubelet", locked, true),
            ("cri-tools", locked, false),
            ("kubelet", "All matches were filtered out by exclude filtering", false),
            ("kubelet", "No space left on device", false),
        ] {
            let locks = format!("Package name: {lock}\n");
            let mut cx = Fixture::default().says("dnf -q versionlock list --disablerepo=*", &locks).step(&[]);
            fixture::node(&mut cx).packages = Some(PackageManager::Dnf);
            let output = Output { code: 1, stderr: stderr.into(), ..Output::default() };
            assert_eq!(ended(&cx, &Host::of(&cx).unwrap(), &output).await.is_ok(), is_postponed, "{stderr}");
        }
    }
}
