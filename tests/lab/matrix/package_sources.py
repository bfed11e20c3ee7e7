"""The rows whose packages are like those of Ubuntu, Docker and a company: their repositories do not keep the old version."""

import json
from functools import partial
from typing import Any

from cluster import HERE, Cluster
from container_runtime import CONFIGURATION, changes, runtimes
from control_plane import PAUSED
from node_test import wait_until
from other_clusters import single_node
from worker_back import state

OLD, NEW = "1.7.28", "2.2.1"
PACKAGES = {"ubuntu": f"containerd_{OLD}-0ubuntu1~24.04.2", "docker": f"containerd.io_{OLD}-1~debian.12~bookworm"}
SOURCE = "deb [signed-by=/etc/apt/keyrings/kubernetes-apt-keyring.gpg] http://pkgs.k8s.lab/{}/ /\n"
DROP_INS = "/etc/systemd/system/containerd.service.d"
BLOCKED = 4

# The makers of containerd do not support this step, and Ubuntu has no other one.
ACCEPT = ["--accept", "runtime@1.7-to-2.2", "--why", "the repository has only this release"]

# dpkg does not leave the file in the cache of apt, so kup must pack the installed files again.
INSTALL = """set -e
curl -fsS -o /root/old.deb http://pkgs.k8s.lab/{vendor}/gone/{package}_amd64.deb
[ {vendor} = ubuntu ] || dpkg --remove containerd
dpkg --force-confold --install /root/old.deb
rm /root/old.deb
cat > /etc/apt/sources.list.d/containerd.list
apt-get update"""

PRIVATE_CA = """[plugins."io.containerd.grpc.v1.cri".registry.configs."harbor.example".tls]
ca_file = "/etc/containerd/harbor.crt"
"""


def install_old(cluster: Cluster, vendor: str) -> None:
    """Gives all nodes the containerd 1.7 of a vendor, and its repository."""
    cluster.call(HERE / "extras.sh", "vendors")
    for node in cluster.planes + cluster.workers:
        if OLD not in cluster.on(node, "containerd --version"):
            cluster.on(node, INSTALL.format(vendor=vendor, package=PACKAGES[vendor]), text=SOURCE.format(vendor))
        reported = f"--for=jsonpath={{.status.nodeInfo.containerRuntimeVersion}}=containerd://{OLD}"
        # The API server can restart with its runtime.
        wait = [HERE / "op", "kubectl", "wait", reported, f"node/{node}", "--timeout=20s"]
        assert wait_until(partial(cluster.call, *wait, check=False), 150), f"{node} does not report containerd {OLD}"


def open_files(cluster: Cluster, node: str) -> str:
    """Returns the soft and the hard limit in a new pod."""
    spec = json.dumps({"spec": {"nodeName": node}})
    pod = ["--image=localhost/haproxy:1", "--restart=Never", f"--overrides={spec}", "--command", "--", "cat", "/proc/self/limits"]
    cluster.kubectl("run", "limits", *pod)
    cluster.kubectl("wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/limits", "--timeout=90s")
    lines = cluster.kubectl("logs", "limits").splitlines()
    cluster.kubectl("delete", "pod", "limits")
    return next(" ".join(line.split()[3:5]) for line in lines if line.startswith("Max open files"))


def expect_new_runtime(cluster: Cluster, before: dict[str, str]) -> None:
    assert set(runtimes(cluster).values()) == {f"containerd://{NEW}"}, f"the nodes have {runtimes(cluster)}"
    for node, limit in before.items():
        now = open_files(cluster, node)
        assert now == limit, f"a pod on {node} can open {now} files instead of {limit}"
        kept = cluster.on(node, f"grep -h ^Limit {DROP_INS}/*kup*").split()
        assert len(kept) == 1 and kept[0].startswith("LimitNOFILE="), f"the drop-in of {node} has {kept}"


def need_containerd_2(trial: Any) -> None:
    """Gives kup a table in which the target needs containerd 2.2, as v1.36 does. `auto` then has work with older versions too."""
    cluster, name = trial.cluster, "runtimes.toml"
    cluster.call(cluster.program, "tables", "--write", cluster.folder / "built-in")
    table = (cluster.folder / "built-in" / name).read_text().replace('from = "v1.36"', 'from = "v1.30"')
    (cluster.folder / "tables").mkdir()
    (cluster.folder / "tables" / name).write_text(table)
    cluster.env["KUP_TABLES"] = str(cluster.folder / "tables")


def ubuntu_runtime(trial: Any) -> None:
    """Ubuntu's containerd goes from 1.7 to 2.2 beside Kubernetes; on the control plane it first fails, and goes back"""
    cluster, node = trial.cluster, trial.cluster.planes[0]
    install_old(cluster, "ubuntu")
    need_containerd_2(trial)
    before = {one: open_files(cluster, one) for one in cluster.planes + cluster.workers}
    # containerd 1.7 ignores this key, and containerd 2 checks it only when it starts.
    cluster.on(node, f"sed -i '/runtime_type = /a io_type = \"pipe\"' {CONFIGURATION}")

    parameters = {**trial.upgrade_parameters(), "container_runtime": "auto", "soak": "5s"}
    words = ["run", "std/kubeadm-minor", "--yes", *(f"--set={name}={value}" for name, value in parameters.items())]
    assert trial.kup(*words) == BLOCKED, "kup does not ask about the step"
    assert trial.kup(*words, *ACCEPT) == PAUSED, "the run does not pause"
    assert "io_type" in json.dumps(trial.status()["causes"]), "the pause does not quote containerd"
    trial.pauses.append(f"the new containerd of {node} has no CRI")
    assert OLD in cluster.on(node, "ctr version | tail -n 3"), f"{node} does not run its old containerd"
    assert not cluster.on(node, f"ls {DROP_INS}/*kup* 2> /dev/null", check=False), "the drop-in has stayed"

    cluster.on(node, f"sed -i /io_type/d {CONFIGURATION}")
    assert trial.kup("resume", "--yes") == 0, "the upgrade does not end"
    trial.expect(trial.new)
    expect_new_runtime(cluster, before)
    trial.figures["limit"] = {"open_files": before[node].split()[0]}
    trial.passed.append("std/kubeadm-minor")


def expect_no_change(trial: Any, node: str, word: str) -> None:
    """Runs std/containerd, which must pause after its downloads with this word."""
    cluster = trial.cluster
    before = state(cluster, node)
    assert trial.start("std/containerd", release="2.2") == PAUSED, f"the run does not pause for {word}"
    causes = json.dumps(trial.status()["causes"])
    assert word in causes, f"the pause does not name {word}: {causes}"
    trial.pauses.append(f"the download names {word}")

    assert all(event["step"].startswith("downloads/") for event in changes(cluster)), "the run has changed something"
    assert state(cluster, node) == before and OLD in cluster.on(node, "containerd --version"), f"{node} has changed"
    trial.kup("abort", "--yes", "--why", "this part of the row is over")


def private_registry(trial: Any) -> None:
    """containerd 2 ignores the CA of a registry, or lacks its sandbox image; nothing changes"""
    cluster, node = trial.cluster, trial.cluster.planes[0]
    install_old(cluster, "docker")
    usual = cluster.on(node, f"cat {CONFIGURATION}")

    cluster.on(node, f"cat > {CONFIGURATION}", text=usual + PRIVATE_CA)
    expect_no_change(trial, node, "harbor.example.tls.ca_file")

    # The lab has no registry, and kup would wait for it until the timeout.
    (cluster.folder / "short.kup").write_text("at download runtime { timeout 40s }\n")
    trial.options = ["--with", "short.kup"]
    sandbox = "registry.k8s.io/pause:3.10"
    cluster.on(node, f"grep -v sandbox_image > {CONFIGURATION}; ctr -n k8s.io images rm {sandbox}.1", text=usual)
    expect_no_change(trial, node, f"{sandbox}.1")
    cluster.on(node, f"cat > {CONFIGURATION}; ctr -n k8s.io images tag {sandbox} {sandbox}.1", text=usual)


def single_node_runtime(trial: Any) -> None:
    """`single-node`, while Docker's containerd goes from 1.7 to 2.2"""
    cluster, node = trial.cluster, trial.cluster.planes[0]
    install_old(cluster, "docker")
    before, configuration = {node: open_files(cluster, node)}, cluster.on(node, f"cat {CONFIGURATION}")

    trial.settings["container_runtime"] = "2.2"
    trial.options = ACCEPT
    single_node(trial)
    expect_new_runtime(cluster, before)
    assert cluster.on(node, f"cat {CONFIGURATION}") == configuration, "the configuration has changed"


def own_repository(trial: Any) -> None:
    """Kubernetes comes from a repository with an address of its own, and a worker goes back without it"""
    cluster, worker, version = trial.cluster, trial.cluster.workers[-1], trial.new.removeprefix("v")
    cluster.call(HERE / "extras.sh", "company", version)
    path = "/etc/apt/sources.list.d/kubernetes.list"
    for node in cluster.planes + cluster.workers:
        cluster.on(node, f"sed -i 's/^/# /' {path} && cat >> {path} && apt-get clean && apt-get update", text=SOURCE.format(f"company-{version}"))
    before, sources = state(cluster, worker), cluster.on(worker, f"cat {path}")

    trial.upgrade("std/kubeadm-minor")
    assert cluster.on(worker, f"cat {path}") == sources, "the repository has changed"

    assert trial.kup("rollback", trial.status()["run"], "--node", worker, "--yes") in (0, PAUSED), "the rollback has failed"
    after = state(cluster, worker)
    assert after == before, f"{worker} has lost {sorted(before - after)}, and gained {sorted(after - before)}"
