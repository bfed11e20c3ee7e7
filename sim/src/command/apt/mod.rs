//! `apt-get`, `apt-cache`, `apt-mark` and `apt-helper`.

pub(super) mod messages;

use std::time::Duration;

use runtime::port::Output;

use super::installation::{self, PackageChange, hold_lock, locks};
use super::{containerd, dpkg, system_upgrade};
use crate::cli::{
    ToolArgs, ToolResult, exit, failure, for_each, lines, matches_pattern, success, unsupported,
};
use crate::node::keyring;
use crate::node::process::Process;
use crate::node::symptoms::{dpkg_lock, mirror};
use crate::release::Release;
use crate::shape::PackageManager;
use crate::world::packages::NAMES;
use crate::world::{FaultKind, Node, Packages, Repository};

/// The exit code of apt after an error.
const FAILED: i32 = 100;

/// The output of a command so far, or its result if it ends early.
type PartialOutput = Result<String, Output>;

/// Runs `apt-get`.
pub(super) async fn get(process: &Process, all: &[&str]) -> ToolResult {
    let args = ToolArgs::parse(all, &["-o"]);
    match args.words.as_slice() {
        ["update"] => update(process, &args).await,
        [verb @ ("install" | "remove" | "purge"), others @ ..]
            if process.is_user && Packages::are_others(others) =>
        {
            change_others(process, verb, others, &args).await
        }
        ["install", wanted @ ..] => install(process, wanted, &args).await,
        ["upgrade"] if args.has(&["-s"]) => {
            process.busy(600, 1500).await?;
            Ok(process.on(|node| success(system_upgrade::preview_apt(node))))
        }
        ["upgrade", kept @ ..] => upgrade(process, kept, &args).await,
        _ => Err(unsupported("apt-get", all)),
    }
}

/// Returns the file that names the only repository of this call.
fn source<'a>(args: &ToolArgs<'a>) -> Option<&'a str> {
    args.setting(&["-o"], "Dir::Etc::SourceList")
}

/// Returns the repository that this call uses.
fn repository(node: &Node, args: &ToolArgs<'_>) -> Option<Repository> {
    match source(args) {
        Some(path) => Repository::named(&node.files.text(path)?),
        None => Repository::of(PackageManager::Apt, &node.files),
    }
}

/// Returns the URL of this call's repository, and the versions that it offers.
fn offered(node: &Node, args: &ToolArgs<'_>) -> (String, Vec<Release>) {
    let Some(found) = repository(node, args) else { return Default::default() };
    (found.url.clone(), node.packages.offered_by(&found))
}

async fn update(process: &Process, args: &ToolArgs<'_>) -> ToolResult {
    let now = process.now();
    if process.on(|node| dpkg_lock::holds_lists(node, now)) {
        return Err(messages::lists_locked(dpkg_lock::PID));
    }
    process.busy(900, 2500).await?;
    let repository = process.on(|node| repository(node, args));
    if let Some((code, status)) = process.world(|w| mirror::refusal(w, &process.node)) {
        let url = repository.map(|found| found.url).unwrap_or_default();
        return Err(messages::update_refused(&url, code, status));
    }
    let Some(Repository { url, minor, .. }) = repository else {
        return Ok(success("Reading package lists...\n"));
    };
    if !process.on(|node| mirror::has(node, minor)) {
        return Err(messages::no_release(&url));
    }
    if let Some(complaint) = process.on(|node| keyring::signature_error(&node.files)) {
        return Err(messages::bad_signature(&url, complaint));
    }
    process.on(|node| match source(args) {
        Some(_) => node.packages.index_besides = Some(minor),
        None => {
            node.packages.index = Some(minor);
            node.packages.index_besides = None;
        }
    });
    Ok(messages::updated(&url))
}

/// Waits for the dpkg lock up to the requested timeout. Returns the messages about the wait.
async fn wait_for_lock(process: &Process, args: &ToolArgs<'_>) -> PartialOutput {
    let seconds = args.setting(&["-o"], "DPkg::Lock::Timeout").and_then(|seconds| seconds.parse().ok());
    let mut timeout = Duration::from_secs(seconds.unwrap_or(0));
    let mut text = String::new();
    while let Some(installation::PackageLock { pid, name, left }) = locks(process).next() {
        process.sleep(left.min(timeout)).await?;
        if left > timeout {
            return Err(exit(FAILED, text, messages::locked(pid, name)));
        }
        timeout -= left;
        text += &messages::waiting(pid, name);
    }
    if process.on(|n| n.packages.broken) { Err(messages::interrupted()) } else { Ok(text) }
}

/// Aborts without `-y`, because no person answers the question of apt. `text` is the output so far.
fn confirm(args: &ToolArgs<'_>, text: String) -> PartialOutput {
    if args.has(&["-y", "--yes", "--assume-yes"]) { Ok(text) } else { Err(exit(1, text, "Abort.\n")) }
}

async fn upgrade(process: &Process, kept: &[&str], args: &ToolArgs<'_>) -> ToolResult {
    let text = confirm(args, wait_for_lock(process, args).await?)?;
    // If the node goes down during the upgrade, dpkg stays interrupted.
    process.on(|node| node.packages.broken = !node.packages.updates.is_empty());
    system_upgrade::wait_for_upgrade(process).await?;
    process.on(|node| node.packages.broken = false);

    // A package that the command names with its installed version stays.
    let is_installed =
        |word: &&str| word.contains('=') && process.on(|node| node.packages.other(word).is_some());
    let kept: Vec<&str> =
        kept.iter().copied().filter(is_installed).filter_map(|word| word.split('=').next()).collect();
    Ok(success(text + &process.on(|node| system_upgrade::upgrade_apt(node, &kept))))
}

/// Installs or removes packages that the simulation does not know.
async fn change_others(process: &Process, verb: &str, others: &[&str], args: &ToolArgs<'_>) -> ToolResult {
    let mut text = confirm(args, wait_for_lock(process, args).await?)?;
    hold_lock(process, process.random_time(2000, 4000)).await?;
    let setting_up = |(name, version)| format!("Setting up {name} ({version}) ...\n");
    process.on(|n| match verb {
        "install" => text.extend(n.packages.install_others(others).into_iter().map(setting_up)),
        _ => n.packages.remove_others(others),
    });
    Ok(success(text))
}

/// Finds a requested package, or returns the reason why it is not available.
fn resolve(node: &Node, args: &ToolArgs<'_>, word: &str) -> Result<PackageChange, String> {
    let (name, version) = word.split_once('=').unwrap_or((word, "*"));
    let known = NAMES.into_iter().find(|known| *known == name);
    let name = known.ok_or_else(|| format!("E: Unable to locate package {name}\n"))?;
    // An installed version is also known from the status of dpkg.
    let from = node.packages.version(name);
    let (_, offered) = offered(node, args);
    let to = offered.into_iter().chain(from).find(|release| matches_pattern(version, &release.deb()));
    let to = to.ok_or_else(|| format!("E: Version '{version}' for '{name}' was not found\n"))?;
    Ok(PackageChange { name, from, to })
}

async fn install(process: &Process, wanted: &[&str], args: &ToolArgs<'_>) -> ToolResult {
    let mut text = wait_for_lock(process, args).await? + messages::READING;
    let all: Result<Vec<_>, _> = process.on(|n| wanted.iter().map(|word| resolve(n, args, word)).collect());
    let all = all.map_err(|stderr| exit(FAILED, &text, stderr))?;
    let (changes, same): (Vec<_>, Vec<_>) = all.into_iter().partition(PackageChange::is_needed);
    text.extend(same.iter().map(|c| format!("{} is already the newest version ({}).\n", c.name, c.to.deb())));
    if changes.is_empty() {
        return Ok(success(text + &messages::summary(0, 0)));
    }
    text = process.on(|node| announce(&node.packages, &changes, args, text))?;
    installation::download(process, &changes).await?;
    if args.has(&["--download-only"]) {
        return Ok(success(text + "Download complete and in download only mode\n"));
    }
    // If the node goes down before the installation ends, dpkg stays interrupted.
    process.on(|node| node.packages.broken = true);
    installation::install(process, &changes, process.random_time(2000, 4000)).await?;
    process.on(|node| node.packages.broken = false);
    let url =
        process.on(|n| Repository::of(PackageManager::Apt, &n.files)).map(|r| r.url).unwrap_or_default();
    for (number, PackageChange { name, from, to }) in (1..).zip(&changes) {
        let to = to.deb();
        let over = from.map(|from| format!(" over ({})", from.deb())).unwrap_or_default();
        text += &format!("Get:{number} {url}  {name} {to} [11.6 MB]\nUnpacking {name} ({to}){over} ...\n");
        // apt removes the hold of a held package that it was allowed to change.
        process.on(|node| node.packages.held.remove(*name));
    }
    Ok(success(text + &lines(changes.iter().map(|c| format!("Setting up {} ({}) ...", c.name, c.to.deb())))))
}

/// Adds the list of changes to the output. Fails if the arguments do not allow them.
fn announce(
    packages: &Packages,
    changes: &[PackageChange],
    args: &ToolArgs<'_>,
    mut text: String,
) -> PartialOutput {
    let line = |change: &PackageChange| format!("  {}", change.name);
    let held = lines(changes.iter().filter(|change| packages.held.contains(change.name)).map(line));
    if !held.is_empty() {
        text += &format!("The following held packages will be changed:\n{held}");
    }
    let is_downgrade = changes.iter().any(PackageChange::is_downgrade);
    let count = changes.len();
    let (verb, summary) = match is_downgrade {
        true => ("DOWNGRADED", messages::downgrade_summary(count)),
        false => ("upgraded", messages::summary(count, 0)),
    };
    text += &format!("The following packages will be {verb}:\n{}{summary}", lines(changes.iter().map(line)));
    let text = confirm(args, text)?;
    if !held.is_empty() && !args.has(&["--allow-change-held-packages"]) {
        return Err(exit(FAILED, text, messages::HELD));
    }
    if is_downgrade && !args.has(&["--allow-downgrades"]) {
        return Err(exit(FAILED, text, messages::DOWNGRADED));
    }
    Ok(text)
}

/// Runs `apt-cache madison NAMES`.
pub(super) async fn cache(process: &Process, all: &[&str]) -> ToolResult {
    let args = ToolArgs::parse(all, &["-o"]);
    let ["madison", names @ ..] = args.words.as_slice() else { return Err(unsupported("apt-cache", all)) };
    process.busy(150, 400).await?;
    let (url, offered) = process.on(|node| offered(node, &args));
    let output = for_each(names, |name| {
        if NAMES.contains(&name) {
            let line = |r: &Release| format!("{name:>10} | {:>10} | {url}  Packages", r.deb());
            return Ok(lines(offered.iter().map(line)));
        }
        let line =
            |version| format!("{name} | {version} | https://download.docker.com/linux/debian  Packages");
        let text = lines(containerd::offered(name, &offered).into_iter().map(line));
        if text.is_empty() { Err(format!("N: Unable to locate package {name}")) } else { Ok(text) }
    });
    Ok(Output { code: 0, ..output })
}

/// Runs `apt-mark showhold|hold|unhold`.
pub(super) async fn mark(process: &Process, args: &[&str]) -> ToolResult {
    process.busy(100, 300).await?;
    match args {
        ["showhold", only @ ..] => {
            let is_shown = |name: &&String| only.is_empty() || only.contains(&name.as_str());
            Ok(process.on(|node| success(lines(node.packages.held.iter().filter(is_shown)))))
        }
        [verb @ ("hold" | "unhold"), names @ ..] => set_hold(process, names, *verb == "hold"),
        _ => Err(unsupported("apt-mark", args)),
    }
}

fn set_hold(process: &Process, names: &[&str], holds: bool) -> ToolResult {
    let line = |name: &str, is_changed: bool| match (holds, is_changed) {
        (true, true) => format!("{name} set on hold."),
        (true, false) => format!("{name} was already set on hold."),
        (false, true) => format!("Canceled hold on {name}."),
        (false, false) => format!("{name} was already not on hold."),
    };
    if let Some(lock) = locks(process).next() {
        // apt-mark prints these messages even if dpkg fails.
        let stderr = dpkg::locked(&lock) + messages::MARK_FAILED;
        return Err(exit(FAILED, lines(names.iter().map(|name| line(name, true))), stderr));
    }
    if let Some(name) =
        names.iter().find(|name| !NAMES.contains(name) && process.on(|n| n.packages.other(name).is_none()))
    {
        return Err(failure(FAILED, format!("E: Unable to locate package {name}\nE: No packages found\n")));
    }
    let mark = |name: &str| {
        process.on(|n| {
            if holds { n.packages.held.insert(name.to_string()) } else { n.packages.held.remove(name) }
        })
    };
    let text = lines(names.iter().map(|name| line(name, mark(name))));
    if !holds && process.fault_occurs(FaultKind::HeldPackage) {
        process.on(|node| node.packages.held.extend(names.iter().map(|name| name.to_string())));
    }
    Ok(success(text))
}

/// Runs `apt-helper download-file URL FILE`, which downloads the index of any minor version without changing
/// the node's repository.
pub(super) async fn helper(process: &Process, args: &[&str]) -> ToolResult {
    let ["download-file", url, file, ..] = args else { return Err(unsupported("apt-helper", args)) };
    process.busy(200, 700).await?;
    if let Some((code, status)) = process.world(|w| mirror::refusal(w, &process.node)) {
        return Err(messages::file_refused(url, code, status));
    }
    let is_key = url.ends_with("/Release.key");
    let found = Repository::at(url).filter(|_| is_key || url.ends_with("/Packages"));
    let found = found.filter(|found| process.on(|node| mirror::has(node, found.minor)));
    let releases = found.ok_or_else(|| messages::file_not_found(url))?.releases();
    let entries = |name: &'static str| releases.iter().map(move |r| messages::index_entry(name, &r.deb()));
    let content: String =
        if is_key { keyring::release_key() } else { NAMES.into_iter().flat_map(entries).collect() };
    let size = content.len();
    process.on(|node| node.files.write(file, content, 0o644));
    Ok(success(format!("Get:1 {url} [{size} B]\nFetched {size} B in 0s (0 B/s)\n")))
}
