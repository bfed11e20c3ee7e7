//! The files of packages that kup keeps for an undo, and their installation. Such a file has the name and the version of its package.

use std::time::Duration;

use super::apt::messages;
use super::installation::{self, PackageChange, hold_lock, locks};
use crate::cli::{ToolResult, failure, lines, success};
use crate::node::container_runtime;
use crate::node::process::Process;
use crate::release::Release;
use crate::shape::PackageManager;
use crate::world::Node;
use crate::world::packages::{CONTAINERD, NAMES};

/// Runs the script `kup-keep`. Only a package of Debian can be packed again.
pub(super) fn keep(node: &mut Node, folder: &str, caches: &str, packages: &[&str]) -> ToolResult {
    let is_deb = node.packages.manager == PackageManager::Apt;
    let mut missing = Vec::new();
    for package in packages.chunks(3) {
        let [name, version, file] = *package else { continue };
        let path = format!("{folder}/{file}");
        let installed =
            node.packages.version(name).map(|release| if is_deb { release.deb() } else { release.rpm() });
        if node.files.exists(&path)
            || installed.as_ref().or(node.packages.others.get(name)).is_none_or(|now| now != version)
        {
            continue;
        }

        let cached = format!("/{name}-{version}.");
        if is_deb || caches.split(' ').any(|cache| node.files.under(cache).any(|file| file.contains(&cached)))
        {
            node.files.write(&path, format!("{name} {version}"), 0o644);
        } else {
            missing.push(name);
        }
    }
    Ok(success(lines(missing)))
}

/// Returns whether a word of a package manager is the file of a package.
pub(super) fn is_file(word: &str) -> bool {
    word.starts_with('/') && (word.ends_with(".deb") || word.ends_with(".rpm"))
}

/// Runs a command of apt, dnf or zypper that installs such files.
pub(super) async fn install(process: &Process, args: &[&str]) -> ToolResult {
    while let Some(lock) = locks(process).next() {
        process.sleep(lock.left).await?;
    }
    if process.on(|node| node.packages.broken) {
        return Err(messages::interrupted());
    }

    let mut changes = Vec::new();
    let mut others = Vec::new();
    for path in args.iter().filter(|word| is_file(word)) {
        let text = process.on(|node| node.files.text(path)).unwrap_or_default();
        let Some((name, version)) = text.split_once(' ') else {
            return Err(failure(100, format!("E: Unsupported file {path} given on commandline\n")));
        };
        if process.on(|node| node.packages.held.contains(name) || node.packages.locked.contains_key(name)) {
            return Err(failure(100, messages::HELD));
        }

        let release =
            version.rsplit_once('-').and_then(|(release, _)| Release::parse(&release.replace('~', "-")));
        match NAMES.into_iter().find(|known| *known == name).zip(release) {
            Some((name, to)) => {
                changes.push(PackageChange { name, from: process.on(|node| node.packages.version(name)), to })
            }
            None => others.push((name.to_string(), version.to_string())),
        }
    }

    hold_lock(process, Duration::from_secs(1)).await?;
    installation::install(process, &changes, process.random_time(1000, 3000)).await?;
    let has_runtime = others.iter().any(|(name, _)| name == CONTAINERD);
    process.on(|node| node.packages.others.extend(others));
    if has_runtime {
        container_runtime::restart(process);
    }
    Ok(success(""))
}
