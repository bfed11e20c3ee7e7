//! Finds out where the runtime or the crictl of a node comes from, and which release a step gives it.

use dsl::value::Minor;
use engine::inventory::Node;
use engine::problem::{Advice, Failure, Note, Remedy};
use runtime::action::{Context, Progress};
use runtime::port::Command;

use super::releases::{self, AUTO, ReleaseGoal, follows_kubernetes};
use crate::args;
use crate::host::runtimes::{self, Runtime};
use crate::host::{Host, binary, failure, rancher};
use crate::packages::{NodePackages, Package, PackageProject, old_packages};
use crate::release::numbers;
use crate::verb::Result;

pub(super) const CRICTL: &str = "crictl";
const CRI_TOOLS: &str = "cri-tools";

/// The folders into which packages install programs.
const SYSTEM_FOLDERS: [&str; 4] = ["/usr/bin", "/usr/sbin", "/bin", "/sbin"];

/// What a verb downloads or installs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RuntimeProgram {
    Runtime,
    Crictl,
}

/// Where a program comes from.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ProgramSource {
    /// A package, with its name.
    Package(String),
    /// Plain files, with their folder.
    Files(String),
}

/// A program on a node.
pub(super) struct InstalledProgram {
    pub(super) program: &'static str,
    /// Its release; empty while its package is only half installed.
    pub(super) release: String,
    pub(super) source: ProgramSource,
    /// The release that the step gives it.
    pub(super) goal: ReleaseGoal,
}

impl RuntimeProgram {
    /// Reads the program of a host. Returns `None` for a host without crictl.
    pub(super) async fn read(self, cx: &Context, host: &Host) -> Result<Option<InstalledProgram>> {
        if self == RuntimeProgram::Crictl {
            return crictl(host, args::minor(cx, "to")?).await;
        }
        match runtime(cx, host, args::text(cx, "release")?).await? {
            Some(installed) => Ok(Some(installed)),
            None => Err(no_package(cx, runtime_of(host)?, &host.name)),
        }
    }

    /// Returns the package manager of a host, for the repository with this program.
    pub(super) async fn packages(self, host: &Host) -> Result<NodePackages<'_>> {
        let project = match self {
            RuntimeProgram::Crictl => PackageProject::Kubernetes,
            RuntimeProgram::Runtime if follows_kubernetes(runtime_of(host)?) => PackageProject::CriO,
            RuntimeProgram::Runtime => PackageProject::Other,
        };
        Ok(NodePackages::of(host).await?.of_project(project))
    }

    /// Finds the package of the goal. If the index lacks it, `auto` chooses again from a new index.
    pub(super) async fn find_package(
        self,
        cx: &Context,
        host: &Host,
        installed: &InstalledProgram,
        name: &str,
    ) -> Result<Option<Package>> {
        let packages = self.packages(host).await?;
        let names = [name.to_string()];
        if let Some(exact) = installed.choose(&packages.available(&names).await?) {
            return Ok(Some(exact));
        }

        // The repository of another vendor may be broken. This only matters if the package is missing.
        let updated = packages.update().await;
        let Some(installed) = self.read(cx, host).await? else { return Ok(None) };
        match installed.choose(&packages.available(&names).await?) {
            Some(exact) => Ok(Some(exact)),
            None => updated.map(|()| None),
        }
    }

    /// Keeps the installed packages for an undo. Kubernetes also works with a newer crictl, so this one needs no decision.
    pub(super) async fn keep(self, cx: &Context, packages: &NodePackages<'_>, old: &[Package]) -> Result<()> {
        match self {
            RuntimeProgram::Runtime => old_packages::keep(cx, packages, old).await,
            RuntimeProgram::Crictl => old_packages::try_to_keep(packages, old).await.map(drop),
        }
    }
}

impl InstalledProgram {
    pub(super) fn is_done(&self) -> bool {
        self.goal.is_met_by(&self.release)
    }

    /// Returns the releases of a runtime that a host can get. For plain files, these are the minor versions of the table.
    pub(super) async fn offered(&self, host: &Host) -> Result<Vec<String>> {
        let ProgramSource::Package(name) = &self.source else {
            return Ok(releases::known_minors(runtime_of(host)?));
        };
        let available =
            RuntimeProgram::Runtime.packages(host).await?.available(std::slice::from_ref(name)).await?;
        Ok(available.iter().map(|package| package.release().to_string()).collect())
    }

    /// Returns the newest package that meets the goal. `offered` begins with the newest one.
    pub(super) fn choose(&self, offered: &[Package]) -> Option<Package> {
        offered.iter().find(|package| self.goal.is_met_by(package.release())).cloned()
    }

    /// Returns the result of a step that finds no package. Kubernetes works with an older crictl, which is often released later.
    pub(super) fn without_package(&self, host: &Host, package: &str) -> Result<Progress> {
        let text = format!("the repositories on {} have no version {} of {package}", host.name, self.goal);
        if self.program == CRICTL {
            return Ok(Progress::Noted(
                Note::from(format!("crictl stays at {}", self.release)).with_warnings([text]),
            ));
        }
        Err(Failure::last(text)
            .with_hint("check that the version has been released and that your mirror has it"))
    }
}

/// Returns the runtime of a host, if kup can upgrade it.
pub(super) fn runtime_of(host: &Host) -> Result<&'static Runtime> {
    let name = &host.name;
    if let Some(other) = host.node.as_deref().and_then(rancher::distribution) {
        let text = format!("{name} runs {}, which bundles its own containerd", other.name);
        let hint = Advice::new(
            &format!("upgrade {}: ", other.name),
            Remedy::run(&format!("std/{}", other.name), &[]),
            "",
        );
        return Err(Failure::last(text).with_hint(hint).for_certain());
    }

    let reported = host.node.as_deref().map_or("", |node| node.runtime.as_str());
    let runtime = Runtime::named(runtimes::reported(reported).0);
    runtime.filter(|runtime| runtime.upgrade.is_some()).ok_or_else(|| {
        Failure::last(format!(
            "{name} uses the runtime `{reported}`, but kup can upgrade only containerd and CRI-O"
        ))
        .with_hint("upgrade it with the tool that installed it")
        .for_certain()
    })
}

/// Returns the names of the packages that can contain the runtime.
fn package_names(cx: &Context, runtime: &Runtime) -> Result<Vec<String>> {
    let Some(name) = unusual_package(cx) else { return Ok(runtime.packages.clone()) };

    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || ".+-_".contains(c));
    if !is_plain || !name.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        let text = format!("`{}` is not a valid package name", failure::printable(name));
        return Err(Failure::last(text).for_certain());
    }
    Ok(vec![name.to_string()])
}

/// Returns the failure for nodes whose runtime has a source that kup cannot change.
pub(super) fn no_package(cx: &Context, runtime: &Runtime, nodes: &str) -> Failure {
    let name = &runtime.name;
    let (packages, hint) = match unusual_package(cx) {
        Some(package) => (
            package.to_string(),
            format!(
                "set package=NAME to the package that contains {name}; if there is none, upgrade {name} with the tool that installed it"
            ),
        ),
        None => (runtime.packages.join(" or "), format!("upgrade {name} with the tool that installed it")),
    };
    Failure::last(format!("the package {packages} is not installed on {nodes}")).with_hint(hint).for_certain()
}

/// Reads the runtime of a host, with the goal of a setting. Returns `None` if it is neither a known package nor plain files that kup
/// can replace.
pub(super) async fn runtime(cx: &Context, host: &Host, setting: &str) -> Result<Option<InstalledProgram>> {
    let runtime = runtime_of(host)?;
    let program = runtime.unit();
    let path = binary::find_in_unit(host, program, program).await?;
    let Some((source, release)) = source_of(host, program, path, &package_names(cx, runtime)?).await? else {
        return Ok(None);
    };

    let reported = host.node.as_deref().map_or("", |node| runtimes::reported(&node.runtime).1);
    let now = if release.is_empty() { reported } else { &release }.to_string();
    let to = args::minor(cx, "to").ok();
    let goal = ReleaseGoal::of(runtime, &now, setting, to)?;
    let mut installed = InstalledProgram { program, release, source, goal };

    if let Some(to) = to
        && setting == AUTO
        && !follows_kubernetes(runtime)
        && !installed.goal.is_met_by(&now)
        && let Some(goal) = ReleaseGoal::among(runtime, &now, to, &installed.offered(host).await?)
    {
        installed.goal = goal;
    }
    Ok(Some(installed))
}

async fn crictl(host: &Host, to: Minor) -> Result<Option<InstalledProgram>> {
    // A file in such a folder comes before that of a package on the search path.
    let folder = host.node.as_deref().and_then(Node::folder).unwrap_or("/usr/local/bin");
    let file = format!("{folder}/{CRICTL}");
    let path = if host.exists(&file).await? { file } else { format!("/usr/bin/{CRICTL}") };

    let found = source_of(host, CRICTL, Some(path), &[CRI_TOOLS.to_string()]).await?;
    let Some((source, release)) = found else { return Ok(None) };
    // Without the packages of Kubernetes, a package of crictl is that of the distribution.
    if host.has_kubeadm_files() && matches!(source, ProgramSource::Package(_)) {
        return Ok(None);
    }
    let goal = ReleaseGoal::at_least(&release, to);
    Ok(Some(InstalledProgram { program: CRICTL, release, source, goal }))
}

/// Returns the source and the release of a program. `path` is the file that runs, and `names` are its possible packages.
async fn source_of(
    host: &Host,
    program: &str,
    path: Option<String>,
    names: &[String],
) -> Result<Option<(ProgramSource, String)>> {
    let folder = path.as_deref().and_then(|path| path.rsplit_once('/')).map(|(folder, _)| folder.to_string());
    let is_system = folder.as_deref().is_none_or(|folder| SYSTEM_FOLDERS.contains(&folder));

    if host.packages().is_some() {
        let packages = NodePackages::of(host).await?;
        if is_system && let Some(package) = packages.installed(names).await?.first() {
            return Ok(Some((ProgramSource::Package(package.name.clone()), package.release().to_string())));
        }
        if let Some(path) = &path
            && let Some(owner) = packages.owner(path).await?
        {
            if !names.contains(&owner) {
                return Ok(None);
            }
            let installed = packages.installed(std::slice::from_ref(&owner)).await?;
            let release = installed.first().map_or("", Package::release).to_string();
            return Ok(Some((ProgramSource::Package(owner), release)));
        }
    } else if is_system {
        // On a system without packages, such as Flatcar, these folders belong to its image.
        return Ok(None);
    }

    let has_archive = runtimes::TABLE.archive.iter().any(|archive| archive.program == program);
    let (Some(path), Some(folder)) = (path, folder) else { return Ok(None) };
    if !has_archive || !host.exists(&path).await? {
        return Ok(None);
    }
    Ok(Some((ProgramSource::Files(folder), release_of(host, &path).await?)))
}

/// Asks a program for its release: `containerd github.com/containerd/containerd/v2 v2.3.4 HASH`, `crio version 1.37.1`.
pub(super) async fn release_of(host: &Host, path: &str) -> Result<String> {
    let said = host.ask(Command::read([path, "--version"])).await?;

    // The release becomes a part of a path.
    let is_release = |word: &&str| numbers(word).len() == 3 && !word.contains('/');
    match said.split_whitespace().find(is_release) {
        Some(word) => Ok(failure::printable(word.trim_start_matches('v'))),
        None => {
            Err(Failure::last(format!("`{path} --version` printed no version"))
                .with_output(failure::tail(&said)))
        }
    }
}

/// Returns the package that a step names. The default of `std/containerd` also stands for the package of the distribution.
fn unusual_package(cx: &Context) -> Option<&str> {
    args::optional_text(cx, "package").filter(|name| *name != "containerd.io")
}
