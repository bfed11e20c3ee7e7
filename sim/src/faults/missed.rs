//! The faults that have not occurred, and why.

use super::setups;
use crate::world::{Fault, FaultKind, FaultPlace, World};

/// Returns a sentence for each wanted fault that has not occurred. It contains the reason, or describes the fault.
pub(crate) fn missed(world: &World, is_wanted: impl Fn(&Fault) -> bool) -> Vec<String> {
    let mut missed = Vec::new();
    for fault in world.faults.iter().filter(|fault| is_wanted(fault)) {
        let kind = fault.kind;
        let name = &fault.node;
        let Some(node) = world.nodes.get(name) else { continue };
        // A node that was replaced has no faults.
        let Some(active) = node.faults.iter().find(|active| active.kind == kind) else { continue };
        let is_control_plane = node.control_plane || world.etcd.members.contains_key(name);
        let why = if kind.place() == FaultPlace::ControlPlane && !is_control_plane {
            format!(": {name} is not a control plane node")
        } else if active.occurrences > 0 || setups::exists_from_start(kind) {
            continue;
        } else if kind != FaultKind::Crash {
            format!(" ({})", kind.meaning())
        } else if world.crashes_at_first_change {
            format!(": kup ran no command that changes {name}")
        } else {
            format!(
                ": this seed picked none of the changes on {name}; with seed 0, kup crashes at the first one"
            )
        };
        missed.push(format!("fault {fault} did not occur{why}"));
    }
    missed
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use runtime::port::Command;

    use crate::command::tests::{INSTALL, MAKECACHE, UPDATE, on_cluster};
    use crate::shape::PackageManager;
    use crate::world::Repository;

    #[test]
    fn a_fault_is_missed_until_it_occurs() {
        on_cluster(&["F41@w1", "F26@w1", "F12@cp1", "F12@w1"], |s| async move {
            let reboot = "fault F41@w1 did not occur (the node reboots during its kubeadm step or OS \
                          upgrade (once))";
            let never = "fault F12@w1 did not occur: w1 is not a control plane node";
            assert_eq!(s.cluster.missed_faults(), [reboot, never]);
            s.configure();
            s.run("w1", "kubeadm upgrade node").await.unwrap_err();
            assert_eq!(s.cluster.missed_faults(), [never]);
        });
    }

    #[test]
    fn faults_of_locks_mirrors_and_kubelets_occur_when_a_tool_meets_them() {
        on_cluster(&["F02@w1", "F03@d1", "F23@cp1"], |s| async move {
            let missed = || s.cluster.missed_faults().len();
            assert_eq!(missed(), 3);
            s.run("w1", UPDATE).await.unwrap();
            assert_eq!(missed(), 2);
            let (path, text) = Repository::file(PackageManager::Dnf, 34);
            s.on("d1").write(path, text.as_bytes(), 0o644).await.unwrap();
            s.run("d1", MAKECACHE).await.unwrap();
            assert_eq!(missed(), 1);
            s.switch("cp1", 34).await;
            s.succeeds("cp1", &format!("{INSTALL} --allow-change-held-packages kubelet=1.34.4-1.1")).await;
            assert_eq!(missed(), 1);
            s.succeeds("cp1", "systemctl restart kubelet").await;
            tokio::time::sleep(Duration::from_secs(5)).await;
            assert_eq!(missed(), 0);
        });
    }

    #[test]
    fn f42_kup_can_crash_at_the_first_change_of_the_node() {
        on_cluster(&["F42@w1"], |s| async move {
            s.cluster.on_crash(|| {});
            let random = "fault F42@w1 did not occur: this seed picked none of the changes on w1; with seed 0, kup crashes \
                          at the first one";
            assert_eq!(s.cluster.missed_faults(), [random]);
            s.cluster.crash_at_first_change();
            s.succeeds("cp1", "mkdir /srv/a").await;
            let unchanged = "fault F42@w1 did not occur: kup ran no command that changes w1";
            assert_eq!(s.cluster.missed_faults(), [unchanged]);
            let shell = s.on("w1");
            let command = Command::change(["mkdir", "/srv/a"]);
            // The caller of the command that crashes kup never gets an answer.
            assert!(tokio::time::timeout(Duration::from_secs(60), shell.run(&command)).await.is_err());
            assert!(s.cluster.missed_faults().is_empty());
        });
    }
}
