"""The scenario in which `kup logs` alone must explain a failed kubeadm and a failed kubelet."""

import subprocess
import time
from typing import Any

from control_plane import KILLED, PAUSED
from way_out import Once, enter, printed, start_upgrade

CONFIG = "/var/lib/kubelet/config.yaml"
DEFAULTS = "/etc/default/kubelet"


def expect_in_logs(trial: Any, node: str, *pieces: str) -> None:
    """Fails unless the log of a node has these pieces in this order."""
    rest = trial.cluster.kup("logs", node, as_text=True).communicate()[0]
    for piece in pieces:
        assert piece in rest, f"`kup logs {node}` lacks `{piece}`"
        rest = rest.partition(piece)[2]


def kill_soon(kup: subprocess.Popen[str]) -> None:
    time.sleep(5)
    kup.kill()


def logs(trial: Any) -> None:
    """kup is killed during kubeadm, and then kubeadm and the kubelet fail on a worker; `kup logs` has each cause"""
    cluster = trial.cluster
    server, worker = cluster.planes[0], cluster.workers[0]
    cluster.on(worker, f"mount --bind -o ro {CONFIG} {CONFIG}")
    trial.watcher = Once("work_began", ["kubeadm-upgrade"], kill_soon)
    assert start_upgrade(trial) == KILLED, "kup was not killed"

    assert enter(trial, printed(trial, "kup resume")) == PAUSED, "kubeadm does not pause the run"
    trial.pauses.append(f"kubeadm fails on {worker}")
    expect_in_logs(trial, server, "kubeadm upgrade apply", "[upgrade/preflight]", "SUCCESS!")
    expect_in_logs(trial, worker, "kubeadm upgrade node", "read-only file system", "journalctl -u kubelet", " failed: ")

    # The old kubelet is still running, so only the new one reads this typo.
    cluster.on(worker, f"mount -o remount,bind,rw {CONFIG} && echo KUBELET_EXTRA_ARGS=--max-pod=50 > {DEFAULTS}")
    assert enter(trial, printed(trial, "kup resume")) == PAUSED, "the kubelet does not pause the run"
    trial.pauses.append(f"the kubelet of {worker} does not start")
    expect_in_logs(trial, worker, "Setting up kubelet", "systemctl restart kubelet", "journalctl -u kubelet", "--max-pod", " failed: ")

    cluster.on(worker, f"echo KUBELET_EXTRA_ARGS= > {DEFAULTS}")
    assert enter(trial, printed(trial, "kup resume")) == 0, "the run does not end after the repair"
    trial.passed.append("std/kubeadm-minor")
    trial.expect(trial.new)
