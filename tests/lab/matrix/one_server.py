"""The failures of kubeadm on the only control plane node. All parts interrupt the same upgrade, one after the other."""

import json
import subprocess
import threading
import time
from collections.abc import Callable
from typing import TYPE_CHECKING

from cluster import Cluster
from control_plane import KILLED, PAUSED
from way_out import get, kubelet_of, node_object

if TYPE_CHECKING:
    from rows import Trial

PATCHES = "/etc/kubernetes/patches"
BAD_FLAG = "--no-such-flag"
HAS_RULE = "(nft list chain ip filter KUP-CLOSED-PORT; nft list chain ip6 filter KUP-CLOSED-PORT) 2> /dev/null | grep -i reject"
# iptables cannot parse this native rule, so it deletes nothing below it.
INSERT_RULE = "nft insert rule ip filter OUTPUT udp dport '{ 10, 11 }' meta mark set 1 comment other-program"
DELETE_RULE = "nft delete rule ip filter OUTPUT handle $(nft -a list chain ip filter OUTPUT | awk '/other-program/ { print $NF }')"


def on_server(cluster: Cluster, line: str) -> str:
    return cluster.on(cluster.planes[0], line, check=False)


def seconds_until(holds: Callable[[], object], limit: int, problem: str) -> int:
    start = time.monotonic()
    while not holds():
        assert time.monotonic() < start + limit, f"{problem} after {limit} s"
        time.sleep(0.5)
    return round(time.monotonic() - start)


class KillAtClosedPort:
    """Kills kup as soon as the firewall rule exists, and inserts another rule above it."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.thread: threading.Thread | None = None

    def see(self, event: dict, kup: subprocess.Popen, /) -> None:
        if not self.thread and event.get("step", "").endswith("kubeadm-upgrade-apply"):
            self.thread = threading.Thread(target=self.kill, args=[kup], daemon=True)
            self.thread.start()

    def kill(self, kup: subprocess.Popen) -> None:
        while kup.poll() is None and not on_server(self.cluster, HAS_RULE):
            time.sleep(0.5)
        on_server(self.cluster, INSERT_RULE)
        kup.kill()


def break_new(cluster: Cluster, component: str) -> None:
    patch = json.dumps([{"op": "add", "path": "/spec/containers/0/command/-", "value": BAD_FLAG}])
    cluster.on(cluster.planes[0], f"cat > {PATCHES}/{component}+json.json", text=patch)


def proceed(trial: "Trial") -> int:
    if trial.pauses:
        return trial.kup("resume", "--yes")
    return trial.start("std/kubeadm-minor", patches=PATCHES, **trial.upgrade_parameters())


def leave_kubeadm_alone(trial: "Trial", part: str, longest_closed: int) -> str:
    """Kills kup while the port is closed. Returns kubeadm's output, once it has exited and the API is back."""
    cluster = trial.cluster
    trial.watcher = KillAtClosedPort(cluster)
    assert proceed(trial) == KILLED, "kup did not close the port"
    trial.watcher = None
    trial.pauses.append("kup was killed")

    closed = seconds_until(lambda: not on_server(cluster, HAS_RULE), longest_closed, "the rule still exists")
    cluster.on(cluster.planes[0], DELETE_RULE)
    trial.figures[part] = {"port_closed_seconds": closed}
    seconds_until(lambda: not on_server(cluster, "pgrep -x kubeadm"), 900, "kubeadm still runs")
    seconds_until(lambda: get(cluster, "/api/v1/namespaces/default"), 360, "the API is still down")
    assert not on_server(cluster, HAS_RULE), "the rule is back"
    return on_server(cluster, "cat /run/kup/*.out")


def lost_etcd(trial: "Trial") -> None:
    """The new etcd never starts. The rule expires, and kubeadm restores the old etcd."""
    cluster, read_manifest = trial.cluster, "cat /etc/kubernetes/manifests/etcd.yaml"
    before = on_server(cluster, read_manifest)
    break_new(cluster, "etcd")

    output = leave_kubeadm_alone(trial, "lost-etcd", longest_closed=50)
    assert "Etcd was rolled back and is now available" in output, f"kubeadm did not roll back: {output}"
    assert on_server(cluster, read_manifest) == before, "etcd does not have its old manifest"
    on_server(cluster, f"rm {PATCHES}/etcd*")


def killed(trial: "Trial") -> None:
    """The rule disappears when etcd is back, and kubeadm succeeds."""
    output = leave_kubeadm_alone(trial, "killed", longest_closed=35)
    assert "SUCCESS" in output, f"kubeadm failed: {output}"


def scheduler(trial: "Trial") -> None:
    """The new scheduler crash-loops, and the run pauses before the drain."""
    cluster, node = trial.cluster, trial.cluster.planes[0]
    assert proceed(trial) == PAUSED, "the run did not pause"
    trial.pauses.append("the new scheduler crash-loops")
    print(cluster.kup("status", as_text=True).communicate()[0], flush=True)

    causes = json.dumps(trial.status()["causes"])
    assert f"kube-scheduler-{node}" in causes and BAD_FLAG in causes, f"the pause does not name the cause: {causes}"
    assert not node_object(cluster, node)["spec"].get("unschedulable"), f"{node} is cordoned"
    assert kubelet_of(cluster, node) == trial.old, f"{node} does not run its old kubelet"
    on_server(cluster, f"rm {PATCHES}/kube-scheduler*; sed -i /{BAD_FLAG}/d /etc/kubernetes/manifests/kube-scheduler.yaml")
    get_pod = ["get", "pod", "-n", "kube-system", f"kube-scheduler-{node}", "--ignore-not-found"]
    seconds_until(lambda: "1/1" in cluster.kubectl(*get_pod), 120, "the repaired scheduler is not Ready")


PARTS = {"lost-etcd": lost_etcd, "killed": killed, "scheduler": scheduler}


def one_server(trial: "Trial") -> None:
    """on the only control plane node, kubeadm rolls back a broken etcd, kup is killed, and the new scheduler crashes"""
    parts = trial.selected(PARTS)
    on_server(trial.cluster, f"mkdir -p {PATCHES}")
    # The kubeadm of an earlier part may already reach the scheduler.
    if "scheduler" in parts:
        break_new(trial.cluster, "kube-scheduler")
    for part in parts:
        PARTS[part](trial)

    assert proceed(trial) == 0, "the run did not finish after the repair"
    trial.passed.append("std/kubeadm-minor")
    trial.expect(trial.new)
