//! Installs exact versions of packages, and always restores their holds afterwards.
//!
//! apt removes the hold of a package when it is installed. kup therefore writes the names of the
//! held packages to a file on the node first, and deletes the file after it has restored the holds. A step also takes over its
//! packages from the files of earlier runs.

use dsl::value::Value;
use engine::problem::Failure;
use indexmap::IndexMap;
use runtime::action::{Context, Progress};
use runtime::failed_read::OrLog;
use runtime::port::Output;
use serde::{Deserialize, Serialize};

use super::holds::{self, HoldNote};
use super::{InstallMode, NodePackages, Package, old_packages};
use crate::handle;
use crate::host::background::{self, UnitState};
use crate::host::{FOLDER, Host};
use crate::verb::{Result, text_fields};

const WHAT: &str = "the installation";

/// The version of each package, by its name.
pub(crate) type PackageVersions = IndexMap<String, String>;

/// The undo state of an installation.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct UndoState {
    /// Whether the installation goes to an older version.
    lower: bool,
    /// The old packages.
    packages: PackageVersions,
    held: Vec<String>,
    /// Whether a note is from another step.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    takes_over: bool,
}

/// The fields that an installation adds to the handle of its unit.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Handle {
    /// The new packages.
    packages: PackageVersions,
    held: Vec<String>,
}

/// The packages of a node before an installation.
pub(crate) struct PreviousPackages {
    pub(crate) installed: Vec<Package>,
    /// Whether an earlier attempt or run has left holds to restore. Then there is work, also at the right version.
    pub(crate) has_notes: bool,
    held: Vec<String>,
    /// Whether a note is from another step.
    takes_over: bool,
}

impl PreviousPackages {
    pub(crate) async fn read(
        cx: &Context,
        packages: &NodePackages<'_>,
        names: &[String],
    ) -> Result<PreviousPackages> {
        let installed = packages.installed(names).await?;
        let notes = notes_of(packages.host, names).await?;
        PreviousPackages::with_holds(cx, packages, names, installed, &notes).await
    }

    /// Does the same, unless all packages are installed, `fit`, and have their holds.
    pub(crate) async fn read_unless(
        cx: &Context,
        packages: &NodePackages<'_>,
        names: &[String],
        fits: impl Fn(&Package) -> bool,
    ) -> Result<Option<PreviousPackages>> {
        let installed = packages.installed(names).await?;
        let notes = notes_of(packages.host, names).await?;
        if installed.len() == names.len() && installed.iter().all(fits) && notes.is_empty() {
            return Ok(None);
        }
        PreviousPackages::with_holds(cx, packages, names, installed, &notes).await.map(Some)
    }

    async fn with_holds(
        cx: &Context,
        packages: &NodePackages<'_>,
        names: &[String],
        installed: Vec<Package>,
        notes: &[HoldNote],
    ) -> Result<PreviousPackages> {
        let mut held = packages.held(names).await?;
        for name in notes.iter().flat_map(|note| &note.packages) {
            if names.contains(name) && !held.contains(name) {
                held.push(name.clone());
            }
        }

        let takes_over = notes.iter().any(|note| note.path != held_file(cx));
        Ok(PreviousPackages { installed, has_notes: !notes.is_empty(), held, takes_over })
    }

    /// Returns the state for [`start`] and [`undo`]. With `is_lower`, the installation goes to an older version.
    pub(crate) fn state(&self, is_lower: bool) -> Value {
        handle::write(&UndoState {
            lower: is_lower,
            packages: to_versions(&self.installed),
            held: self.held.clone(),
            takes_over: self.takes_over,
        })
    }
}

/// Returns the packages whose holds a step releases until it ends, from its undo state. Only an installation has some.
pub fn released_holds(undo_state: &Value) -> Vec<String> {
    let UndoState { packages, mut held, .. } = handle::read(undo_state).unwrap_or_default();
    held.retain(|name| packages.contains_key(name));
    held
}

/// Returns the packages that an installation replaces, from its undo state.
pub(crate) fn replaced(exact: &[Package], before: &Value) -> Result<Vec<Package>> {
    let UndoState { packages, .. } = handle::read(before)?;
    let mut old = from_versions(packages);
    old.retain(|package| !exact.iter().any(|new| new.is_same(package)));
    Ok(old)
}

/// Starts the installation, or finds that of an earlier attempt.
pub(crate) async fn start(
    cx: &Context,
    packages: &NodePackages<'_>,
    exact: &[Package],
    before: &Value,
) -> Result<Progress> {
    let host = packages.host;
    let UndoState { lower, held, takes_over, .. } = handle::read(before)?;
    let started = |unit: Value| {
        let handle = handle::add(&unit, &Handle { packages: to_versions(exact), held: held.clone() });
        Ok(background::started(cx, &handle, host, WHAT))
    };
    if let Some(unit) = background::find_if_long(cx, host).await? {
        return started(unit);
    }

    if !held.is_empty() {
        holds::write(host, &held_file(cx), &held).await?;
    }
    if takes_over {
        take_over(cx, host, &held).await?;
    }

    let command = packages.install(exact, modes(lower).0).await?;
    let command = if cx.long { host.with_proxies(command).await? } else { command };
    let begun = async {
        packages.unhold(&held).await?;
        if cx.long {
            background::begin(cx, host, &command).await.map(Ok)
        } else {
            host.run(command).await.map(Err)
        }
    };
    match begun.await {
        Ok(Ok(unit)) => started(unit),
        Ok(Err(output)) => ended(cx, packages, exact, &held, &output).await,
        Err(failure) => {
            // If this also fails, the file on the node still has the names of the packages to hold.
            hold_again(cx, packages, &held).await.or_log();
            Err(failure)
        }
    }
}

pub(crate) async fn poll(cx: &Context, handle: &Value) -> Result<Progress> {
    let host = Host::of(cx)?;
    let Handle { packages: exact, held } = handle::read(handle)?;
    match background::poll(cx, &host, handle, WHAT).await {
        Ok(UnitState::Ended(output)) => {
            let packages = NodePackages::of(&host).await?;
            ended(cx, &packages, &from_versions(exact), &held, &output).await
        }
        Ok(unit) => Ok(background::pending(cx, handle, &host, WHAT, &unit)),
        Err(failure) => {
            let packages = NodePackages::of(&host).await?;
            hold_again(cx, &packages, &held).await.or_log();
            Err(failure)
        }
    }
}

/// The result of an undo.
pub(crate) struct UndoResult {
    /// The packages from before the installation, which are installed now.
    pub(crate) old: Vec<Package>,
    /// Whether they were installed already, for example by an interrupted undo.
    pub(crate) was_old: bool,
}

/// Installs the old packages again, with their holds. It restarts nothing.
pub(crate) async fn undo(cx: &Context, mut packages: NodePackages<'_>, before: &Value) -> Result<UndoResult> {
    let UndoState { lower, packages: old, held, .. } = handle::read(before)?;
    let old = from_versions(old);
    let names: Vec<String> = old.iter().map(|package| package.name.clone()).collect();
    if old.is_empty() {
        // No package was installed before. An additional package does no harm, so it stays.
        return Ok(UndoResult { old, was_old: true });
    }
    let installed = packages.installed(&names).await?;
    if installed == old {
        hold_again(cx, &packages, &held).await?;
        return Ok(UndoResult { old, was_old: true });
    }

    let replaced: Vec<Package> = old.iter().filter(|package| !installed.contains(package)).cloned().collect();
    let command = match old_packages::files(&packages, &replaced).await? {
        Some(files) => packages.tool.install_files(&packages, &files),
        None => {
            let exact = find_old(&mut packages, &names, &old).await?;
            packages.install(&exact, modes(lower).1).await?
        }
    };
    packages.unhold(&held).await?;
    let result = packages.ask(command).await;
    hold_again(cx, &packages, &held).await?;
    result?;
    Ok(UndoResult { old, was_old: false })
}

/// Lets `packages` use a repository that has the old packages, and returns them as its index writes them.
async fn find_old(
    packages: &mut NodePackages<'_>,
    names: &[String],
    old: &[Package],
) -> Result<Vec<Package>> {
    if let Some(exact) = find_in_index(packages, names, old).await? {
        return Ok(exact);
    }

    let Some(first) = old.first() else { return Ok(Vec::new()) };
    packages.use_repository_of(first).await?;
    if packages.repository().await?.is_some() {
        return Ok(old.to_vec());
    }
    find_in_index(packages, names, old).await?.ok_or_else(|| no_longer_offered(packages, old))
}

/// Returns the packages as the index names them, or `None` if it lacks one.
pub(super) async fn find_in_index(
    packages: &NodePackages<'_>,
    names: &[String],
    wanted: &[Package],
) -> Result<Option<Vec<Package>>> {
    let available = packages.available(names).await?;
    Ok(wanted.iter().map(|package| available.iter().find(|other| other.is_same(package)).cloned()).collect())
}

fn no_longer_offered(packages: &NodePackages<'_>, old: &[Package]) -> Failure {
    let node = &packages.host.name;
    let listed: Vec<String> =
        old.iter().map(|package| format!("{} {}", package.name, package.version)).collect();

    Failure::last(format!("no repository on {node} has {}", listed.join(", "))).with_hint(format!(
        "add a repository with this version to {node}, or install the package file there; then retry the rollback"
    ))
}

/// Returns the direction of the installation, and that of its undo.
fn modes(is_lower: bool) -> (InstallMode, InstallMode) {
    if is_lower {
        (InstallMode::Downgrade, InstallMode::Upgrade)
    } else {
        (InstallMode::Upgrade, InstallMode::Downgrade)
    }
}

/// Evaluates an installation that has ended, and restores the holds.
async fn ended(
    cx: &Context,
    packages: &NodePackages<'_>,
    exact: &[Package],
    held: &[String],
    output: &Output,
) -> Result<Progress> {
    let has_work = async { Ok(!are_installed(packages, exact).await?) };
    if let Err(failure) = packages.expect_change(WHAT, output, has_work).await {
        hold_again(cx, packages, held).await.or_log();
        return Err(failure);
    }
    hold_again(cx, packages, held).await?;

    if !are_installed(packages, exact).await? {
        let text =
            format!("the packages were installed, but {} now has different versions", packages.host.name);
        return Err(Failure::last(text).with_hint("another process is installing packages on this node"));
    }
    Ok(Progress::Done(text_fields(to_versions(exact))))
}

async fn are_installed(packages: &NodePackages<'_>, exact: &[Package]) -> Result<bool> {
    let names: Vec<String> = exact.iter().map(|package| package.name.clone()).collect();
    let installed = packages.installed(&names).await?;
    Ok(exact.iter().all(|package| installed.iter().any(|other| other.is_same(package))))
}

/// Returns the files of all runs that name one of these packages.
async fn notes_of(host: &Host, names: &[String]) -> Result<Vec<HoldNote>> {
    let files = host.files("-A", FOLDER).await?;
    let mut notes = holds::read(host, &files).await?;
    notes.retain(|note| note.packages.iter().any(|name| names.contains(name)));
    Ok(notes)
}

/// Removes packages from the files of other steps. The file of this step must have them already.
async fn take_over(cx: &Context, host: &Host, held: &[String]) -> Result<()> {
    for mut note in notes_of(host, held).await? {
        if note.path != held_file(cx) {
            note.packages.retain(|name| !held.contains(name));
            holds::write(host, &note.path, &note.packages).await?;
        }
    }
    Ok(())
}

/// Restores the holds, and deletes the file on the node.
async fn hold_again(cx: &Context, packages: &NodePackages<'_>, held: &[String]) -> Result<()> {
    if held.is_empty() {
        return Ok(());
    }
    packages.hold(held).await?;
    packages.host.change(&["rm", "-f", &held_file(cx)]).await
}

/// Returns the path of the file on the node with the packages to hold. It is not in /run, so that it survives a reboot.
fn held_file(cx: &Context) -> String {
    format!("{FOLDER}/{}", background::step_file(cx, holds::ENDING))
}

pub(crate) fn to_versions(packages: &[Package]) -> PackageVersions {
    packages.iter().map(|package| (package.name.clone(), package.version.clone())).collect()
}

pub(crate) fn from_versions(versions: PackageVersions) -> Vec<Package> {
    versions.into_iter().map(|(name, version)| Package { name, version }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verb::{record, texts};

    #[test]
    fn the_undo_state_of_released_versions_is_read_and_written_as_it_was() {
        let stored = record([
            ("lower", Value::Bool(true)),
            ("packages", text_fields([("kubelet", "1.34.2-1.1"), ("kubeadm", "1.34.3-1.1")])),
            ("held", texts(&["kubelet".to_string()])),
        ]);
        let state: UndoState = handle::read(&stored).unwrap();

        assert!(state.lower && !state.takes_over);
        assert_eq!(handle::write(&state).to_string(), stored.to_string());
    }
}
