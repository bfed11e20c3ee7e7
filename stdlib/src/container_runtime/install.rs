//! `install runtime` and `install crictl`: install a package, or replace plain files. The undo of a runtime also starts the old one.

use serde::Serialize;

use super::archive::Store;
use super::installed::{CRICTL, Installed, Source, Subject, release_of, runtime_of};
use super::restart;
use crate::packages::installation::{self, Before};
use crate::verb::*;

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

/// The field that the download of plain files adds to the handle of its unit. Without it, the unit installs a package.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    folder: Option<String>,
}

pub(super) struct InstallProgram(pub(super) Subject);

#[async_trait]
impl Action for InstallProgram {
    async fn check(&self, cx: &Context) -> Result<Check> {
        let host = Host::of(cx)?;
        let Some(installed) = self.0.read(cx, &host).await? else {
            return Ok(done(format!("{} has no crictl that kup can upgrade", host.name)));
        };
        let Installed { program, release, source, goal } = &installed;

        let mut is_done = installed.is_done();
        let (folder, of_package) = match source {
            Source::Files(folder) => (Some(folder.clone()), Value::None),
            Source::Package(name) => {
                let packages = self.0.packages(&host).await?;
                let before = Before::read(cx, &packages, std::slice::from_ref(name)).await?;
                is_done &= !before.has_notes;
                (None, before.state(goal.is_below(release)))
            }
        };

        if is_done {
            return Ok(done(format!("{program} is {release}")));
        }
        let state = handle::add(&of_package, &UndoState { folder, release: release.clone() });
        Ok(needs_with(format!("{program} {release}"), goal.to_string(), state))
    }

    async fn start(&self, cx: &Context, before: &Value) -> Result<Progress> {
        let host = Host::of(cx)?;
        let Some(installed) = self.0.read(cx, &host).await? else { return Ok(Progress::Done(Value::None)) };

        match &installed.source {
            Source::Files(folder) => {
                let store = Store::of_goal(&installed, folder)?;
                if !store.exists(&host).await? {
                    let command = store.fetch_command(cx, &host).await?;
                    if cx.long {
                        let unit = background::begin(cx, &host, &command).await?;
                        let handle = handle::add(&unit, &Handle { folder: Some(folder.clone()) });
                        return Ok(background::started(cx, &handle, &host, WHAT));
                    }
                    failure::expect_work(WHAT, &host.run(command).await?)?;
                }
                replace(&host, &installed, folder).await
            }
            Source::Package(name) => {
                let packages = self.0.packages(&host).await?;
                let names = std::slice::from_ref(name);
                let mut exact = installed.choose(&packages.available(names).await?);
                if exact.is_none() {
                    packages.update().await?;
                    exact = installed.choose(&packages.available(names).await?);
                }
                match exact {
                    Some(exact) => installation::start(cx, &packages, &[exact], before).await,
                    None => installed.without_package(&host, name),
                }
            }
        }
    }

    async fn poll(&self, cx: &Context, handle: &Value) -> Result<Progress> {
        let Handle { folder: Some(folder) } = handle::read(handle)? else {
            return installation::poll(cx, handle).await;
        };

        let host = Host::of(cx)?;
        match background::poll(cx, &host, handle, WHAT).await? {
            background::Unit::Ended(output) => failure::expect_work(WHAT, &output)?,
            unit => return Ok(background::pending(cx, handle, &host, WHAT, &unit)),
        }
        match self.0.read(cx, &host).await? {
            Some(installed) => replace(&host, &installed, &folder).await,
            None => Ok(Progress::Done(Value::None)),
        }
    }

    async fn undo(&self, cx: &Context, before: &Value) -> Result<()> {
        let host = Host::of(cx)?;
        let UndoState { folder, release } = handle::read(before)?;
        let program = match self.0 {
            Subject::Runtime => runtime_of(&host)?.unit(),
            Subject::Crictl => CRICTL,
        };

        match folder.as_deref() {
            Some(folder) => put_back(&host, &Store { folder, program, release }).await?,
            None => drop(installation::undo(cx, self.0.packages(&host).await?, before).await?),
        }
        match self.0 {
            Subject::Runtime => restart::go_back(cx, &host).await,
            Subject::Crictl => Ok(()),
        }
    }

    async fn clean(&self, cx: &Context) {
        background::clean(cx).await;
    }
}

/// Replaces the programs in a folder with the downloaded ones, and keeps the old ones.
async fn replace(host: &Host, installed: &Installed, folder: &str) -> Result<Progress> {
    let new = Store::of_goal(installed, folder)?;
    let old = Store { folder, program: installed.program, release: installed.release.clone() };

    new.verify(host).await?;
    new.put(host, Some(&old)).await?;
    Ok(Progress::Done(Value::Text(new.release)))
}

/// Restores the programs that were kept. Without them, the installation has not begun, or a user has deleted them.
async fn put_back(host: &Host, old: &Store<'_>) -> Result<()> {
    if old.exists(host).await? {
        return old.put(host, None).await;
    }

    let path = format!("{}/{}", old.folder, old.program);
    if release_of(host, &path).await? == old.release {
        return Ok(());
    }
    let hint = format!("put {} {} into {} on {} by hand", old.program, old.release, old.folder, host.name);
    Err(Failure::last(format!("{} no longer has {}", host.name, old.file())).with_hint(hint))
}
