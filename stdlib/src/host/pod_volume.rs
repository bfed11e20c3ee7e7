//! Checks that files on the local machine outlive the pod in which kup runs. The pod can be replaced during a run, for example
//! because kup drains its node.

use std::path::Path;

use engine::problem::Failure;
use runtime::action::Context;
use runtime::pod;

use crate::host::Host;
use crate::verb::Result;

/// The mounted file systems of a process (proc_pid_mountinfo(5)).
const MOUNTS: &str = "/proc/self/mountinfo";

/// Fails if kup runs in a pod, and the folder is deleted together with the pod.
pub(crate) async fn must_outlive_pod(cx: &Context, folder: &Path) -> Result<()> {
    if pod::uid().is_none() {
        return Ok(());
    }
    match Host::here(cx).read(MOUNTS).await? {
        Some(mounts) if is_lost(&mounts, folder) => {
            let text = format!("{} will be lost when kup's pod is deleted", folder.display());
            Err(Failure::last(text)
                .with_hint("use a directory on a persistent volume, not an emptyDir")
                .for_certain())
        }
        Some(_) | None => Ok(()),
    }
}

/// Returns whether a folder is in the file system of the container or in an emptyDir. Each line has this form:
/// `36 35 98:0 /root-in-the-file-system /mount-point rw master:1 - ext4 /dev/sda1 rw`.
fn is_lost(mounts: &str, folder: &Path) -> bool {
    let mount = |line: &str| {
        let (fields, system) = line.split_once(" - ")?;
        let mut fields = fields.split(' ').skip(3);
        let root = fields.next()?;
        let point = fields.next()?.replace("\\040", " ");
        let is_empty_dir = root.contains("/kubernetes.io~empty-dir/") || system.starts_with("tmpfs ");
        folder.starts_with(&point).then(|| (point.len(), is_empty_dir || point == "/"))
    };
    mounts.lines().filter_map(mount).max_by_key(|(length, _)| *length).is_none_or(|(_, is_lost)| is_lost)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_volume_outlives_the_pod() {
        let mounts = "\
1 0 0:50 / / rw,relatime - overlay overlay rw,lowerdir=/a,upperdir=/b
2 1 8:1 /var/lib/kubelet/pods/5f/volumes/kubernetes.io~empty-dir/state /state rw - ext4 /dev/sda1 rw
3 1 0:51 / /memory rw - tmpfs tmpfs rw,size=1g
4 1 8:1 /srv/backup /backup rw,relatime master:1 - ext4 /dev/sda1 rw
5 1 8:1 /srv/more /my\\040backup rw - ext4 /dev/sda1 rw
";
        let lost = |folder: &str| is_lost(mounts, Path::new(folder));
        for folder in ["/snapshots", "/state/snapshots", "/memory", "/backups", "/"] {
            assert!(lost(folder), "{folder}");
        }
        for folder in ["/backup", "/backup/dev-1", "/my backup/a"] {
            assert!(!lost(folder), "{folder}");
        }
    }
}
