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


LIMITS = "/etc/systemd/system/containerd.service.d/limits.conf"
KUBELET = "/var/lib/kubelet/config.yaml"

FAULTS = {
    # The kubelet still reaches the pods of its node, so they are Ready.
    "firewall": Planted(
        plant="nft add table inet site; nft add chain inet site forward '{ type filter hook forward priority -10; policy drop; }'",
        cure="nft delete table inet site 2> /dev/null || true",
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
        plant="nft add table inet site; nft add chain inet site forward '{ type filter hook forward priority -10; }';"
        " nft add rule inet site forward meta length gt 1300 drop",
        cure="nft delete table inet site 2> /dev/null || true",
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
