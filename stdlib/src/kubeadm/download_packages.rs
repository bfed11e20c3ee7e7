//! `download packages`: downloads the packages of a version to the cache of the node's package manager
//! before the upgrade changes anything. It installs nothing, and does not change the node's repository.

use crate::node::package_repository;
use crate::packages::repository::Repository;
use crate::packages::{InstallMode, KUBERNETES, Packages};
use crate::verb::*;

const WHAT: &str = "the download";

/// The folders in which package managers store downloads: apt, dnf and dnf5.
const CACHES: [&str; 3] = ["/var/cache/apt/archives", "/var/cache/dnf", "/var/cache/libdnf5"];

/// The approximate size of the packages with their dependencies.
const SIZE: u64 = 300 << 20;

pub(crate) struct DownloadPackages;

#[async_trait]
impl Action for DownloadPackages {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let version = args::version(cx, "version")?;
        // The plan has found missing packages, and `start` looks again.
        if cx.is_large_run() && cx.attempt == 1 {
            return Ok(needs("", version.to_string()));
        }
        let host = Host::of(cx)?;
        let packages = Packages::of(&host).await?;
        Ok(match missing(&packages, &version).await?.is_empty() {
            true => done(format!("{} has the packages of {version}", host.name)),
            false => needs("", version.to_string()),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let version = args::version(cx, "version")?;
        let host = Host::of(cx)?;
        if let Some(unit) = background::find_if_long(cx, &host).await? {
            return Ok(background::started(cx, &unit, &host, WHAT));
        }
        let mut packages = Packages::of(&host).await?;
        let names = missing(&packages, &version).await?;
        if names.is_empty() {
            return Ok(Progress::Done(Value::None));
        }
        host.expect_room(&["/var/cache"], SIZE, &format!("the packages of {version}")).await?;
        if package_repository::fetches(cx) {
            let repository = Repository::expect(&host, packages.manager).await?;
            let repository = repository.pointed_at(version.minor(), package_repository::base(cx)?);
            if repository.has_old_key(cx, &host).await? {
                repository.fetch_key(cx, &host).await?;
            }
        }
        let is_fresh = packages.use_other(version.minor(), package_repository::base(cx)?).await?;
        let mut exact = packages.resolve(&names, &version).await?;
        if exact.is_none() && !is_fresh {
            packages.update().await?;
            exact = packages.resolve(&names, &version).await?;
        }
        let Some(exact) = exact else {
            let hint = "check whether this version has been released, and whether your mirror has it";
            return Err(packages.lacks(&names, &version).with_hint(hint));
        };
        let command = host.with_proxies(packages.install(&exact, InstallMode::DownloadOnly).await?).await?;
        if cx.long {
            return background::start(cx, &host, &command, WHAT).await;
        }
        ended(&host.run(command).await?)
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        background::follow(cx, handle, WHAT, async |_, output| ended(&output)).await
    }
}

/// Returns the packages that are neither installed at the version nor in a cache.
async fn missing(packages: &Packages<'_>, version: &Version) -> Result<Vec<String>> {
    let names = KUBERNETES.map(str::to_string);
    let installed = packages.installed(&names).await?;
    let is_wanted = |name: &&String| !installed.iter().any(|p| p.name == **name && p.is_at(version));
    let missing: Vec<String> = names.iter().filter(is_wanted).cloned().collect();
    if missing.is_empty() {
        return Ok(missing);
    }
    let between = match packages.manager {
        PackageManager::Apt => '_',
        PackageManager::Dnf => '-',
    };
    let release = version.bare().replace('-', "~");
    let pattern = format!("kube*{between}{release}-*");
    // `find` reports an error for caches that do not exist on this node, and still lists the others.
    let find = ["find"].into_iter().chain(CACHES).chain(["-name", &pattern]);
    let found = packages.host.run(Command::read(find)).await?;
    let files: Vec<&str> = found.stdout.lines().filter(|path| !path.contains("/partial/")).collect();
    let is_cached = |name: &String| {
        let begins = format!("/{name}{between}{release}-");
        files.iter().any(|path| path.contains(&begins) && (path.ends_with(".deb") || path.ends_with(".rpm")))
    };
    Ok(missing.into_iter().filter(|name| !is_cached(name)).collect())
}

/// Evaluates the output of an ended download.
fn ended(output: &Output) -> Result<Progress> {
    if output.ok() {
        return Ok(Progress::Done(Value::None));
    }
    // A conflict with other packages or version locks is only resolved by the installation, which then also downloads the packages.
    let said = failure::said(output);
    let conflicts = ["unmet dependencies", "exclude filtering", "excluded by versionlock"];
    match conflicts.into_iter().find(|why| said.contains(why)) {
        Some(why) => Ok(Progress::Done(Value::Text(format!("downloaded with the installation only: {why}")))),
        None => Err(failure::classify_work(WHAT, output)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_of_dnf5_leaves_the_download_to_the_installation() {
        let fails = |stderr: &str| ended(&Output { code: 1, stderr: stderr.into(), ..Output::default() });
        let locked =
            fails("Argument 'kubelet-1.34.4-150500.1.1' matches only packages excluded by versionlock.");
        assert!(matches!(locked, Ok(Progress::Done(Value::Text(_)))));
        assert!(fails("No space left on device").is_err());
    }
}
