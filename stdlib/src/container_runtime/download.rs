//! `download runtime` and `download crictl`: fetch a release before the upgrade changes anything. A new containerd then reads the
//! configuration of its node.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Note;
use runtime::action::{Action, Check, Context, Progress};
use runtime::download::Download;
use runtime::port::{Command, Output};
use serde::{Deserialize, Serialize};

use super::installed::{InstalledProgram, ProgramSource, RuntimeProgram, runtime_of};
use super::releases::{AUTO, follows_kubernetes, step_to};
use super::tarball::{self, GITHUB, ReleaseDirectory};
use super::{configuration, new_program, upgrade_path};
use crate::host::runtimes::CONTAINERD;
use crate::host::{Host, background, failure};
use crate::node::package_repository;
use crate::packages::installation::{PackageVersions, from_versions, to_versions};
use crate::packages::{InstallMode, NodePackages, Package, downloaded};
use crate::verb::{Result, done, needs};
use crate::{args, handle};

const WHAT: &str = "the download";

/// The approximate size of a package with its dependencies.
const SIZE: u64 = 150 << 20;

pub(super) struct DownloadProgram(pub(super) RuntimeProgram);

/// The field that the download of a package adds to the handle of its unit.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    package: PackageVersions,
}

#[async_trait]
impl Action for DownloadProgram {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        // Also a release that is downloaded already must read the configuration, which can have changed.
        Ok(match self.0.read(cx, &host).await? {
            None => done(format!("{} has no crictl that kup can upgrade", host.name)),
            Some(installed) if installed.is_done() => {
                done(format!("{} is {}", installed.program, installed.release))
            }
            Some(installed) => needs("", format!("{} {}", installed.program, installed.goal)),
        })
    }

    async fn start(&self, cx: &Context, _: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let Some(installed) = self.0.read(cx, &host).await? else { return Ok(Progress::Done(Value::None)) };

        let mut exact = None;
        let command = match &installed.source {
            ProgramSource::Files(folder) => {
                let store = ReleaseDirectory::of_goal(cx, &host, &installed, folder).await?;
                if store.exists(&host).await? { None } else { Some(store.fetch_command(cx, &host).await?) }
            }
            ProgramSource::Package(_) if installed.goal.is_below(&installed.release) => {
                let warning = format!("{} can download an older package only while installing it", host.name);
                return Ok(Progress::Noted(Note::from("not downloaded").with_warnings([warning])));
            }
            ProgramSource::Package(name) => {
                let mut packages = self.0.packages(&host).await?;
                let Some(package) = self.find(cx, &mut packages, &installed, name).await? else {
                    return installed.without_package(&host, name);
                };

                let own = self.0.packages(&host).await?;
                self.0.keep(cx, &own, &own.installed(std::slice::from_ref(name)).await?).await?;
                package_command(&packages, exact.insert(package)).await?
            }
        };

        let Some(command) = command else { return self.ended(cx, &host, exact, None).await };
        if !cx.long {
            return self.ended(cx, &host, exact, Some(host.run(command).await?)).await;
        }
        let mut handle = background::begin(cx, &host, &command).await?;
        if let Some(package) = exact {
            handle = handle::add(&handle, &Handle { package: to_versions(&[package]) });
        }
        Ok(background::started(cx, &handle, &host, WHAT))
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let Handle { package } = handle::read(handle)?;
        let exact = from_versions(package).pop();
        match background::poll(cx, &host, handle, WHAT).await? {
            background::UnitState::Ended(output) => self.ended(cx, &host, exact, Some(output)).await,
            unit => Ok(background::pending(cx, handle, &host, WHAT, &unit)),
        }
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }

    async fn downloads(&self, cx: &Context) -> Result<Vec<Download>> {
        let host = Host::of(cx)?;
        let (Some(node), Some(installed)) = (&host.node, self.0.read(cx, &host).await?) else {
            return Ok(Vec::new());
        };
        let InstalledProgram { program, release, source, goal } = &installed;
        if goal.0 == *release {
            return Ok(Vec::new());
        }

        let mut all = Vec::new();
        match source {
            ProgramSource::Package(name) => all.push(Download::package(node, name, &goal.0, "")),
            ProgramSource::Files(folder) => {
                let mirror = tarball::mirror(cx)?;
                let Ok(store) = ReleaseDirectory::of_goal(cx, &host, &installed, folder).await else {
                    let text = format!(
                        "cannot find the latest {program} {goal} on the mirror; set an exact version to list its files"
                    );
                    return Ok(vec![Download::Unknown(text)]);
                };
                for address in store.addresses(cx, &host)? {
                    all.push(Download::file(&address, &mirror, GITHUB));
                }
            }
        }

        if *program == CONTAINERD && !configuration::names_sandbox(&host).await? {
            all.push(match step_to(program, &goal.0) {
                Some(step) => Download::Image { name: step.sandbox.clone(), source: step.sandbox.clone() },
                None => {
                    Download::Unknown(format!("kup does not know the sandbox image of containerd {goal}"))
                }
            });
        }
        Ok(all)
    }
}

impl DownloadProgram {
    /// Reads the index of the repository with the new release, and finds its package.
    async fn find(
        &self,
        cx: &Context,
        packages: &mut NodePackages<'_>,
        installed: &InstalledProgram,
        name: &str,
    ) -> Result<Option<Package>> {
        let has_minors = self.0 == RuntimeProgram::Crictl || follows_kubernetes(runtime_of(packages.host)?);
        let mut is_fresh = false;
        if has_minors && let Ok(to) = args::minor(cx, "to") {
            is_fresh = packages.use_other(to, package_repository::base(cx)?).await?;
        }

        // The repository of another vendor may be broken. This only matters if the package is missing.
        let updated = if is_fresh { Ok(()) } else { packages.update().await };
        let available = packages.available(&[name.to_string()]).await?;
        let mut package = installed.choose(&available);

        // `auto` chooses from the index, and the plan has only seen the old one.
        if self.0 == RuntimeProgram::Runtime
            && args::is(cx, "release", AUTO)
            && !has_minors
            && let Some(again) = self.0.read(cx, packages.host).await?
        {
            if again.goal != installed.goal {
                upgrade_path::expect_decided(cx, packages.host, &again).await?;
            }
            package = again.choose(&available);
        }
        if package.is_none() {
            updated?;
        }
        Ok(package)
    }

    /// Verifies a download, and asks a new containerd. `output` is `None` if the node had the download already.
    async fn ended(
        &self,
        cx: &Context,
        host: &Host,
        exact: Option<Package>,
        output: Option<Output>,
    ) -> Result<Progress> {
        match (&output, &exact) {
            (Some(output), Some(_)) => self.0.packages(host).await?.expect(WHAT, output).await?,
            (Some(output), None) => failure::expect_work(WHAT, output)?,
            (None, _) => {}
        }
        let Some(installed) = self.0.read(cx, host).await? else { return Ok(Progress::Done(Value::None)) };

        let (file, release) = match (&installed.source, exact) {
            (ProgramSource::Files(folder), _) => {
                let store = ReleaseDirectory::of_goal(cx, host, &installed, folder).await?;
                store.verify(host).await?;
                (Some(store.file()), store.release)
            }
            (ProgramSource::Package(_), Some(package)) => {
                let packages = self.0.packages(host).await?;
                (downloaded::file_of(&packages, &package).await?, package.release().to_string())
            }
            (ProgramSource::Package(_), None) => (None, installed.goal.to_string()),
        };

        let title = format!("{} {release}", installed.program);
        Ok(Progress::Noted(match file {
            _ if installed.program != CONTAINERD => Note::from(title),
            Some(file) => new_program::ask(cx, host, file, &release).await?,
            None => Note::from(title).with_warnings([format!(
                "{} does not cache the package, so the configuration was not tested with the new containerd",
                host.name
            )]),
        }))
    }
}

/// Returns the command that downloads a package, unless the node has it already.
async fn package_command(packages: &NodePackages<'_>, package: &Package) -> Result<Option<Command>> {
    if downloaded::file_of(packages, package).await?.is_some() {
        return Ok(None);
    }
    let host = packages.host;
    host.expect_room(&["/var/cache"], SIZE, &format!("the {} files", package.name)).await?;

    let command = packages.install(std::slice::from_ref(package), InstallMode::DownloadOnly).await?;
    host.with_proxies(command).await.map(Some)
}
