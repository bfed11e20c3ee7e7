use super::Certainty::{No, Unknown, Yes};
use super::HostChange::*;
use super::*;

#[test]
fn a_mention_is_not_an_intention() {
    let disk = Some("/data");
    for (line, change, subject, answer) in [
        ("umount /data", Unmount, disk, Yes),
        ("for d in /old /data/; do sudo umount -l $d; done", Unmount, disk, Yes),
        ("mount -o remount,ro /data", Unmount, disk, Yes),
        (r"sed -i '/\/data/d' /etc/fstab && mount -a", Unmount, disk, Yes),
        (r"sed -i '\|/data|s/^/#/' /etc/fstab", Unmount, disk, Yes),
        ("retire-disk --path=/data", Unmount, disk, Unknown),
        ("df /data; du -s /data | logger; find /data -name core; own-tool", Unmount, disk, No),
        ("echo 'path = /data' > /etc/monitor.conf", Unmount, disk, No),
        ("echo '/dev/sdb /data xfs defaults 0 0' >> /etc/fstab", Unmount, disk, No),
        (r"sed -i 's|/data xfs defaults|/data xfs noatime|' /etc/fstab", Unmount, disk, No),
        ("umount /data && fsck /dev/sdb && mount /data", Unmount, disk, No),
        ("umount /data-old $OTHER", Unmount, disk, No),
        ("rsync -a /data/ /backup/", Unmount, disk, No),
        ("swapoff -a", Swap, None, Yes),
        ("awk 'NR > 1 { print $1 }' /proc/swaps | xargs swapoff", Swap, None, Unknown),
        ("swapon -a; systemctl status zramswap; zramctl; echo swap >> $LOG", Swap, None, No),
        ("sed -i 's/failSwapOn: true/failSwapOn: false/' /var/lib/kubelet/config.yaml", Swap, None, Yes),
        ("disable-swap.sh", Swap, None, Unknown),
        ("cat /etc/fstab; swapon --show; sysctl vm.swappiness=1; own-tool", Swap, None, No),
        ("sed -i '/swap/d' /etc/fstab", Disks, None, Yes),
        ("grep swap /etc/fstab > /tmp/swap", Disks, None, No),
        ("systemctl disable --now iscsid.service", Stop, Some("iscsid"), Yes),
        ("systemctl stop iscsid; sleep 1; systemctl start iscsid", Stop, Some("iscsid"), No),
        ("systemctl restart iscsid; systemctl stop cron", Stop, Some("iscsid"), No),
        ("systemctl enable chrony", Enable, Some("kubelet"), No),
        ("ufw deny 9100/tcp", ClosePort, Some("9100"), Yes),
        ("sed -i s/9100/9101/ /etc/exporter.conf", ClosePort, Some("9100"), Yes),
        ("ufw allow 9100; curl localhost:9100", ClosePort, Some("9100"), No),
        ("ip -6 route del fd00:1::/64", RemoveRoute, Some("fd00:1::/64"), Yes),
        ("ip route add 10.0.0.0/8 via 10.1.0.1", RemoveRoute, Some("10.0.0.0/8"), No),
        ("echo 'mtu: 1400' | tee /etc/netplan/9.yaml", Mtu, Some("1400"), Yes),
        ("cp new/config.yaml /var/lib/kubelet/", Kubelet, None, Yes),
        ("cp /var/lib/kubelet/config.yaml /root/; du /var/lib/kubelet", Kubelet, None, No),
        ("cd /etc/kubernetes/manifests && sed -i s/a/b/ etcd.yaml", StaticPods, None, Yes),
        ("f=$(ls /etc/kubernetes/manifests/*); sed -i s/a/b/ $f", StaticPods, None, Unknown),
        ("kubeadm certs renew all", Certificates, None, Yes),
        ("echo kubeadm certs renew all", Certificates, None, No),
    ] {
        assert_eq!(HostEffects::of_line(line).does_to(change, subject), answer, "{line}");
    }
}

#[test]
fn any_unknown_binary_may_make_a_change() {
    for (line, change, answer) in [
        ("echo do not restart or stop > /etc/motd", Interrupt, No),
        ("systemctl daemon-reload && systemctl enable --now app", Interrupt, No),
        ("sudo sh -c 'systemctl try-restart app'", Interrupt, Yes),
        ("own-tool; service app restart;", Interrupt, Yes),
        ("own-tool", Interrupt, Unknown),
        ("fuser -km /data", Interrupt, Yes),
        ("fuser -vm /data; kill -0 $PID", Interrupt, No),
        ("pkill -SIGHUP nginx; kill -s HUP 1", Stop, No),
        ("dnf versionlock add kubelet", Holds, Yes),
        ("dnf versionlock delete kubelet", Holds, No),
        ("shutdown -c", Reboot, No),
        ("echo kubeadm upgrade apply v1.34.2", ControlPlane, No),
        ("apt-get install kubeadm=1.34.2-1.1 && kubeadm upgrade plan v1.34.2", ControlPlane, No),
        ("kubeadm upgrade node phase kubelet-config", ControlPlane, No),
        ("/usr/local/bin/kubeadm --v 5 upgrade apply $VERSION", ControlPlane, Yes),
        ("own-upgrade 1.34.2", ControlPlane, Unknown),
        ("curl -fsSLo /etc/apt/keyrings/a.gpg https://a.example", Repositories, Yes),
        ("cat /etc/apt/sources.list > /tmp/list", Repositories, No),
    ] {
        assert_eq!(HostEffects::of_line(line).does(change), answer, "{line}");
    }
}

#[test]
fn a_command_is_repeated_only_if_each_part_reloads_or_checks() {
    for line in [
        "sysctl --system >/dev/null 2>&1",
        "nginx -t && systemctl reload nginx",
        "update-grub",
        "sudo systemctl stop app; sleep 2; sudo systemctl start app",
        "docker stop app && docker start app",
        "kill -HUP $(cat /run/app.pid)",
        "docker restart $(docker ps -qf name=proxy)",
        "systemctl restart ceph-mon@$(own-name --short | head -1)",
        "ssh lb 'sudo systemctl reload haproxy'",
        "/opt/restart-app.sh > /var/log/restart",
        "restart-my-app.sh",
        "restart-and-wait.sh",
    ] {
        assert!(HostEffects::of_line(line).only_reload(), "{line}");
    }
    for line in [
        "rm -r /data && systemctl restart db",
        "migrate-db && docker restart db",
        "docker restart $(rm -v /run/app)",
        "sysctl -w a=1",
        "nginx -t",
        "docker run --restart=always a",
        "purge-cache-no-restart.sh",
        "wipe-and-restart.sh",
        "systemctl stop old && systemctl start new",
        "sh -c 'echo a >> /etc/a && systemctl restart app'",
        "sed -i s/a/b/ /etc/a && systemctl restart app",
        "migrate # then restart",
    ] {
        assert!(!HostEffects::of_line(line).only_reload(), "{line}");
    }
}

#[test]
fn each_write_to_an_unknown_path_has_a_bounded_number_of_edits() {
    let effects = HostEffects::of_line(&"cat /etc/fstab /etc/apt/sources.list >> \"$LOG\"\n".repeat(1000));
    assert!(effects.commands().iter().all(|command| command.edits.len() == 2));
    assert_eq!(effects.does_to(Repositories, None), Unknown);
}

#[test]
fn endless_nesting_ends() {
    let nested = |levels| format!("{}reboot now{}", "echo $(".repeat(levels), ")".repeat(levels));
    assert_eq!(HostEffects::of_line(&nested(300)).does(Reboot), Yes);
    assert!(!HostEffects::of_line(&nested(300)).is_too_deep());
    assert!(HostEffects::of_line(&nested(1000)).is_too_deep());
    assert!(HostEffects::of_line(r#"A='sh -c "$A"; sh -c "$A"'; sh -c "$A""#).is_too_deep());
}
