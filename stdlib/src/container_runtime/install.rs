//! `install runtime` and `install crictl`: install a package, or replace plain files. The undo of a runtime also starts the old one.

use async_trait::async_trait;
use dsl::value::Value;
use engine::problem::Failure;
use runtime::action::{Action, Check, Context, Progress};
use runtime::failed_read::OrLog;
use serde::{Deserialize, Serialize};

use super::installed::{CRICTL, InstalledProgram, ProgramSource, RuntimeProgram, release_of, runtime_of};
use super::tarball::ReleaseDirectory;
use super::{open_files, restart};
use crate::args::{InstallRuntimeArgs, VerbArgs};
use crate::handle;
use crate::host::{Host, background, failure};
use crate::packages::Package;
use crate::packages::installation::{self, PreviousPackages};
use crate::verb::{Result, done, needs_with};

const WHAT: &str = "the download";

/// The undo state. For a package, it also has the fields of [`installation`].
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct UndoState {
    /// The folder of plain files.
    #[serde(skip_serializing_if = "Option::is_none")]
    folder: Option<String>,
    /// The old release.
    release: String,
}

/// The fields that a step adds to the handle of its unit.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The folder of plain files. Without it, the unit installs a package.
    #[serde(skip_serializing_if = "Option::is_none")]
    folder: Option<String>,
    /// The drop-in with the limits of the old package.
    #[serde(skip_serializing_if = "Option::is_none")]
    limits: Option<String>,
}

pub(super) struct InstallProgram(pub(super) RuntimeProgram);

#[async_trait]
impl Action for InstallProgram {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let Some(installed) = self.0.read(cx, &host).await? else {
            return Ok(done(format!("{} has no crictl that kup can upgrade", host.name)));
        };
        let InstalledProgram { program, release, source, goal } = &installed;

        let mut is_done = installed.is_done();
        let (folder, of_package) = match source {
            ProgramSource::Files(folder) => (Some(folder.clone()), Value::None),
            ProgramSource::Package(name) => {
                let packages = self.0.packages(&host).await?;
                let before = PreviousPackages::read(cx, &packages, std::slice::from_ref(name)).await?;
                is_done &= !before.has_notes;
                (None, before.state(goal.is_below(release)))
            }
        };

        if is_done {
            return Ok(done(format!("{program} is {release}")));
        }
        let state = handle::add(&of_package, &UndoState { folder, release: release.clone() });
        Ok(needs_with(format!("{program} {release}"), self.describe(cx, &host, &installed).await?, state))
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let Some(installed) = self.0.read(cx, &host).await? else { return Ok(Progress::Done(Value::None)) };

        match &installed.source {
            ProgramSource::Files(folder) => {
                let store = ReleaseDirectory::of_goal(cx, &host, &installed, folder).await?;
                if !store.exists(&host).await? {
                    let command = store.fetch_command(cx, &host).await?;
                    if cx.long {
                        let unit = background::begin(cx, &host, &command).await?;
                        let handle =
                            handle::add(&unit, &Handle { folder: Some(folder.clone()), limits: None });
                        return Ok(background::started(cx, &handle, &host, WHAT));
                    }
                    failure::expect_work(WHAT, &host.run(command).await?)?;
                }
                replace(cx, &host, &installed, folder).await
            }
            ProgramSource::Package(name) => match self.0.find_package(cx, &host, &installed, name).await? {
                Some(exact) => self.install(cx, &host, exact, before).await,
                None => installed.without_package(&host, name),
            },
        }
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let Handle { folder, limits } = handle::read(handle)?;
        let Some(folder) = folder else {
            return follow(cx, &host, installation::poll(cx, handle).await?, limits).await;
        };

        match background::poll(cx, &host, handle, WHAT).await? {
            background::UnitState::Ended(output) => failure::expect_work(WHAT, &output)?,
            unit => return Ok(background::pending(cx, handle, &host, WHAT, &unit)),
        }
        match self.0.read(cx, &host).await? {
            Some(installed) => replace(cx, &host, &installed, &folder).await,
            None => Ok(Progress::Done(Value::None)),
        }
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let host = Host::of(cx)?;
        let UndoState { folder, release } = handle::read(before)?;
        let program = match self.0 {
            RuntimeProgram::Runtime => runtime_of(&host)?.unit(),
            RuntimeProgram::Crictl => CRICTL,
        };

        let drop_in = open_files::drop_in(program, &release);
        match folder.as_deref() {
            Some(folder) => put_back(&host, &ReleaseDirectory { folder, program, release }).await?,
            None => drop(installation::undo(cx, self.0.packages(&host).await?, before).await?),
        }
        if self.0 == RuntimeProgram::Crictl {
            return Ok(());
        }

        if host.read(&drop_in).await?.is_some() {
            open_files::write(&host, &drop_in, &[]).await?;
        }
        restart::go_back(cx, &host).await
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }
}

impl InstallProgram {
    /// Returns the release that the step installs, and what it keeps. The plan shows this.
    async fn describe(&self, cx: &Context, host: &Host, installed: &InstalledProgram) -> Result<String> {
        let goal = installed.goal.to_string();
        let name = match &installed.source {
            _ if self.0 == RuntimeProgram::Crictl => return Ok(goal),
            ProgramSource::Files(folder) => {
                return Ok(ReleaseDirectory::of_goal(cx, host, installed, folder)
                    .await
                    .or_log()
                    .map_or(goal, |store| store.release));
            }
            ProgramSource::Package(name) => name,
        };

        let available = self.0.packages(host).await?.available(std::slice::from_ref(name)).await?;
        let mut text = installed.choose(&available).map_or(goal, |package| package.release().to_string());
        // The unit of containerd 2 no longer sets the limit.
        let drops_limit = installed.release.starts_with("1.") && !text.starts_with("1.");
        if drops_limit
            && InstallRuntimeArgs::of(cx)?.keeps_limits
            && open_files::of_open_files(cx, host, installed.program).await?.is_some()
        {
            text += ", keeping the old open-file limit in a drop-in";
        }
        Ok(text)
    }

    /// Keeps the old package and its limits, and starts the installation.
    async fn install(&self, cx: &Context, host: &Host, exact: Package, before: &Value) -> Result<Progress> {
        let packages = self.0.packages(host).await?;
        let exact = [exact];
        self.0.keep(cx, &packages, &installation::replaced(&exact, before)?).await?;

        let mut drop_in = None;
        if self.0 == RuntimeProgram::Runtime && InstallRuntimeArgs::of(cx)?.keeps_limits {
            let UndoState { release, .. } = handle::read(before)?;
            let unit = runtime_of(host)?.unit();
            open_files::keep(cx, host, unit, drop_in.insert(open_files::drop_in(unit, &release))).await?;
        }
        follow(cx, host, installation::start(cx, &packages, &exact, before).await?, drop_in).await
    }
}

/// Shortens the drop-in with the old limits when an installation has ended. Until then, the handle has its path.
async fn follow(
    cx: &Context,
    host: &Host,
    mut progress: Progress,
    drop_in: Option<String>,
) -> Result<Progress> {
    let Some(path) = drop_in else { return Ok(progress) };
    if let Progress::Pending { handle, .. } = &mut progress {
        *handle = handle::add(handle, &Handle { folder: None, limits: Some(path) });
    } else {
        open_files::shorten(cx, host, runtime_of(host)?.unit(), &path).await?;
    }
    Ok(progress)
}

/// Replaces the programs in a folder with the downloaded ones, and keeps the old ones.
async fn replace(cx: &Context, host: &Host, installed: &InstalledProgram, folder: &str) -> Result<Progress> {
    let new = ReleaseDirectory::of_goal(cx, host, installed, folder).await?;
    let old = ReleaseDirectory { folder, program: installed.program, release: installed.release.clone() };

    new.verify(host).await?;
    new.put(host, Some(&old)).await?;
    Ok(Progress::Done(Value::Text(new.release)))
}

/// Restores the programs that were kept. Without them, the installation has not begun, or a user has deleted them.
async fn put_back(host: &Host, old: &ReleaseDirectory<'_>) -> Result<()> {
    if old.exists(host).await? {
        return old.put(host, None).await;
    }

    let path = format!("{}/{}", old.folder, old.program);
    if release_of(host, &path).await? == old.release {
        return Ok(());
    }
    let hint =
        format!("manually install {} {} into {} on {}", old.program, old.release, old.folder, host.name);
    Err(Failure::last(format!("{} no longer has {}", host.name, old.file())).with_hint(hint))
}
