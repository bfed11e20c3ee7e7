//! Keeps the files of the installed packages on a node, so that an undo needs no repository. A distribution removes a package from
//! its repository when it publishes the next one, and a mirror may do the same.

use engine::problem::{Failure, FailureClass};
use runtime::action::Context;
use runtime::port::Command;

use super::format::PackageFormat;
use super::installation::find_in_index;
use super::{InstallMode, NodePackages, Package, without_epoch};
use crate::finding::NO_OLD_PACKAGE;
use crate::host::failure;
use crate::scripts;
use crate::verb::Result;

/// The folder with the files. When kup keeps a package, it deletes those versions of it that it has kept over 30 days ago.
const FOLDER: &str = "/var/lib/kup/packages";

/// Keeps these packages. Fails if an undo would find one nowhere, unless the user has accepted this.
pub(crate) async fn keep(cx: &Context, packages: &NodePackages<'_>, old: &[Package]) -> Result<()> {
    let node = &packages.host.name;
    let missing = try_to_keep(packages, old).await?;
    if missing.is_empty() {
        return Ok(());
    }

    let listed: Vec<String> = missing.iter().map(|one| format!("{} {}", one.name, one.version)).collect();
    let text =
        format!("kup could not roll back to {}, which is in no repository or cache", listed.join(", "));
    let cache = packages.tool.conventions().caches[0];
    let finding = NO_OLD_PACKAGE
        .on(node, text)
        .with_hint(format!("add this version to a repository, or copy the package file to {cache}"));
    if cx.accepted.contains(&finding.name()) { Ok(()) } else { Err(Failure::of(vec![finding])) }
}

/// Keeps these packages, and returns those that an undo would find nowhere.
pub(crate) async fn try_to_keep(packages: &NodePackages<'_>, old: &[Package]) -> Result<Vec<Package>> {
    let missing = copy(packages, old).await?;
    let Some(first) = missing.first() else { return Ok(missing) };

    // Each minor release has a separate repository.
    let mut source = NodePackages { host: packages.host, options: Vec::new(), ..*packages };
    let updated = source.use_repository_of(first).await;
    let downloaded = source.ask(source.install(&missing, InstallMode::DownloadInstalled).await?).await;

    // apt and dnf exit with 0 if no repository offers a package, so only the kept file or the index is evidence.
    let missing = copy(packages, &missing).await?;
    if missing.is_empty() {
        return Ok(missing);
    }
    // If one file is missing, an undo downloads all packages.
    if downloaded.is_ok() && offers_all(&source, old).await? {
        for package in &missing {
            tracing::warn!("{} does not cache the {} package", packages.host.name, package.name);
        }
        return Ok(Vec::new());
    }

    // Whatever the download has said, a retry cannot find a version that a fresh index lacks.
    if updated.is_ok() && !offers_all(&source, old).await? {
        return Ok(missing);
    }

    // A broken repository of another vendor only matters if a package is missing.
    match updated.and(downloaded) {
        Err(failure) if failure.class != FailureClass::Final => Err(failure),
        Err(failure) => {
            tracing::warn!("{} cannot download its old packages: {}", packages.host.name, failure.message);
            Ok(missing)
        }
        Ok(()) => Ok(missing),
    }
}

/// Returns whether the index lists all these packages.
async fn offers_all(source: &NodePackages<'_>, wanted: &[Package]) -> Result<bool> {
    let names: Vec<String> = wanted.iter().map(|package| package.name.clone()).collect();
    Ok(find_in_index(source, &names, wanted).await?.is_some())
}

/// Returns the paths of the kept files, or `None` if one of them is missing.
pub(super) async fn files(packages: &NodePackages<'_>, old: &[Package]) -> Result<Option<Vec<String>>> {
    let kept = packages.host.files("-A", FOLDER).await?;
    let format = packages.tool.conventions().format;

    let mut paths = Vec::new();
    for package in old {
        let name = file_name(format, package);
        if !kept.contains(&name) {
            return Ok(None);
        }
        paths.push(format!("{FOLDER}/{name}"));
    }
    Ok(Some(paths))
}

/// Keeps the packages that the node can provide by itself. Returns the others.
async fn copy(packages: &NodePackages<'_>, old: &[Package]) -> Result<Vec<Package>> {
    if old.is_empty() {
        return Ok(Vec::new());
    }

    let conventions = packages.tool.conventions();
    let mut argv = scripts::KEEP.argv(&[conventions.format.name(), FOLDER, &conventions.caches.join(" ")]);
    for package in old {
        argv.extend([package.name.clone(), package.version.clone(), file_name(conventions.format, package)]);
    }

    let output = packages.host.run(Command::change(argv)).await?;
    failure::expect_work("the backup of the installed packages", &output)?;
    let is_missing = |package: &&Package| output.stdout.lines().any(|name| name == package.name);
    Ok(old.iter().filter(is_missing).cloned().collect())
}

fn file_name(format: PackageFormat, package: &Package) -> String {
    format!("{}_{}.{}", package.name, without_epoch(&package.version), format.name())
}
