//! The steps that apt and dnf share when they change packages: the lock, the download and the installation.

use std::time::Duration;

use crate::node::process::{Killed, Process};
use crate::node::symptoms::dpkg_lock;
use crate::release::Release;
use crate::world::FaultKind;

/// A change of a Kubernetes package.
pub(super) struct PackageChange {
    pub(super) name: &'static str,
    /// The installed version.
    pub(super) from: Option<Release>,
    pub(super) to: Release,
}

impl PackageChange {
    pub(super) fn is_needed(&self) -> bool {
        self.from != Some(self.to)
    }

    pub(super) fn is_downgrade(&self) -> bool {
        self.from > Some(self.to)
    }
}

/// The process that holds the lock of the package manager, and how long it will still hold it.
pub(super) struct PackageLock {
    pub(super) pid: u32,
    pub(super) name: &'static str,
    pub(super) left: Duration,
}

/// Returns the processes that hold the lock now.
pub(super) fn locks(process: &Process) -> impl Iterator<Item = PackageLock> + use<> {
    let now = process.now();
    let upgrade = process.on(|node| dpkg_lock::time_left(node, now));
    let own = process.on(|node| node.packages.locked_until.saturating_sub(now));
    let upgrade = PackageLock { pid: dpkg_lock::PID, name: "unattended-upgr", left: upgrade };
    [upgrade, PackageLock { pid: 5151, name: "apt-get", left: own }]
        .into_iter()
        .filter(|lock| !lock.left.is_zero())
}

/// Waits, and holds the lock meanwhile.
pub(super) async fn hold_lock(process: &Process, time: Duration) -> Result<(), Killed> {
    let until = process.now() + time;
    process.on(|node| node.packages.locked_until = until);
    process.sleep(time).await
}

/// Downloads packages into the cache, except for those that it already has.
pub(super) async fn download(process: &Process, changes: &[PackageChange]) -> Result<(), Killed> {
    let paths = changes.iter().map(|change| process.on(|n| n.packages.cached(change.name, change.to)));
    let paths: Vec<String> = paths.filter(|path| process.on(|n| !n.files.exists(path))).collect();
    if paths.is_empty() {
        return Ok(());
    }
    let is_slow = process.fault_occurs(FaultKind::SlowMirror);
    hold_lock(process, if is_slow { Duration::from_hours(6) } else { process.random_time(1000, 2000) })
        .await?;
    process.on(|node| paths.iter().for_each(|path| node.files.write(path, "", 0o644)));
    Ok(())
}

/// Installs packages. With fault F25, a new kubelet removes the network plugin.
pub(super) async fn install(
    process: &Process,
    changes: &[PackageChange],
    time: Duration,
) -> Result<(), Killed> {
    hold_lock(process, time).await?;
    process.on(|node| node.packages.installed.extend(changes.iter().map(|c| (c.name.to_string(), c.to))));
    let now = process.now();
    process.on(|node| node.packages_since.extend(changes.iter().map(|c| (c.name.to_string(), now))));
    if changes.iter().any(|change| change.name == "kubelet") {
        process.on(|node| node.fault_begins(FaultKind::LostPlugin, now));
    }
    Ok(())
}
