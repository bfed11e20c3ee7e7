"""The rows in which containerd 2 and a patch of etcd come with the upgrade of Kubernetes."""

import json
import time
from collections import Counter
from typing import Any

from cluster import HERE
from control_plane import PAUSED
from worker_back import state

ETCD = "3.6.11"
CONFIGURATION = "/etc/containerd/config.toml"
SOURCE = "deb [signed-by=/etc/apt/keyrings/kubernetes-apt-keyring.gpg] http://pkgs.k8s.lab/containerd/ /"

# With containerd 1, an imported file replaces all settings of a plugin. containerd 2 merges them, and then has both of these.
IMPORTED = "/etc/containerd/mirrors.toml"
MIRRORS = """[plugins."io.containerd.grpc.v1.cri".registry.mirrors."docker.io"]
endpoint = ["https://mirror.example"]
"""
CONFIG_PATH = """[plugins."io.containerd.grpc.v1.cri".registry]
config_path = "/etc/containerd/certs.d"
"""

# The layout of Kubespray, and a mirror of the archive in the folder that all nodes share.
PROGRAMS = "containerd containerd-shim-runc-v2 ctr"
AS_FILES = f"""cd /usr/bin && cp {PROGRAMS} /usr/local/bin
sed s,/usr/bin/containerd,/usr/local/bin/containerd, /lib/systemd/system/containerd.service > /etc/systemd/system/containerd.service
systemctl daemon-reload && systemctl restart containerd"""
MIRROR = "/srv/releases"
PUBLISH = """mkdir -p {folder} && cd {folder} && apt-get -qq download containerd && dpkg -x ./*.deb package
tar -czf {archive} -C package/usr bin && sha256sum {archive} > {archive}.sha256sum"""

RESTART_ETCD = """for task in $(ctr -n k8s.io containers ls -q "labels.\\"io.kubernetes.pod.name\\"==etcd-$(hostname)"); do
  ctr -n k8s.io tasks kill -s SIGKILL "$task"
done
sleep 5; curl -skf --retry 40 --retry-all-errors --retry-delay 2 --max-time 5 https://127.0.0.1:6443/readyz"""


def offer_containerd(cluster: Any) -> str:
    """Gives all nodes a repository with containerd 2, and returns its release."""
    cluster.call(HERE / "extras.sh", "containerd")
    for node in cluster.planes + cluster.workers:
        cluster.on(node, "cat > /etc/apt/sources.list.d/containerd.list && apt-get update", text=SOURCE)
    return str(cluster.vars["CONTAINERD"])


def offer_etcd(cluster: Any) -> None:
    """Loads the image of the patch, because the lab has no registry."""
    cluster.call(HERE / "extras.sh", "etcd", ETCD)
    for node in cluster.planes:
        cluster.on(node, f"curl -fsS http://pkgs.k8s.lab/etcd/{ETCD}/image.tar | ctr -n k8s.io images import -")


def runtimes(cluster: Any) -> dict[str, str]:
    return {node["metadata"]["name"]: node["status"]["nodeInfo"]["containerRuntimeVersion"] for node in cluster.nodes()}


def events(cluster: Any) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (cluster.folder / "events.jsonl").read_text().splitlines()]


def changes(cluster: Any) -> list[dict[str, Any]]:
    return [event for event in events(cluster) if event.get("type") == "step_done" and event.get("changed")]


def start(trial: Any, **more: str) -> int:
    """Starts the upgrade with the runtime. Debian has containerd 1.6, whose makers do not support the step to 2.3."""
    cluster = trial.cluster
    parameters = {**trial.upgrade_parameters(), "container_runtime": "auto", "soak": "10s", **more}
    accept = ["--accept", "runtime@" + ",".join(cluster.planes + cluster.workers), "--why", "the lab has no containerd 1.7"]
    settings = [f"--set={name}={value}" for name, value in parameters.items()]
    return int(trial.kup("run", "std/kubeadm-minor", "--yes", *settings, *accept))


def expect_whole_nodes(trial: Any, release: str, began: float, drains_of_each: int) -> None:
    """Checks the new versions, and records the time and the drains."""
    cluster = trial.cluster
    drains = Counter(event["node"] for event in changes(cluster) if event["action"] == "drain")
    trial.figures["upgrade"] = {"seconds": round(time.monotonic() - began), "drains": sum(drains.values())}

    trial.expect(trial.new)
    assert set(runtimes(cluster).values()) == {"containerd://" + release}, f"the nodes have {runtimes(cluster)}"
    assert drains == dict.fromkeys(cluster.planes + cluster.workers, drains_of_each), f"the drains are {drains}"
    assert "imageTag" not in cluster.kubectl("-n", "kube-system", "get", "configmap", "kubeadm-config", "-o", "yaml")


def whole_node(trial: Any) -> None:
    """one command for Kubernetes, containerd 2, crictl and a patch of etcd, with one drain of each node"""
    cluster = trial.cluster
    release = offer_containerd(cluster)
    offer_etcd(cluster)

    began = time.monotonic()
    assert start(trial, etcd_patch=ETCD) == 0, "the upgrade does not end"
    expect_whole_nodes(trial, release, began, drains_of_each=1)

    minor = ".".join(trial.new.lstrip("v").split(".")[:2])
    for node in cluster.planes + cluster.workers:
        assert f"\t{minor}." in cluster.on(node, "dpkg-query --show cri-tools"), f"{node} has the old crictl"
    trial.passed.append("std/kubeadm-minor")


def separate_runs(trial: Any) -> None:
    """the same result as `whole-node` with std/containerd and a second run, to compare the time"""
    release = offer_containerd(trial.cluster)
    offer_etcd(trial.cluster)

    began = time.monotonic()
    trial.run("std/containerd", release=release, package="containerd", soak="10s")
    trial.run("std/kubeadm-minor", **trial.upgrade_parameters(), etcd_patch=ETCD, soak="10s")
    expect_whole_nodes(trial, release, began, drains_of_each=2)


def refused_runtime(trial: Any) -> None:
    """the new containerd cannot use the configuration of the last worker, and nothing changes"""
    cluster, node = trial.cluster, trial.cluster.workers[-1]
    offer_containerd(cluster)
    usual = cluster.on(node, f"cat {CONFIGURATION}").strip()
    cluster.on(node, f"cat > {IMPORTED}", text=f"{usual}\n{MIRRORS}")
    cluster.on(node, f"cat > {CONFIGURATION}", text=f'imports = ["{IMPORTED}"]\n{usual}\n{CONFIG_PATH}')
    before = {one: state(cluster, one) for one in cluster.planes + cluster.workers}

    assert start(trial) == PAUSED, "the run does not pause"
    causes = json.dumps(trial.status()["causes"])
    assert node in causes and "registry.mirrors" in causes, f"the pause does not name the setting: {causes}"
    trial.pauses.append(f"the new containerd cannot use the configuration of {node}")

    assert all(event["step"].startswith("downloads/") for event in changes(cluster)), "the run has changed something"
    for one, lines in before.items():
        assert state(cluster, one) == lines, f"{one} has changed: {sorted(state(cluster, one) ^ lines)}"


def bad_runtime(trial: Any) -> None:
    """the new containerd of the last worker starts without its CRI plugin, and this worker goes back alone"""
    cluster, node = trial.cluster, trial.cluster.workers[-1]
    offer_containerd(cluster)
    # containerd 1.6 ignores this key, and containerd 2 checks it only when it starts.
    cluster.on(node, f"sed -i '/runtime_type = /a io_type = \"pipe\"' {CONFIGURATION}")
    before = state(cluster, node)

    assert start(trial) == PAUSED, "the run does not pause"
    causes = json.dumps(trial.status()["causes"])
    assert node in causes and "io_type" in causes, f"the pause does not quote containerd: {causes}"
    trial.pauses.append(f"the new containerd of {node} has no CRI")

    assert trial.kup("rollback", trial.status()["run"], "--node", node, "--yes") in (0, PAUSED), "the rollback has failed"
    cluster.kubectl("wait", "--for=condition=Ready", f"node/{node}", "--timeout=60s")
    after = state(cluster, node)
    assert after == before, f"{node} has lost {sorted(before - after)}, and gained {sorted(after - before)}"


def runtime_files(trial: Any) -> None:
    """std/containerd replaces plain files from an archive, and its rollback brings the old ones back"""
    cluster = trial.cluster
    nodes, release = cluster.planes + cluster.workers, offer_containerd(cluster)
    folder = f"{MIRROR}/containerd/containerd/releases/download/v{release}"
    cluster.on(nodes[0], "set -e\n" + PUBLISH.format(folder=folder, archive=f"containerd-{release}-linux-amd64.tar.gz"))
    for node in nodes:
        cluster.on(node, "set -e\n" + AS_FILES)

    sums = f"cd /usr/local/bin && cksum {PROGRAMS}"
    before, old = {node: cluster.on(node, sums) for node in nodes}, runtimes(cluster)
    trial.run("std/containerd", release=release, runtime_mirror=MIRROR, soak="10s")
    assert set(runtimes(cluster).values()) == {"containerd://" + release}, f"the nodes have {runtimes(cluster)}"

    # The old containerd ends a pod that the new one has started. It is worst if this is etcd, and the API server goes on.
    cluster.on(nodes[0], RESTART_ETCD)
    assert trial.kup("rollback", trial.status()["run"], "--yes") == 0, "the rollback has failed"
    trial.expect(trial.old)
    assert runtimes(cluster) == old, f"the nodes have {runtimes(cluster)}"
    assert {node: cluster.on(node, sums) for node in nodes} == before, "the old programs are not back"
    cluster.kubectl("rollout", "status", "deployment/web", "--timeout=120s")
