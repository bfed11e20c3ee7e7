"""The row that compares a worker before its upgrade and after the rollback."""

import json

from cluster import HERE

FILES = "/etc/kubernetes /etc/default/kubelet /etc/apt/sources.list.d /etc/apt/keyrings /usr/bin/kube* /var/lib/kubelet/*.{env,yaml}"


def state(cluster, worker: str) -> set[str]:
    """Returns the files, the packages and the Node of a worker, as lines. kubeadm keeps its own backups in `tmp`."""
    find = f"find {FILES} -path /etc/kubernetes/tmp -prune -o -type f -printf '%m %u:%g %p\\n' -exec cksum {{}} +"
    lines = cluster.on(worker, f"{find} && dpkg-query --show 'kube???' && apt-mark showhold").splitlines()
    node = json.loads(cluster.kubectl("get", "node", worker, "-o", "json"))
    parts = [node["metadata"]["labels"], node["metadata"]["annotations"], node["spec"], node["status"]["nodeInfo"]]
    return {*lines, *(f"{name}: {value}" for part in parts for name, value in part.items())}


def worker_back(trial) -> None:
    """a backup, a new control plane by hand, and std/workers-only, whose rollback must leave each worker as it was"""
    cluster = trial.cluster
    trial.run("std/etcd-backup")
    cluster.call("env", "PROBES=", "WORKERS=", HERE / "upgrade-by-hand.sh")
    # By hand, nothing waits for the static pods that the new kubelet restarts.
    (cluster.folder / "wait.kup").write_text('playbook "Wait"\n\nstage wait { wait healthy cluster }\n')
    cluster.on(cluster.planes[0], "sleep 30; curl -skf --retry 30 --retry-all-errors --retry-delay 2 https://127.0.0.1:6443/readyz")
    assert trial.start("wait.kup") == 0, "the cluster does not become healthy"
    before = {worker: state(cluster, worker) for worker in cluster.workers}
    trial.upgrade("std/workers-only")
    assert trial.kup("rollback", trial.status()["run"], "--yes") == 0, "the rollback has failed"
    for worker in cluster.workers:
        after = state(cluster, worker)
        assert after == before[worker], f"{worker} has lost {sorted(before[worker] - after)}, and gained {sorted(after - before[worker])}"
