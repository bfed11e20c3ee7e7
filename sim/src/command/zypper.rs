//! `zypper`, with the answers and the exit codes of its version 1.14.42. A lock of zypper is a held package.

use indoc::formatdoc;
use runtime::port::Output;

use super::installation::{self, PackageChange, hold_lock, locks};
use super::{containerd, system_upgrade};
use crate::cli::{ToolArgs, ToolResult, exit, failure, lines, success, unsupported};
use crate::node::process::Process;
use crate::node::symptoms::mirror;
use crate::release::Release;
use crate::shape::PackageManager;
use crate::world::packages::NAMES;
use crate::world::{FaultKind, Node, Packages, Repository};

const FAILED: i32 = 4;
const LOCKED: i32 = 7;
const REBOOT_NEEDED: i32 = 102;
const NOT_FOUND: i32 = 104;

const WITH_VALUE: [&str; 6] =
    ["--reposd-dir", "--raw-cache-dir", "--solv-cache-dir", "--installroot", "--plus-repo", "--type"];

const NOTHING_TO_DO: &str = "Loading repository data...\nReading installed packages...\nNothing to do.\n";

/// Runs `zypper`. With `waits`, it waits for its lock, as with the variable `ZYPP_LOCK_TIMEOUT`.
pub(super) async fn zypper(process: &Process, all: &[&str], waits: bool) -> ToolResult {
    let args = ToolArgs::parse(all, &WITH_VALUE);
    // Also a query of root takes the lock.
    while let Some(lock) = locks(process).next() {
        if !waits {
            let text =
                format!("System management is locked by the application with pid {} (zypper).\n", lock.pid);
            return Err(failure(LOCKED, text + "Close this application before trying again.\n"));
        }
        process.sleep(lock.left).await?;
    }

    process.busy(200, 600).await?;
    match args.words.as_slice() {
        ["refresh" | "ref", ..] => refresh(process, &args).await,
        ["search", names @ ..] => search(process, &args, names),
        ["list-updates"] => Ok(process.on(|node| success(list_updates(node, "update", &[])))),
        ["update" | "up", names @ ..] if args.has(&["--dry-run"]) => {
            Ok(process.on(|node| success(list_updates(node, "solvable", names))))
        }
        ["update" | "up", names @ ..] => {
            system_upgrade::wait_for_upgrade(process).await?;
            Ok(success(process.on(|node| update(node, names))))
        }
        ["locks"] => Ok(process.on(|node| success(list_locks(&node.packages)))),
        ["addlock" | "al", names @ ..] => {
            process.on(|node| node.packages.held.extend(names.iter().map(|name| name.to_string())));
            Ok(success("Specified lock has been successfully added.\n"))
        }
        ["removelock" | "rl", names @ ..] => {
            if !process.fault_occurs(FaultKind::HeldPackage) {
                process.on(|node| node.packages.held.retain(|name| !names.contains(&name.as_str())));
            }
            Ok(success("1 lock has been successfully removed.\n"))
        }
        ["needs-rebooting"] => {
            Ok(exit(if process.on(|node| node.needs_reboot) { REBOOT_NEEDED } else { 0 }, "", ""))
        }
        ["install" | "in", others @ ..] if process.is_user && Packages::are_others(others) => {
            hold_lock(process, process.random_time(3000, 6000)).await?;
            let installed = process.on(|node| node.packages.install_others(others));
            Ok(success(lines(
                installed.iter().map(|(name, version)| format!("Installing: {name}-{version}")),
            )))
        }
        ["download", wanted @ ..] => download(process, &args, wanted).await,
        ["install" | "in", wanted @ ..] => install(process, &args, wanted).await,
        _ => Err(unsupported("zypper", all)),
    }
}

/// Returns the repository of this call: the one in another folder, or that of the node.
fn repository(node: &Node, args: &ToolArgs<'_>) -> Option<Repository> {
    match args.value(&["--reposd-dir"]) {
        Some(folder) => node.files.under(folder).find_map(|path| Repository::named(&node.files.text(path)?)),
        None => Repository::of(PackageManager::Zypper, &node.files),
    }
}

/// Returns the releases in the index that was read last. zypper keeps it also if the address of its repository has changed.
fn indexed(node: &Node, args: &ToolArgs<'_>) -> Vec<Release> {
    let is_other = args.value(&["--reposd-dir"]).is_some();
    let index = if is_other { node.packages.index_besides } else { node.packages.index };
    let (Some(repository), Some(minor)) = (repository(node, args), index) else { return Vec::new() };
    Repository { minor, ..repository }.releases()
}

/// Returns why a repository cannot be read now.
fn error_of(process: &Process, repository: &Repository) -> Option<String> {
    let Repository { id, url, minor } = repository;
    match process.world(|world| mirror::refusal(world, &process.node)) {
        Some((403, _)) => Some(format!("Permission to access '{url}/repodata/repomd.xml' denied.\n")),
        Some(_) => Some(format!("Location '{url}/repodata/repomd.xml' is temporarily unaccessible.\n")),
        None if process.on(|node| mirror::has(node, *minor)) => None,
        None => Some(formatdoc! {"
            [{id}|{url}/] Valid metadata not found at specified URL
            History:
             - [{id}|{url}/] Repository type can't be determined.
        "}),
    }
}

async fn refresh(process: &Process, args: &ToolArgs<'_>) -> ToolResult {
    process.busy(900, 2500).await?;
    if let Some(repository) = process.on(|node| repository(node, args)) {
        if let Some(error) = error_of(process, &repository) {
            return Err(failure(FAILED, error + "Could not refresh the repositories because of errors.\n"));
        }
        let minor = Some(repository.minor);
        process.on(|node| match args.value(&["--reposd-dir"]) {
            Some(_) => node.packages.index_besides = minor,
            None => node.packages.index = minor,
        });
    }
    Ok(success("All repositories have been refreshed.\n"))
}

fn search(process: &Process, args: &ToolArgs<'_>, names: &[&str]) -> ToolResult {
    let releases = match args.value(&["--plus-repo"]).and_then(Repository::at) {
        Some(repository) => {
            if let Some(error) = error_of(process, &repository) {
                let message =
                    format!("<message type=\"error\">{}</message>\n", error.replace('\'', "&apos;"));
                return Err(exit(NOT_FOUND, xml(&message), ""));
            }
            repository.releases()
        }
        None => process.on(|node| indexed(node, args)),
    };

    let mut found = String::new();
    for name in names {
        let row = |version: String, from: &str| {
            format!(
                "<solvable name=\"{name}\" kind=\"package\" edition=\"{version}\" repository=\"{from}\"/>\n"
            )
        };
        if let Some(installed) = process.on(|node| node.packages.version(name))
            && !releases.contains(&installed)
        {
            found += &row(installed.rpm(), "(System Packages)");
        }
        if NAMES.contains(name) {
            found.extend(releases.iter().map(|release| row(release.rpm(), "Kubernetes")));
        }
        found.extend(containerd::offered(name, &releases).into_iter().map(|version| row(version, "Main")));
    }
    if found.is_empty() {
        return Err(exit(NOT_FOUND, xml(""), ""));
    }
    Ok(success(xml(&format!(
        "<search-result version=\"0.0\">\n<solvable-list>\n{found}</solvable-list>\n</search-result>\n"
    ))))
}

/// Lists the updates among `names`, or all of them, as elements with this tag.
fn list_updates(node: &Node, tag: &str, names: &[&str]) -> String {
    let mut all: Vec<(String, String)> = Vec::new();
    for name in node.packages.updates.iter().filter(|name| !node.packages.held.contains(*name)) {
        all.push((name.clone(), system_upgrade::versions(node, name).1));
    }
    all.extend(node.packages.newer(&node.files).0.into_iter().map(|(name, release)| (name, release.rpm())));
    all.retain(|(name, _)| names.is_empty() || names.contains(&name.as_str()));

    xml(&lines(all.iter().map(|(name, version)| format!("<{tag} name=\"{name}\" edition=\"{version}\"/>"))))
}

/// Installs the updates among `names`, or all of them.
fn update(node: &mut Node, names: &[&str]) -> String {
    let is_wanted = |name: &str| names.is_empty() || names.contains(&name);
    let mut done = Vec::new();
    for (name, release) in node.packages.newer(&node.files).0 {
        if is_wanted(&name) {
            node.packages.installed.insert(name.clone(), release);
            done.push(name);
        }
    }

    let mut except = node.packages.updates.clone();
    except.retain(|name| !is_wanted(name) || node.packages.held.contains(name));
    let except: Vec<&str> = except.iter().map(String::as_str).collect();
    done.extend(system_upgrade::install_updates(node, &except));
    if done.is_empty() {
        NOTHING_TO_DO.to_string()
    } else {
        lines(done.iter().map(|name| format!("Installing: {name}")))
    }
}

fn list_locks(packages: &Packages) -> String {
    let mut text = format!("<locks size=\"{}\">", packages.held.len());
    for (index, name) in packages.held.iter().enumerate() {
        text += &format!("<lock number=\"{}\"><name>{name}</name><type>package</type></lock>\n", index + 1);
    }
    xml(&(text + "</locks>"))
}

/// Finds a word such as `kubeadm=1.34.4-150500.1.1` in the index.
fn resolve(node: &Node, args: &ToolArgs<'_>, word: &str) -> Option<PackageChange> {
    let (name, version) = word.split_once('=').unwrap_or((word, ""));
    let name = NAMES.into_iter().find(|known| *known == name)?;
    let is_named = |release: &Release| {
        version.is_empty() || format!("{}-", release.rpm()).starts_with(&format!("{version}-"))
    };
    let to = indexed(node, args).into_iter().find(is_named)?;
    Some(PackageChange { name, from: node.packages.version(name), to })
}

/// Downloads packages, or returns the error.
async fn fetch(
    process: &Process,
    args: &ToolArgs<'_>,
    changes: &[PackageChange],
) -> Result<Option<String>, Output> {
    let is_cached =
        |change: &PackageChange| process.on(|n| n.files.exists(&n.packages.cached(change.name, change.to)));
    if !changes.iter().all(is_cached)
        && let Some(repository) = process.on(|node| repository(node, args))
        && let Some(error) = error_of(process, &repository)
    {
        return Ok(Some(error));
    }
    installation::download(process, changes).await?;
    Ok(None)
}

/// Runs `zypper download`. It ignores locks, and exits with 0 also if it fails.
async fn download(process: &Process, args: &ToolArgs<'_>, wanted: &[&str]) -> ToolResult {
    let mut text = String::new();
    let mut changes = Vec::new();
    for word in wanted {
        match process.on(|node| resolve(node, args, word)) {
            Some(change) => changes.push(change),
            None => text += &format!("Warning: Argument resolves to no package: {word}\n"),
        }
    }

    Ok(match fetch(process, args, &changes).await? {
        Some(error) => exit(0, text, error + "ABORT request: Aborting requested by user\n"),
        None => success(text),
    })
}

async fn install(process: &Process, args: &ToolArgs<'_>, wanted: &[&str]) -> ToolResult {
    let mut changes = Vec::new();
    for word in wanted {
        let change = process.on(|node| resolve(node, args, word));
        changes.push(change.ok_or_else(|| failure(NOT_FOUND, format!("Package '{word}' not found.\n")))?);
    }
    // Without the option, zypper skips an older version, and succeeds.
    changes.retain(|change| change.is_needed() && (!change.is_downgrade() || args.has(&["--oldpackage"])));
    if changes.is_empty() {
        return Ok(success(NOTHING_TO_DO));
    }

    for PackageChange { name, to, .. } in &changes {
        if process.on(|node| node.packages.held.contains(*name)) {
            let solution =
                format!("  remove lock to allow installation of {name}-{}.x86_64[kubernetes]", to.rpm());
            return Err(exit(FAILED, format!("Problem: conflicting requests\n{solution}\n"), ""));
        }
    }
    if let Some(error) = fetch(process, args, &changes).await? {
        return Err(failure(8, error + "Installation has been aborted as directed.\n"));
    }

    installation::install(process, &changes, process.random_time(3000, 6000)).await?;
    let mut text = String::new();
    for PackageChange { name, to, .. } in &changes {
        text += &format!("Installing: {name}-{}.x86_64 [...done]\n", to.rpm());
        // zypper deletes the downloaded package after the installation.
        process.on(|node| node.files.remove(&node.packages.cached(name, *to)));
    }
    Ok(success(text))
}

fn xml(content: &str) -> String {
    format!("<?xml version='1.0'?>\n<stream>\n{content}</stream>\n")
}

pub(super) fn not_root() -> Output {
    failure(5, "Root privileges are required to run this command.\n")
}
