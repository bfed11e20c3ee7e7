//! The packages of the operating system: which updates are available, and what an update changes. A new
//! kernel is written to /boot and requires a reboot.

use std::time::Duration;

use super::containerd;
use super::{apt, dnf};
use crate::cli::lines;
use crate::node::power;
use crate::node::process::{Killed, Process};
use crate::world::Node;

/// Half of the time that an upgrade takes.
const HALF_TIME: Duration = Duration::from_secs(20);

/// The versions of each package before and after its update.
const OLD: &str = "1.0-1";
const NEW: &str = "1.0-2";

/// Returns the version of a package before and after its update. The runtime gets the newest one in its repository.
pub(super) fn versions(node: &Node, name: &str) -> (String, String) {
    match (node.packages.other(name), containerd::offered(name, &[]).pop()) {
        (Some((_, installed)), Some(newest)) => (installed.to_string(), newest),
        _ => (OLD.to_string(), NEW.to_string()),
    }
}

/// Returns the output of `apt-get -s upgrade`.
pub(super) fn preview_apt(node: &Node) -> String {
    let (free, held) = node.packages.newer(&node.files);
    let installed = |name: &str| node.packages.version(name).map(|release| release.deb()).unwrap_or_default();
    let system = node.packages.updates.iter().map(|name| {
        let (from, to) = versions(node, name);
        (name.as_str(), from, to)
    });
    let all: Vec<_> =
        system.chain(free.iter().map(|(name, to)| (&**name, installed(name), to.deb()))).collect();
    let mut text =
        "Reading package lists...\nBuilding dependency tree...\nCalculating upgrade...\n".to_string();
    if !held.is_empty() {
        text += &format!("The following packages have been kept back:\n  {}\n", held.join(" "));
    }
    if !all.is_empty() {
        let names: Vec<&str> = all.iter().map(|(name, ..)| *name).collect();
        text += &format!("The following packages will be upgraded:\n  {}\n", names.join(" "));
    }
    text += &apt::messages::summary(all.len(), held.len());
    text.extend(all.iter().map(|(name, from, to)| format!("Inst {name} [{from}] ({to} stable [amd64])\n")));
    text + &lines(all.iter().map(|(name, _, to)| format!("Conf {name} ({to} stable [amd64])")))
}

/// Installs all updates that apt would install, except for some, and returns its output.
pub(super) fn upgrade_apt(node: &mut Node, except: &[&str]) -> String {
    let (free, _) = node.packages.newer(&node.files);
    let mut text = preview_apt(node);
    text.truncate(text.find("Inst ").unwrap_or(text.len()));
    for (name, to) in free {
        text.push_str(&format!("Setting up {name} ({}) ...\n", to.deb()));
        node.packages.installed.insert(name, to);
    }
    text + &lines(install_updates(node, except).iter().map(|name| format!("Setting up {name} ({NEW}) ...")))
}

/// Returns the output of `dnf repoquery --upgrades`. It has no Kubernetes packages, because their repository
/// file excludes them.
pub(super) fn preview_dnf(node: &Node, with_version: bool) -> String {
    let mut text = String::new();
    for name in &node.packages.updates {
        let (_, new) = versions(node, name);
        let release = new.split('-').next().unwrap_or_default();
        text += &if with_version { format!("{name} {release}\n\n") } else { format!("{name}\n\n") };
    }
    text
}

/// Installs all updates that dnf would install, without those that its command line excludes, and returns its output.
pub(super) fn upgrade_dnf(node: &mut Node, except: &[&str]) -> String {
    match lines(install_updates(node, except).iter().map(|name| format!("  {name}-{NEW}.x86_64"))) {
        names if names.is_empty() => dnf::NOTHING_TO_DO.to_string(),
        names => dnf::transaction_report(&format!("Upgraded:\n{names}")),
    }
}

/// Waits as long as an upgrade takes, with the lock held. With fault F41, the node reboots halfway.
pub(super) async fn wait_for_upgrade(process: &Process) -> Result<(), Killed> {
    let now = process.now();
    let half = process.on(|node| {
        let half = if node.packages.updates.is_empty() { Duration::from_millis(500) } else { HALF_TIME };
        node.packages.locked_until = now + half * 2;
        half
    });
    process.sleep(half).await?;
    if half == HALF_TIME {
        power::maybe_reboot(process)?;
    }
    process.sleep(half).await
}

/// Marks the updates as installed, except for some. If one of them is a kernel, writes it to /boot.
pub(super) fn install_updates(node: &mut Node, except: &[&str]) -> Vec<String> {
    let names: Vec<_> =
        node.packages.updates.extract_if(.., |name| !except.contains(&name.as_str())).collect();
    if names.iter().any(|name| name.starts_with("linux-image") || name.starts_with("kernel")) {
        node.install_kernel();
    }

    for name in &names {
        if node.packages.others.contains_key(name) {
            let (_, new) = versions(node, name);
            node.packages.others.insert(name.clone(), new);
        }
    }
    names
}
