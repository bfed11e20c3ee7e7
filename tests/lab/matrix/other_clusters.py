"""The rows of the matrix whose clusters differ from that of the lab. kup has its default settings in all of them."""

import json
import secrets
import time

from cluster import HERE
from control_plane import PAUSED, expect_in_service
from way_out import (
    Sampler,
    expect_pause_at,
    get,
    healthy_members,
    longest_gap,
    refuse_new_kubelet,
    repair_and_resume,
    start_upgrade,
)

# The settings of env.sh for each row. The environment can set other values.
CLUSTERS = {
    "single-node": {"CPS": "cp1", "WORKERS": ""},
    "one-server": {"CPS": "cp1", "WORKERS": ""},
    "two-servers": {"CPS": "cp1 cp2", "WORKERS": ""},
    "ipv6": {"LAYOUT": "ipv6", "WORKERS": ""},
    "broken-failover": {"LAYOUT": "keepalived", "WORKERS": ""},
    "tutorial": {"LAYOUT": "tutorial", "WORKERS": "w1"},
    "hardened": {"LAYOUT": "hardened", "DEBIAN": "13"},
    "first-try": {"LAYOUT": "tutorial", "CPS": "cp1", "WORKERS": "w1 w2"},
    "downgraded-by-hand": {"CPS": "cp1", "WORKERS": "w1 w2"},
    "neglected": {"CPS": "cp1", "WORKERS": "w1 w2"},
    "expired-quorum": {"WORKERS": "w1"},
    "lost-server": {"WORKERS": ""},
    "servers-first": {"WORKERS": ""},
    "in-place": {"CPS": "cp1", "WORKERS": "w1"},
    "own-steps": {"LAYOUT": "keepalived", "WORKERS": ""},
    "audit-policy": {"WORKERS": ""},
    **{row: {"LAYOUT": "calico", "CPS": "cp1"} for row in ["calico-upgrade", "calico-reboot", "blocked-vxlan", "bad-calico"]},
    **{row: {"CPS": "cp1", "WORKERS": "w1"} for row in ["ubuntu-runtime", "own-repository", "logs"]},
    **{row: {"CPS": "cp1", "WORKERS": ""} for row in ["private-registry", "single-node-runtime", "bad-single-node", "old-proxy"]},
    **{row: {"CPS": "cp1", "WORKERS": "w1 w2"} for row in ["node-test", "node-faults", "upgrade-faults", "gpu", "runbook", "hidden-faults", "pull-ahead"]},
}
KEEPALIVED = "/etc/keepalived/keepalived.conf"


def single_node(trial) -> None:
    """one node, whose application has its data on a local volume"""
    cluster, node, note = trial.cluster, trial.cluster.planes[0], secrets.token_hex(8)
    cluster.kubectl("taint", "node", node, "node-role.kubernetes.io/control-plane-")
    cluster.on(node, "mkdir /mnt/notes")
    cluster.kubectl("apply", "-f", "-", text=(HERE / "matrix/local-volume.yaml").read_text().replace("NODE", node))
    cluster.kubectl("rollout", "status", "statefulset/notes", "--timeout=3m")
    cluster.kubectl("exec", "notes-0", "--", "sh", "-c", f"echo {note} > /data/note")

    trial.upgrade("std/kubeadm-minor")
    assert cluster.kubectl("exec", "notes-0", "--", "cat", "/data/note").strip() == note, "the data are lost"


def two_servers(trial) -> None:
    """two nodes with etcd; the new kubelet of the second does not start, and the API answers at the pause"""
    cluster, node = trial.cluster, trial.cluster.planes[1]
    refuse_new_kubelet(trial, node)
    expect_pause_at(trial, start_upgrade(trial), node)

    # A write needs both members.
    cluster.kubectl("create", "configmap", "at-the-pause", "--request-timeout=10s")
    trial.figures["pause"] = {"healthy_members": healthy_members(cluster)}
    assert trial.figures["pause"]["healthy_members"] == 2, "a member of etcd is not healthy at the pause"
    repair_and_resume(trial, node)


def ipv6(trial) -> None:
    """a cluster with IPv6 as its first family"""
    for node in trial.cluster.planes:
        addresses = trial.cluster.on(node, "grep -e --listen-client-urls= /etc/kubernetes/manifests/etcd.yaml")
        assert "[::1]" in addresses and "127.0.0.1" not in addresses, f"etcd of {node} has {addresses}"
    trial.upgrade("std/kubeadm-minor")


def break_failover(cluster) -> None:
    """Gives keepalived on all nodes but the first a check that always fails. It then runs, but never takes the address."""
    check = 'vrrp_script broken {\n  script "/bin/false"\n  init_fail\n}\n'
    for node in cluster.planes[1:]:
        tracking = cluster.on(node, f"cat {KEEPALIVED}").replace("  priority", "  track_script {\n    broken\n  }\n  priority")
        cluster.on(node, f"cat > {KEEPALIVED} && systemctl restart keepalived", text=check + tracking)


def broken_failover(trial) -> None:
    """keepalived runs on all nodes, but no other one takes the address; kup gives it back within 15 s, and pauses"""
    cluster, node = trial.cluster, trial.cluster.planes[0]
    break_failover(cluster)
    with Sampler(lambda: get(cluster, "/api/v1/namespaces/default")) as api:
        code = start_upgrade(trial)
        # An outage that begins with the pause counts too.
        time.sleep(15)

    gap = longest_gap(api)
    trial.figures["pause"] = {"longest_api_gap": gap}
    assert code == PAUSED, f"the run ends with {code}, and does not pause"
    causes = json.dumps(trial.status()["causes"])
    assert "did not fail over" in causes, f"the pause does not name the failover: {causes}"
    trial.pauses.append("the failover does not work")
    assert gap < 15, f"the API did not answer for {gap} s"
    assert api.values[-1][1], f"{node} does not have its address again"
    expect_in_service(trial)


def hardened(trial) -> None:
    """Debian 13 with a sudo user, sudo-rs and an active ufw; the upgrade ends without any --accept"""
    cluster = trial.cluster
    trial.upgrade("std/kubeadm-minor")

    for node in cluster.planes + cluster.workers:
        assert cluster.on(node, "apt-get --version").startswith("apt 3."), f"{node} does not have apt 3"
        assert cluster.on(node, "sudo --version 2>&1").startswith("sudo-rs"), f"{node} does not use sudo-rs"
        assert "-P INPUT DROP" in cluster.on(node, "iptables -S INPUT"), f"the firewall on {node} is not active"
        assert cluster.on(node, "apt-mark showhold").split() == ["kubeadm", "kubectl", "kubelet"], f"the holds on {node} changed"


def tutorial(trial) -> None:
    """a cluster as from a tutorial; the upgrade ends without any --accept"""
    cluster = trial.cluster
    nodes = cluster.planes + cluster.workers

    def unattended_runs(node: str) -> int:
        return cluster.on(node, "cat /var/log/unattended-upgrades/unattended-upgrades.log", check=False).count("Starting unattended upgrades")

    before = {node: unattended_runs(node) for node in nodes}
    trial.upgrade("std/kubeadm-minor")

    cluster.kubectl("-n", "kube-flannel", "rollout", "status", "daemonset/kube-flannel-ds", "--timeout=10s")
    for node in nodes:
        assert unattended_runs(node) > before[node], f"unattended-upgrades did not run on {node} during the upgrade"
        assert cluster.vars["CRICTL"] in cluster.on(node, "crictl --version"), f"{node} does not have the real crictl"
        login = cluster.call(HERE / "op", "ssh", "-qF", cluster.vars["SSH_CONFIG"], f"root@{node}", "id", check=False)
        assert not login, f"root can log in on {node}"
