//! Finds a program of a release on a node, and runs it before it is installed. The program itself knows more than kup's
//! tables, also if it is newer than they are.

use dsl::value::Version;
use runtime::failed_read::if_available;
use runtime::port::{Command, Output};

use crate::host::{Host, binary, failure};
use crate::packages::{NodePackages, Package, files};
use crate::scripts;
use crate::verb::Result;

/// The packages of one version in the cache of a package manager.
pub(crate) struct PackageCache {
    paths: String,
    /// The text after the name of a package in the name of its file.
    after_name: String,
}

impl PackageCache {
    pub(crate) async fn read(packages: &NodePackages<'_>, version: &Version) -> Result<PackageCache> {
        PackageCache::search(packages, "kube*", &format!("{}-", version.bare().replace('-', "~"))).await
    }

    /// Finds the packages whose names match a pattern, and whose versions begin with `version`.
    async fn search(packages: &NodePackages<'_>, names: &str, version: &str) -> Result<PackageCache> {
        let conventions = packages.tool.conventions();
        let after_name = conventions.format.in_file_name(version);
        let pattern = format!("{names}{after_name}*");

        // `find` reports an error for caches that do not exist on this node, and still lists the others.
        let find = [&["find"][..], conventions.caches, &["-name", pattern.as_str()]].concat();
        let paths = packages.host.run(Command::read(find)).await?.stdout;
        Ok(PackageCache { paths, after_name })
    }

    /// Returns the path of a package, if its download is complete.
    pub(crate) fn path(&self, name: &str) -> Option<&str> {
        let begins = format!("/{name}{}", self.after_name);
        let mut complete = self.paths.lines().filter(|path| !path.contains("/partial/"));
        complete.find(|path| path.contains(&begins) && (path.ends_with(".deb") || path.ends_with(".rpm")))
    }
}

/// Returns the file of a package in the cache, if its download is complete.
pub(crate) async fn file_of(packages: &NodePackages<'_>, package: &Package) -> Result<Option<String>> {
    let cache = PackageCache::search(packages, &package.name, &package.version).await?;
    Ok(cache.path(&package.name).map(str::to_string))
}

/// A binary that a node has downloaded or installed.
pub(crate) struct DownloadedBinary {
    name: &'static str,
    /// The program itself, or its package.
    file: String,
}

/// The answer of a program.
pub(crate) enum BinaryAnswer {
    /// It has succeeded, with this output.
    Accepted(Output),
    /// It has failed, with these errors.
    Refused(String),
    /// The node cannot unpack or start it. The text is a warning for the user.
    Unasked(String),
}

impl DownloadedBinary {
    /// Returns the program in the file of a package, or in a file of its own.
    pub(crate) fn in_file(name: &'static str, file: impl Into<String>) -> DownloadedBinary {
        DownloadedBinary { name, file: file.into() }
    }

    /// Returns the program that other steps run on the node, in any version.
    pub(crate) fn installed(host: &Host, name: &'static str) -> DownloadedBinary {
        let file = host.program(name).map_or_else(|| name.to_string(), |program| program.path.clone());
        DownloadedBinary { name, file }
    }

    /// Returns `None` if the node does not have the program in this version.
    pub(crate) async fn find(
        host: &Host,
        name: &'static str,
        version: &Version,
    ) -> Result<Option<DownloadedBinary>> {
        if let Some(program) = host.program(name) {
            for file in [files::next(&program.path), program.path.clone(), binary::previous(&program.path)] {
                if if_available(binary::version_of(host, &file).await)?.is_some_and(|found| found == *version)
                {
                    return Ok(Some(DownloadedBinary { name, file }));
                }
            }
            return Ok(None);
        }
        let Some(manager) = host.packages() else { return Ok(None) };
        let packages = NodePackages::with(host, manager);
        if let Some(path) = PackageCache::read(&packages, version).await?.path(name) {
            return Ok(Some(DownloadedBinary { name, file: path.to_string() }));
        }
        let installed = packages.installed(&[name.to_string()]).await?;
        let is_installed = installed.iter().any(|package| package.is_at(version));
        Ok(is_installed.then(|| DownloadedBinary { name, file: format!("/usr/bin/{name}") }))
    }

    /// Runs the program. The arguments must be some with which it only reads.
    pub(crate) async fn ask(&self, host: &Host, args: &[String], input: &str) -> Result<BinaryAnswer> {
        let script = scripts::ASK.argv(&[&self.file, self.name]);
        let command = Command::read(script.iter().chain(args)).as_root();
        let output = host.run(Command { stdin: input.into(), ..command }).await?;
        Ok(match output.code {
            0 => BinaryAnswer::Accepted(output),
            // kubeadm can exit with 3 after a failed validation.
            1 | 3 => BinaryAnswer::Refused(failure::printable(&output.stderr)),
            code => {
                let cause = failure::printable(output.stderr.lines().last().unwrap_or_default());
                BinaryAnswer::Unasked(format!(
                    "kup falls back to its data tables, because {} cannot run the new {}: exit code {code}: {cause}",
                    host.name, self.name
                ))
            }
        })
    }
}
