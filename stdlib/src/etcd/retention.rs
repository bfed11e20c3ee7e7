//! Deletes a cluster's oldest backups. It only touches files whose origin proves that `etcd backup` saved them for this cluster.

use std::path::Path;

use runtime::action::Context;
use runtime::failed_read::OrLog;
use runtime::port::Command;

use crate::etcd::origin::{self, SnapshotOrigin, SnapshotOwnership};
use crate::host::Host;
use crate::verb::Result;

/// Keeps the new backup, and the newest others in its directory, up to `keep` in total.
pub(super) async fn prune(cx: &Context, new: &Path, cluster: &SnapshotOrigin, keep: usize) -> Result<()> {
    let here = Host::here(cx);
    let directory = new.parent().unwrap_or(new);
    let names = here.ask(Command::read(["ls", "-A", &directory.display().to_string()])).await?;

    // Plain etcd hosts have neither a UID nor a CA.
    let is_own = |origin: &SnapshotOrigin| match origin.ownership(cluster) {
        SnapshotOwnership::Own => true,
        SnapshotOwnership::Foreign => false,
        SnapshotOwnership::Unknown => !origin.members.is_empty() && origin.members == cluster.members,
    };
    let mut others = Vec::new();
    for name in names.lines().filter_map(|name| name.strip_suffix(".sha256")) {
        let path = directory.join(name).display().to_string();
        if Path::new(&path) != new
            && names.lines().any(|listed| listed == name)
            && let Some(Some(origin)) = SnapshotOrigin::beside(&here, &path).await.or_log()
            && origin.is_backup
            && is_own(&origin)
            // A file that a person has renamed is one to keep.
            && here.read(&format!("{path}.sha256")).await?.is_some_and(|line| line.trim_end().ends_with(&format!("  {name}")))
        {
            others.push((origin.taken, path));
        }
    }

    others.sort();
    for (_, path) in others.iter().rev().skip(keep.saturating_sub(1)) {
        let files = [path.clone(), format!("{path}.sha256"), format!("{path}{}", origin::SUFFIX)];
        let remove = Command::change(["rm", "-f"].map(String::from).into_iter().chain(files));
        here.ask(Command { root: false, ..remove }).await?;
    }
    Ok(())
}
