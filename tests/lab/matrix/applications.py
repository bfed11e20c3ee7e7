"""The row `applications`: real applications during an upgrade and a reboot, as their clients see them."""

import itertools
import json
import subprocess
import time
from pathlib import Path

from cluster import HERE

# How many seconds kup's figure for an outage may differ from that of the clients.
TOLERANCE = 2


def address(cluster, node):
    return cluster.call("bash", "-c", f". {HERE}/env.sh; node_ip {node}").strip()


def psql(cluster):
    """Returns the command that sends a statement to the primary, through any node that is up."""
    hosts = ",".join(address(cluster, node) for node in cluster.planes + cluster.workers)
    target = f"host={hosts} port=30432 user=app password=lab dbname=app sslmode=disable connect_timeout=2"
    return ["chroot", cluster.vars["LAB"] + "/postgres", "/usr/local/bin/psql", target, "-XAtqc"]


def install(cluster):
    """Starts the applications, with one local volume on each worker."""
    assert len(cluster.workers) >= 3, "the three instances of PostgreSQL need three workers: set WORKERS='w1 w2 w3'"
    cluster.call(HERE / "postgres.sh")
    cluster.kubectl("apply", "-f", HERE / "matrix/applications.yaml")
    for node in cluster.workers:
        cluster.on(node, "ctr -n k8s.io images import /srv/postgres/images.tar && mkdir -p /var/lib/pg")
        here = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [node]}]}
        spec = {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "storageClassName": "local"}
        spec |= {"local": {"path": "/var/lib/pg"}, "nodeAffinity": {"required": {"nodeSelectorTerms": [here]}}}
        volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"pg-{node}"}, "spec": spec}
        cluster.kubectl("apply", "-f", "-", text=json.dumps(volume))
    cluster.kubectl("apply", "--server-side", "-f", Path(cluster.vars["LAB"], "shared/postgres/crds"))
    cluster.kubectl("apply", "-f", HERE / "matrix/operator.yaml")
    cluster.kubectl("-n", "cnpg-system", "rollout", "status", "deploy/cnpg-controller-manager", "--timeout=5m")
    # The Service of the webhook gets its endpoint a moment later.
    time.sleep(5)
    cluster.kubectl("apply", "-f", HERE / "matrix/postgres.yaml")
    for wanted in ["{.status.readyInstances}=3", "{.status.phase}=Cluster in healthy state"]:
        cluster.kubectl("wait", "clusters.postgresql.cnpg.io/pg", f"--for=jsonpath={wanted}", "--timeout=10m")
    cluster.kubectl("rollout", "status", "statefulset/db", "--timeout=5m")
    cluster.call(HERE / "op", *psql(cluster), "create table if not exists writes (number int); truncate writes")


def observe(trial, url, work):
    """Does some work while the clients run. Returns their requests, and the figures of the database."""
    cluster = trial.cluster
    api, dns = f"https://{cluster.vars['LB']}:6443", address(cluster, cluster.planes[0])
    settings = json.dumps({"api": api, "url": url, "dns": dns, "psql": psql(cluster)})
    command = [HERE / "op", "python3", HERE / "matrix/clients.py", settings]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, env=cluster.env, cwd=cluster.folder, **pipes) as clients:
        work()
        answer = clients.communicate()[0]
    (cluster.folder / f"clients-{len(trial.passed)}.json").write_bytes(answer)
    seen = json.loads(answer)
    written = [(ended, number) for _, ended, works, number in seen["writes"] if works]
    kept = cluster.call(HERE / "op", *psql(cluster), "delete from writes returning number").split()
    figures = {
        "lowest_ready": min(ready for _, _, works, ready in seen["API"] if works),
        "writes": len(written),
        "lost_writes": len({str(number) for _, number in written} - set(kept)),
        "longest_pause": round(max(later[0] - earlier[0] for earlier, later in itertools.pairwise(written)), 1),
    }
    return seen, figures


def failed_seconds(requests):
    """Returns the sum of all outages. One lasts from its first failed request until the next answer."""
    total, since = 0, None
    for began, ended, works, _ in requests:
        if since is None and not works:
            since = began
        elif since is not None and works:
            total, since = total + ended - since, None
    return round(total, 1)


def applications(trial):
    """with WORKERS='w1 w2 w3': a slow database, DNS and CloudNativePG during an upgrade and a reboot of all nodes"""
    cluster = trial.cluster
    install(cluster)
    url = f"http://{address(cluster, cluster.planes[0])}:30081/"
    # The pod of the operator has an emptyDir, as in its own manifest.
    seen, upgrade = observe(trial, url, lambda: trial.upgrade("std/kubeadm-minor", url=url, emptydir="delete"))
    harm = trial.status()["harm"]
    own = {("API" if line["address"] == "API" else "url"): line["failed"] / 1000 for line in harm["addresses"]}
    upgrade |= {"dns_queries": len(seen["dns"]), "failed_dns_queries": sum(not works for _, _, works, _ in seen["dns"])}
    upgrade["failed_seconds"] = {name: {"kup": round(own[name], 1), "clients": failed_seconds(seen[name])} for name in own}
    trial.figures["upgrade"] = upgrade
    _, trial.figures["reboot"] = observe(trial, url, lambda: trial.run("std/node-reboot", always="true", emptydir="delete"))

    lowest = {line["workload"]: line["lowest"] for line in harm["workloads"]}
    assert lowest["default/StatefulSet/db"] == 1, f"kup has measured {lowest}"
    assert upgrade["failed_dns_queries"] == 0, "a DNS query has failed"
    for name, figures in trial.figures.items():
        assert figures["lowest_ready"] == 1, f"the database had {figures['lowest_ready']} ready pods during the {name}"
        assert figures["lost_writes"] == 0, f"the {name} has lost acknowledged writes"
    for name, seconds in upgrade["failed_seconds"].items():
        assert abs(seconds["kup"] - seconds["clients"]) <= TOLERANCE, f"the failed seconds of {name} differ: {seconds}"
