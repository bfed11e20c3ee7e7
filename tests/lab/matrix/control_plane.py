"""The rows of the matrix that are about the control plane."""

import collections
import contextlib
import random
import re
import subprocess
import threading
import time

from cluster import HERE

PAUSED, KILLED = 3, -9
KILLS = 10
LEFTOVERS = "/var/lib/kup/{out-of-service,etcd-is-last} /etc/kubernetes/{kup-stopped/*,kup-manifest.yaml} /run/kup/patches"
# The steps that take a node out of service or bring it back, with the most seconds until the kill.
STEPS = {"leave-service": 1, "kubeadm-upgrade-apply": 60, "kubeadm-upgrade-node": 60, "restart-kubelet": 10, "return-to-service": 0.3}


def verb_of(step: str) -> str:
    return step.split("/")[-1].split("#")[0]


class Stopwatch:
    """Measures the stage `control_plane`. Its steps run one at a time, so each one gets the time since the end of the last."""

    def __init__(self) -> None:
        self.began = self.last = 0.0
        self.total: int | None = None
        self.seconds: dict[str, float] = collections.defaultdict(float)

    def see(self, event: dict) -> None:
        now = time.monotonic()
        if event.get("scope") == "control_plane" and event["type"] == "scope_opened":
            self.began = self.last = now
        elif event.get("scope") == "control_plane" and event["type"] == "scope_closed":
            self.total = round(now - self.began)
        elif event.get("type") == "step_done" and event["step"].startswith("control_plane/"):
            self.seconds[verb_of(event["step"])] += now - self.last
            self.last = now

    def verbs(self) -> dict[str, int]:
        return {verb: round(seconds) for verb, seconds in self.seconds.items()}


@contextlib.contextmanager
def renewing_certificates(cluster):
    """Checks that an upgrade renews each certificate of the control plane, except for the authorities. The row `by-hand` shows
    that kubeadm does this."""

    def checksums() -> set[str]:
        files = "$(find pki/ -name '*.crt' ! -name '*ca.crt') admin.conf controller-manager.conf scheduler.conf"
        return {f"{node} {line}" for node in cluster.planes for line in cluster.on(node, f"cd /etc/kubernetes && cksum {files}").splitlines()}

    before = checksums()
    yield
    kept = before & checksums()
    assert not kept, f"these certificates were not renewed: {sorted(kept)}"


def expect_in_service(trial) -> None:
    """Checks that nothing is left of the way out of service."""
    cluster = trial.cluster
    assert not cluster.call(HERE / "balancer.sh", "out").strip(), "an API server is out of the load balancer"
    for node in cluster.planes:
        left = cluster.on(node, f"ls -d {LEFTOVERS} 2> /dev/null", check=False)
        assert not left, f"{node} still has {left}"
        if not cluster.vars["ETCDS"]:
            servers = cluster.on(node, "grep -e --etcd-servers= /etc/kubernetes/manifests/kube-apiserver.yaml")
            assert servers.count("https://") == 1, f"the API server of {node} uses other members of etcd: {servers}"
        units = ["kubelet"] + ["keepalived"] * (cluster.vars["LAYOUT"] == "keepalived")
        assert cluster.on(node, "systemctl is-active " + " ".join(units), check=False).split() == ["active"] * len(units), f"{node}: {units}"


def by_hand(trial) -> None:
    """the commands of the Kubernetes documentation, without kup"""
    with renewing_certificates(trial.cluster):
        output = trial.cluster.call("env", "PROBES=", HERE / "upgrade-by-hand.sh")
    trial.stopwatch.total = int(re.search(r"the control plane took (\d+) s", output)[1])
    trial.expect(trial.new)


def then_by_hand(trial) -> None:
    """kup adds the flags of `graceful_shutdown` at the old version, and plain kubeadm then upgrades the cluster"""
    trial.run("std/kubeadm-minor", **trial.upgrade_parameters() | {"target": trial.old, "graceful_shutdown": "true"})
    by_hand(trial)
    for node in trial.cluster.planes:
        manifest = trial.cluster.on(node, "cat /etc/kubernetes/manifests/kube-apiserver.yaml")
        assert "--shutdown-delay-duration=" in manifest, f"{node} has lost the flags"


class Killer:
    """Kills kup shortly after each of some events."""

    def __init__(self, event_types: list[str], most: int) -> None:
        self.event_types, self.most, self.dice = event_types, most, random.Random(1)
        self.steps: list[str] = []
        self.aimed_at: subprocess.Popen | None = None

    def see(self, event: dict, kup: subprocess.Popen) -> None:
        step = event.get("step", "")
        delay = STEPS.get(verb_of(step))
        is_due = event.get("type") in self.event_types and step.startswith("control_plane/") and step not in self.steps
        if is_due and delay and len(self.steps) < self.most and self.aimed_at is not kup:
            self.steps.append(step)
            self.aimed_at = kup
            threading.Timer(self.dice.uniform(0, delay), kup.kill).start()


def until_not_killed(trial, code: int, command: str) -> int:
    while code == KILLED:
        trial.pauses.append("kup was killed")
        code = trial.kup(command, trial.status()["run"], "--yes")
    return code


def kills(trial) -> None:
    """std/kubeadm-minor, with up to ten kills of kup while control plane nodes leave service, restart and return"""
    # Without HA, only kubeadm and the kubelet restart are sure to have work on each node.
    planes = len(trial.cluster.planes)
    count = KILLS if planes >= 3 else 2 * planes
    trial.watcher = Killer(["work_found", "step_waiting"], count)
    with renewing_certificates(trial.cluster):
        code = trial.start("std/kubeadm-minor", **trial.upgrade_parameters())
        code = until_not_killed(trial, code, "resume")
        assert (code, len(trial.pauses)) == (0, count), f"the run ends with {code} after {len(trial.pauses)} kills"
    trial.passed.append("std/kubeadm-minor")
    trial.expect(trial.new)


def way_back(trial) -> None:
    """a new control plane that behaves like the old version, and its rollback, in which kup is killed twice"""
    cluster = trial.cluster

    def state() -> list[str]:
        manifests = [cluster.on(node, "cat /etc/kubernetes/manifests/*") for node in cluster.planes]
        return [*manifests, cluster.kubectl("-n", "kube-system", "get", "configmap", "kubeadm-config", "-o", "jsonpath={.data}")]

    before = state()
    code = trial.start("std/kubeadm-minor", **trial.upgrade_parameters(), rollback_window="7d")
    assert code == PAUSED, f"the run ends with {code}, and does not keep the way back open"
    assert state() != before, "the run has changed nothing"
    expect_in_service(trial)
    trial.watcher = Killer(["undo_started"], 2)
    code = until_not_killed(trial, trial.kup("rollback", "--yes"), "rollback")
    assert code == 0, f"the rollback ends with {code}"
    assert state() == before, "the manifests or the ClusterConfiguration differ from those before the run"
    trial.expect(trial.old)
