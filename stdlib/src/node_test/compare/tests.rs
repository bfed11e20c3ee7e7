use serde_json::json;

use super::*;

/// Returns the losses as "NAME: TEXT", and the differences.
fn compared(before: &str, now: &str, intended: &IntendedChanges) -> (Vec<String>, Vec<String>) {
    let observation = NodeObservation {
        facts: facts::read(now),
        folders: vec!["/data/kubelet".to_string()],
        ..NodeObservation::default()
    };
    let result = compare(&facts::read(before), &observation, &HostPaths::default(), intended);
    (
        result
            .regressions
            .iter()
            .map(|regression| format!("{}: {}", regression.name, regression.text))
            .collect(),
        result.differences,
    )
}

#[test]
fn names_each_kind_of_loss() {
    let cases = [
        ("test dns ok", "test dns failed", "dns: DNS lookups from pods fail"),
        ("address IPv4\naddress IPv6", "address IPv4", "ipv6: pods get no IPv6 address"),
        ("confinement seccomp", "confinement", "seccomp: seccomp does not confine pods"),
        (
            "limit open-files 1048576 1048576",
            "limit open-files 1024 524288",
            "open-files: the open-files limit in pods changed from 1048576 to 1024 (hard: 524288)",
        ),
        (
            "limit locked-memory unlimited unlimited",
            "limit locked-memory 65536 65536",
            "locked-memory: the locked-memory limit in pods changed from unlimited to 65536",
        ),
        ("mtu eth0 9000", "mtu eth0 1500", "mtu: the MTU of eth0 changed from 9000 to 1500"),
        (
            "resource memory 16Gi",
            "resource memory 8Gi",
            "memory: allocatable memory changed from 16.0Gi to 8.0Gi",
        ),
        (
            "resource a.com/gpu 64",
            "resource a.com/gpu 63",
            "a.com/gpu: allocatable a.com/gpu changed from 64 to 63",
        ),
        ("device gpu.a.com 2", "device", "gpu.a.com: the device count of gpu.a.com changed from 2 to 0"),
        ("handler kata", "handler", "kata: runtime handler kata is missing"),
        ("csi disk.a.com", "csi", "disk.a.com: the CSI driver disk.a.com is not registered"),
        ("mount /data xfs", "mount", "/data: /data is not mounted"),
        ("mount /data xfs", "mount /data xfs, read-only", "/data: /data is read-only"),
        ("port 2381 etcd", "port", "port-2381: etcd no longer listens on port 2381 externally"),
        (
            "port 10250 kubelet\nreached-port 10250 ok",
            "port 10250 kubelet\nreached-port 10250 failed",
            "port-10250: other nodes cannot reach kubelet on port 10250",
        ),
        ("service iscsid running", "service iscsid failed", "iscsid.service: service iscsid has failed"),
        ("service vpn running", "service vpn starting", "vpn.service: service vpn is still starting"),
        ("service docker active", "service docker failed", "docker.service: service docker has failed"),
        (
            "service iscsid active",
            "service",
            "iscsid.service: service iscsid is not running, but volumes depend on it",
        ),
        (
            "csi a.com\ncsi-socket a.com",
            "csi a.com\ncsi-socket",
            "a.com: the CSI driver a.com is not running",
        ),
        ("test dns flaky", "test dns failed", "dns: DNS lookups from pods fail"),
        (
            "registry a.io/b ok",
            "registry a.io/b login",
            "a.io: registry a.io denies access to the container runtime",
        ),
        (
            "runtime config_path own",
            "runtime",
            "config_path: containerd no longer applies your setting config_path",
        ),
        (
            "kubelet --node-ip 10.0.0.1\nown-kubelet --node-ip /etc/default/kubelet",
            "kubelet\nown-kubelet",
            "node-ip: the kubelet lost a setting from /etc/default/kubelet: --node-ip was removed",
        ),
        ("kubelet --max-pods 77", "kubelet", "max-pods: the kubelet lost a setting: --max-pods was removed"),
        (
            "kubelet failSwapOn false",
            "kubelet",
            "failSwapOn: the kubelet lost a setting: failSwapOn was removed",
        ),
    ];
    for (before, now, regression) in cases {
        assert_eq!(
            compared(before, now, &IntendedChanges::default()),
            (vec![regression.to_string()], Vec::new())
        );
    }
}

#[test]
fn is_silent_about_what_changes_by_itself_or_is_unknown() {
    let cases = [
        ("test dns failed", "test dns failed"),
        ("test dns ok", "test pod ok"),
        ("csi disk.a.com", ""),
        ("resource memory 16303432Ki", "resource memory 16303120Ki"),
        ("limit processes 63412 63412", "limit processes 63398 63398"),
        ("limit open-files 1073741816 1073741816", "limit open-files 1048576 1048576"),
        ("system fs.inotify.max_user_watches 122425", "system fs.inotify.max_user_watches 122401"),
        ("service apt-daily active", "service apt-daily starting"),
        ("registry a.io/b login", "registry a.io/b login"),
        ("reached-port 2379 failed", "reached-port 2379 ok"),
        ("runtime snapshotter", "runtime"),
        ("service iscsid active", "service iscsid idle"),
        ("service polkit active", "service"),
        ("route default static", "route default dynamic"),
    ];
    for (before, now) in cases {
        assert_eq!(compared(before, now, &IntendedChanges::default()), (Vec::new(), Vec::new()), "{before}");
    }
}

#[test]
fn only_shows_a_harmless_change() {
    let cases = [
        ("system swap off", "system swap on", "swap changed from off to on"),
        ("mount /media/iso iso9660", "mount", "/media/iso is not mounted"),
        ("service cron running", "service", "service cron is no longer running"),
        ("resource pods 110", "resource pods 105", "allocatable pods changed from 110 to 105"),
        ("test dns failed", "test dns ok", "fixed: DNS lookups from pods fail"),
        (
            "kubelet --container-runtime-endpoint a\nkubelet --pod-infra-container-image b\nkubelet maxPods 110\n\
             kubelet serverTLSBootstrap false",
            "kubelet maxPods 150",
            "kubelet settings: --container-runtime-endpoint was removed, --pod-infra-container-image was removed, maxPods \
             changed from 110 to 150, serverTLSBootstrap was removed",
        ),
    ];
    for (before, now, difference) in cases {
        assert_eq!(
            compared(before, now, &IntendedChanges::default()),
            (Vec::new(), vec![difference.to_string()])
        );
    }
}

#[test]
fn overwriting_edits_excuses_only_what_an_upgrade_replaces() {
    let intended = IntendedChanges { overwrites_edits: true, ..IntendedChanges::default() };
    let before = "kubelet --v 2\nkubelet --node-ip 10.0.0.1\nown-kubelet --node-ip /etc/default/kubelet";
    let (regressions, differences) = compared(before, "kubelet\nown-kubelet", &intended);
    assert_eq!(
        regressions,
        ["node-ip: the kubelet lost a setting from /etc/default/kubelet: --node-ip was removed"]
    );
    assert_eq!(differences, ["kubelet settings: --v was removed"]);
}

#[test]
fn a_change_that_the_playbook_asks_for_is_no_loss() {
    let effects = engine::plan::effects::HostEffects::of_line("umount /data");
    let intended = IntendedChanges {
        kubelet: true,
        runtime: true,
        static_pods: true,
        effects,
        ..IntendedChanges::default()
    };
    let before = "resource pods 110\nport 2381 etcd\nmount /data xfs\nruntime config_path own";
    let (regressions, differences) = compared(before, "resource pods 50\nport\nmount\nruntime", &intended);
    assert_eq!((regressions.len(), differences.len()), (0, 4));

    // No playbook asks for a broken network, or for fewer GPUs.
    let (regressions, _) =
        compared("test dns ok\nresource a.com/gpu 1", "test dns failed\nresource", &intended);
    assert_eq!(regressions.len(), 2);
}

#[test]
fn a_disk_must_return_if_it_was_mounted_at_the_reboot_or_is_still_in_fstab() {
    let (listed, mounted, unmounted) = ("at-boot /data enabled", "at-reboot /data xfs", "at-reboot / ext4");
    let leaves_fstab = r"sed -i '\|/data|d' /etc/fstab";
    for (line, before, at_reboot, now, is_lost) in [
        ("umount /data", listed, unmounted, listed, true),
        ("umount /data", listed, "", listed, true),
        ("umount /data && mount LABEL=data", "", mounted, "", true),
        ("own-check /data", "", mounted, "", true),
        ("cp /root/fstab /etc/fstab", listed, mounted, "", true),
        ("own-tool", "", "", "", true),
        ("own-tool", listed, unmounted, "", false),
        ("umount /dev/sdb1", "", unmounted, "", false),
        (leaves_fstab, listed, mounted, "", false),
        // The file of a disabled mount unit remains.
        ("umount /data", listed, "", "at-boot /data", false),
        ("mount -o remount,ro /data", listed, "", "mount /data xfs, read-only\nat-boot /data enabled", false),
    ] {
        let intended = IntendedChanges {
            effects: engine::plan::effects::HostEffects::of_line(line),
            ..IntendedChanges::default()
        };
        let baseline = format!("mount /data xfs\n{before}\n{at_reboot}");
        let (regressions, _) = compared(&baseline, &format!("mount\n{now}"), &intended);
        assert_eq!(!regressions.is_empty(), is_lost, "{line}: {baseline}");
    }
}

#[test]
fn an_unused_mount_must_return_only_if_it_is_a_local_disk_in_fstab() {
    for (before, now, is_lost) in [
        ("mount /srv xfs", "at-boot /srv disk", true),
        ("mount /srv nfs4", "at-boot /srv enabled", false),
        ("mount /srv xfs", "", false),
        ("mount\nat-boot /srv disk", "at-boot /srv disk", false),
    ] {
        let (regressions, _) = compared(before, &format!("mount\n{now}"), &IntendedChanges::default());
        assert_eq!(!regressions.is_empty(), is_lost, "{before}: {now}");
    }
}

#[test]
fn a_disk_that_a_step_adds_to_fstab_must_be_there_after_the_reboot() {
    let (listed, both) = ("at-boot /data disk", "at-boot /data disk\nmount /data xfs");
    for (before, at_reboot, now, is_lost) in [
        ("", both, listed, true),
        ("", listed, listed, true),
        (listed, both, listed, true),
        ("", "mount /data nfs4\nat-boot /data enabled", "at-boot /data enabled", true),
        ("", both, both, false),
        ("", listed, "at-boot /data disk\nmount /data xfs, read-only", false),
        // It was missing before the run.
        (listed, listed, listed, false),
        // A temporary mount, and a rollback.
        ("", "mount /data iso9660", "", false),
        ("", both, "", false),
    ] {
        let read = |text: &str| facts::read(&format!("mount / ext4\n{text}"));
        let mut baseline = read(before);
        note_reboot(&mut baseline, &read(at_reboot));
        let observation = NodeObservation {
            facts: read(now),
            folders: vec!["/data/kubelet".to_string()],
            ..NodeObservation::default()
        };
        let result = compare(&baseline, &observation, &HostPaths::default(), &IntendedChanges::default());
        assert_eq!(!result.regressions.is_empty(), is_lost, "{before}; {at_reboot}; {now}");
    }
}

#[test]
fn the_mounts_of_containers_never_count_but_the_disks_around_them_do() {
    let agent = json!({"volumes": [{"hostPath": {"path": "/"}}, {"hostPath": {"path": "/var/lib/docker/containers"}}]});
    let mut paths = HostPaths::default();
    paths.add("DaemonSet", &json!({}), &agent);
    let folders = vec!["/var/lib/docker".to_string()];
    let observation = NodeObservation {
        facts: facts::read("mount"),
        container_folders: folders.clone(),
        folders,
        ..NodeObservation::default()
    };

    let before = "mount /var/lib/docker/containers/1/mounts/shm tmpfs\nmount /var/lib/docker/zfs zfs\nmount /iso iso9660\n\
                  mount /var/lib/docker/volumes/a xfs\nat-boot /var/lib/docker/volumes/a";
    let result = compare(&facts::read(before), &observation, &paths, &IntendedChanges::default());
    let lost = Vec::from_iter(result.regressions.iter().map(|regression| regression.name.as_str()));
    assert_eq!(lost, ["/var/lib/docker/volumes/a", "/var/lib/docker/zfs"]);
    assert_eq!(result.differences, ["/iso is not mounted"]);
}
