"""The rows in which a tired person repeats a command, or has begun by hand, and in which a single node fails."""

import time
from typing import Any

from cluster import HERE
from control_plane import PAUSED
from way_out import (
    enter,
    expect_pause_at,
    kubelet_of,
    node_object,
    refuse_new_kubelet,
    repair_and_resume,
    start_upgrade,
)


def bad_single_node(trial: Any) -> None:
    """the new kubelet of a single node does not start; at the pause, its applications run"""
    cluster, node = trial.cluster, trial.cluster.planes[0]
    cluster.kubectl("taint", "node", node, "node-role.kubernetes.io/control-plane-")
    cluster.on(node, "mkdir /mnt/notes")
    cluster.kubectl("apply", "-f", "-", text=(HERE / "matrix/local-volume.yaml").read_text().replace("NODE", node))
    cluster.kubectl("rollout", "status", "statefulset/notes", "--timeout=3m")

    refuse_new_kubelet(trial, node)
    expect_pause_at(trial, start_upgrade(trial), node)
    assert not node_object(cluster, node)["spec"].get("unschedulable"), f"{node} is cordoned at the pause"
    assert kubelet_of(cluster, node) == trial.old, f"{node} does not run its old kubelet"
    cluster.kubectl("rollout", "status", "statefulset/notes", "--timeout=1m")
    cluster.kubectl("rollout", "status", "-n", "kube-system", "deployment/coredns", "--timeout=1m")
    repair_and_resume(trial, node)


def same_command(trial: Any) -> None:
    """a worker breaks, the command is entered twice more, and then the worker goes back alone"""
    cluster, node = trial.cluster, trial.cluster.workers[-1]
    refuse_new_kubelet(trial, node)
    expect_pause_at(trial, start_upgrade(trial), node)
    run = trial.status()["run"]
    for _ in range(2):
        assert start_upgrade(trial) == PAUSED, "the same command does not pause again"
        assert trial.status()["run"] == run, "the same command has started another run"

    assert enter(trial, f"kup rollback --node {node}") == 0, f"the rollback of {node} fails"
    assert kubelet_of(cluster, node) == trial.old, f"{node} does not run its old kubelet"
    assert not node_object(cluster, node)["spec"].get("unschedulable"), f"{node} is cordoned"
    cluster.kubectl("wait", "--for=condition=Ready", f"node/{node}", "--timeout=10s")
    repair_and_resume(trial, node)


def install_by_hand(trial: Any, node: str, package: str) -> None:
    """Installs the new version of a package, as the Kubernetes documentation says."""
    old, new = (version.rsplit(".", 1)[0] for version in (trial.old, trial.new))
    trial.cluster.on(node, f"sed -i s/{old}/{new}/ /etc/apt/sources.list.d/kubernetes.list && apt-get update")
    trial.cluster.on(node, f"apt-get install -y --allow-change-held-packages '{package}={trial.new[1:]}-*'")
    trial.cluster.on(node, f"apt-mark hold {package}")


def downgraded_by_hand(trial: Any) -> None:
    """during a pause, a finished worker is downgraded by hand; a repeated command waits, and the resume upgrades it again"""
    cluster = trial.cluster
    first, last = cluster.workers[0], cluster.workers[-1]
    refuse_new_kubelet(trial, last)
    expect_pause_at(trial, start_upgrade(trial), last)
    run = trial.status()["run"]

    old, new = (version.rsplit(".", 1)[0] for version in (trial.old, trial.new))
    cluster.on(first, f"sed -i s/{new}/{old}/ /etc/apt/sources.list.d/kubernetes.list && apt-get update")
    cluster.on(first, f"apt-get install -y --allow-downgrades --allow-change-held-packages 'kubelet={trial.old[1:]}-*'")
    cluster.on(first, "apt-mark hold kubelet && systemctl daemon-reload && systemctl restart kubelet")
    cluster.kubectl("wait", f"--for=jsonpath={{.status.nodeInfo.kubeletVersion}}={trial.old}", f"node/{first}", "--timeout=2m")

    assert trial.kup("pause", "--why", "investigating") == 0, "the failed run cannot be paused"
    trial.events.clear()
    assert start_upgrade(trial) == PAUSED, "the repeated command has ended the pause"
    assert not any(event.get("type") == "run_resumed" for event in trial.events), "the repeated command has resumed the run"

    repair_and_resume(trial, last)
    assert trial.status()["run"] == run, "another run has finished the upgrade"


def old_proxy(trial: Any) -> None:
    """a person has upgraded a single node without kube-proxy, and `kup upgrade` does the rest without a drain"""
    cluster, node = trial.cluster, trial.cluster.planes[0]
    install_by_hand(trial, node, "kubeadm")
    cluster.on(node, f"kubeadm upgrade apply {trial.new} --yes --skip-phases=addon/kube-proxy")
    install_by_hand(trial, node, "kubelet")
    install_by_hand(trial, node, "kubectl")
    cluster.on(node, "sleep 5 && systemctl daemon-reload && systemctl restart kubelet && sleep 60")

    process = "systemctl show kubelet -p MainPID"
    before = cluster.on(node, process)
    assert trial.kup("upgrade", trial.new, "--yes") == 0, "kup does not finish the upgrade"
    assert cluster.on(node, process) == before, "kup has restarted the kubelet"
    assert "NodeNotSchedulable" not in cluster.kubectl("get", "events", "-A"), f"kup has cordoned {node}"
    assert trial.new in cluster.kubectl("get", "daemonset/kube-proxy", "-n", "kube-system", "-o", "wide"), "kube-proxy is old"
    trial.passed.append("std/kubeadm-minor")
    trial.expect(trial.new)


def begun_by_hand(trial: Any) -> None:
    """a person has interrupted `kubeadm upgrade apply`, and `kup upgrade` finishes the upgrade"""
    cluster, node = trial.cluster, trial.cluster.planes[0]
    install_by_hand(trial, node, "kubeadm")

    # The interrupt comes after the new API server, and before the new scheduler.
    cluster.on(node, f"systemd-run --unit by-hand kubeadm upgrade apply {trial.new} --yes")
    has_new = f"grep -q {trial.new} /etc/kubernetes/manifests/kube-controller-manager.yaml"
    cluster.on(node, f"for i in $(seq 600); do {has_new} && exit; sleep 1; done; false")
    cluster.on(node, f"systemctl kill --signal=INT by-hand && grep -q {trial.old} /etc/kubernetes/manifests/kube-scheduler.yaml")
    time.sleep(45)

    assert trial.kup("upgrade", trial.new, "--yes") == 0, "kup does not finish the upgrade"
    trial.passed.append("std/kubeadm-minor")
    trial.expect(trial.new)
