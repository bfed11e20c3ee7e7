"""Shows whether an upgrade has left the cluster less tolerant of a stalled member of etcd."""

import json
import subprocess
import time

from cluster import HERE, Cluster

SECONDS, CLIENTS, RATE = 60, 6, 4


def follower(cluster: Cluster) -> str:
    metrics = "curl -sg $(sed -n 's/.*--listen-metrics-urls=//p' /etc/kubernetes/manifests/etcd.yaml)/metrics"
    return next(node for node in reversed(cluster.planes) if "\netcd_server_is_leader 0" in cluster.on(node, metrics))


def freeze(cluster: Cluster, name: str) -> dict:
    """Freezes a follower as a stalled disk would, and returns what the clients of the API saw."""
    node, stop = follower(cluster), cluster.folder / f"frozen-{name}.stop"
    clients = [HERE / "matrix/api_clients.py", str(CLIENTS), str(RATE), cluster.vars["ADMIN_CONF"], stop.with_suffix(".jsonl"), stop]
    api = subprocess.Popen([HERE / "op", *clients], env=cluster.env, stdout=subprocess.PIPE)
    try:
        cluster.on(node, f"sleep 5; pid=$(pgrep -x etcd); kill -STOP $pid; sleep {SECONDS}; kill -CONT $pid")
        time.sleep(5)
    finally:
        stop.touch()

    seen = json.loads(api.communicate()[0])
    cluster.kubectl("-n", "kube-system", "wait", "--for=condition=Ready", "pod", "--selector=tier=control-plane", "--timeout=3m")
    return {"answered": seen["api_requests"] - seen["failed_api_requests"], "failed": seen["failed_api_requests"], "longest": seen["longest_api_request"]}


def compare(before: dict, after: dict) -> None:
    """The clients send at a fixed rate, so each stall costs answers. API servers that use all members lose more than half of them."""
    assert after["answered"] > 0.85 * before["answered"], f"a frozen member does more harm after the upgrade: {before}, then {after}"
