"""The faults of the rows `node-faults` and `upgrade-faults`. A node with such a fault is still Ready."""

from dataclasses import dataclass

REBOOT, UPGRADE = "reboot", "upgrade"


@dataclass(frozen=True)
class Planted:
    # Breaks a node, with `bash -e`. In a reboot it runs before containerd starts, and in an upgrade before the new kubelet.
    plant: str
    # Repairs a node. It also runs on the nodes where the fault has not begun.
    cure: str
    # kup must stop at the first of these nodes.
    nodes: tuple[str, ...] = ("w1", "w2")
    playbooks: tuple[str, ...] = (REBOOT,)
    # Runs `plant` at once, for a change that takes effect only at the next start of a program.
    at_once: bool = False
    # In a reboot, one `--accept` must then let all nodes pass.
    accept: bool = False
    # A workload that exists during the fault.
    manifest: str = ""


LIMITS = "/etc/systemd/system/containerd.service.d/limits.conf"
KUBELET = "/var/lib/kubelet/config.yaml"
ISCSID = "/etc/systemd/system/iscsid.service"
FORWARD = "nft add table inet site; nft add chain inet site forward '{ type filter hook forward priority -10; }'"
NO_FIREWALL = "nft delete table inet site 2> /dev/null || true"
MEDIA = """
apiVersion: batch/v1
kind: CronJob
metadata: {name: media}
spec:
  schedule: "@yearly"
  suspend: true
  jobTemplate:
    spec:
      template:
        spec:
          restartPolicy: Never
          containers: [{name: media, image: "localhost/web:1"}]
          volumes: [{name: media, hostPath: {path: /mnt/media}}]
"""

FAULTS = {
    # The kubelet still reaches the pods of its node, so they are Ready.
    "firewall": Planted(
        plant="nft add table inet site; nft add chain inet site forward '{ type filter hook forward priority -10; policy drop; }'",
        cure=NO_FIREWALL,
        playbooks=(REBOOT, UPGRADE),
    ),
    # The runtime only checks the configuration of the plugin, and not its program.
    "network-plugin": Planted(
        plant="mv /opt/cni/bin/ptp /opt/cni/ptp",
        cure="[ ! -e /opt/cni/ptp ] || mv /opt/cni/ptp /opt/cni/bin/ptp",
        playbooks=(REBOOT, UPGRADE),
    ),
    # The unit of containerd 2 sets no limit, so its pods get the low default of systemd.
    "open-files": Planted(
        plant=rf"mkdir -p $(dirname {LIMITS}); printf '[Service]\nLimitNOFILE=1024:4096\n' > {LIMITS}",
        cure=f"rm -f {LIMITS}; systemctl daemon-reload; systemctl restart containerd",
        at_once=True,
        accept=True,
    ),
    # An old script sets the routes to the pods of other nodes, with a router that is gone.
    "stale-routes": Planted(
        plant="ip route | grep '^10.244.* via ' > /root/routes;"
        " while read -r net _; do ip route replace $net via 10.77.0.99; done < /root/routes",
        cure="[ ! -e /root/routes ] || while read -r route; do ip route replace $route; done < /root/routes",
    ),
    # A tunnel with too little room drops large packets. Handshakes and short answers still pass.
    "large-packets": Planted(
        plant=f"{FORWARD}; nft add rule inet site forward meta length gt 1300 drop",
        cure=NO_FIREWALL,
    ),
    # One link of a bond is dead, so half of all new connections fail.
    "lossy-link": Planted(
        plant=f"{FORWARD}; nft add rule inet site forward meta l4proto '{{ tcp, udp }}' ct state new jhash ip saddr . th sport mod 2 == 0 drop",
        cure=NO_FIREWALL,
    ),
    # Pods reach each other, but no load balancer reaches them.
    "node-ports": Planted(
        plant="nft add table inet site; nft add chain inet site early '{ type filter hook prerouting priority -150; }';"
        " nft add rule inet site early iifname eth0 tcp dport 30000-32767 drop",
        cure=NO_FIREWALL,
    ),
    # A share was mounted by hand.
    "host-path-mount": Planted(
        plant="mkdir -p /mnt/media; mount -t tmpfs media /mnt/media",
        cure="mountpoint -q /mnt/media || mount -t tmpfs media /mnt/media",
        at_once=True,
        manifest=MEDIA,
    ),
    # A stand-in for iscsid was started by hand.
    "service-not-enabled": Planted(
        plant=rf"printf '[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n' > {ISCSID};"
        " systemctl daemon-reload; systemctl start iscsid",
        cure="systemctl enable --now iscsid",
        at_once=True,
    ),
    # A service of the node does not understand its settings any more.
    "dead-service": Planted(
        plant="echo EXTRA_OPTS=--removed >> /etc/default/cron",
        cure="sed -i /--removed/d /etc/default/cron; systemctl reset-failed cron; systemctl restart cron",
        at_once=True,
    ),
    # The kubelet trusts another CA, so it refuses the API server.
    "kubelet-ca": Planted(
        plant=f"sed -i 's#pki/ca.crt#pki/front-proxy-ca.crt#' {KUBELET}",
        cure=f"sed -i 's#pki/front-proxy-ca.crt#pki/ca.crt#' {KUBELET}; systemctl restart kubelet",
        nodes=("cp1",),
        playbooks=(UPGRADE,),
    ),
    # The settings of a larger machine leave half of the processors to pods.
    "reserved-cpu": Planted(
        plant=f"echo 'systemReserved: {{cpu: \"1\"}}' >> {KUBELET}",
        cure=f"sed -i /^systemReserved/d {KUBELET}; systemctl restart kubelet",
        playbooks=(UPGRADE,),
    ),
}
