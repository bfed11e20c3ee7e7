"""The rows of the matrix. Each one runs playbooks on a new cluster, and checks their results with kubectl."""

import datetime
import json
import re
import subprocess
import sys
import threading
import time
from collections.abc import Collection
from pathlib import Path
from typing import Protocol

from applications import applications
from audit_policy import audit_policy
from calico import bad_calico, blocked_vxlan, calico_reboot, calico_upgrade
from cluster import HERE, Cluster
from container_runtime import bad_runtime, offer_containerd, refused_runtime, runtime_files, separate_runs, whole_node
from control_plane import KILLED, PAUSED, Stopwatch, by_hand, expect_in_service, kills, renewing_certificates, then_by_hand, way_back
from faults import Fault
from first_try import first_try
from gpu import gpu
from hidden_faults import hidden_faults, pull_ahead, rollout
from leader_moves import leader_moves
from logs import logs
from neglected import expired_quorum, lost_server, neglected, servers_first
from node_faults import node_faults, upgrade_faults
from node_test import node_test, texts_of_tests
from one_server import one_server
from one_upgrade import bad_single_node, begun_by_hand, downgraded_by_hand, old_proxy, same_command
from other_clusters import broken_failover, hardened, ipv6, single_node, tutorial, two_servers
from own_steps import own_steps
from package_sources import own_repository, private_registry, single_node_runtime, ubuntu_runtime
from runbook import runbook
from sent_commands import commands
from way_out import bad_server, bad_worker, killed_drain, lost_journal, power_loss
from worker_back import worker_back

# The most differences that an upgrade may show. A person does not read a long list.
MOST_DIFFERENCES = 5


def causes(status: dict) -> str:
    """Returns the reasons of a pause in one line, down to the root cause."""
    return "; ".join(filter(None, (text for cause in status["causes"] for text in (cause["text"], causes(cause)))))


class Watcher(Protocol):
    """Sees each event of a run."""

    def see(self, event: dict, kup: subprocess.Popen, /) -> None: ...


class Trial:
    """Runs playbooks as a person would: after a pause, this person waits for the end of the fault and resumes."""

    def __init__(self, cluster: Cluster, old: str, new: str, fault: Fault | None, settings: dict[str, str]) -> None:
        self.cluster, self.old, self.new, self.fault = cluster, old, new, fault
        # The further settings of each upgrade.
        self.settings = settings
        # The further options of each run.
        self.options: list[str] = []
        self.watcher: Watcher | None = fault
        self.stopwatch = Stopwatch()
        self.passed: list[str] = []
        self.pauses: list[str] = []
        self.figures: dict[str, dict] = {}
        self.events: list[dict] = []
        # The parts of the row that the user has selected.
        self.only: list[str] = []
        # After how many seconds a command of kup is killed.
        self.limit: int | None = None

    def selected(self, parts: Collection[str]) -> list[str]:
        assert set(self.only) <= set(parts), f"this row has only the parts {', '.join(parts)}"
        return [part for part in parts if part in self.only or not self.only]

    def kup(self, *words: str) -> int:
        print("$ kup", *words, flush=True)
        kup = self.cluster.kup(*words)
        if self.limit:
            timer = threading.Timer(self.limit, kup.kill)
            timer.daemon = True
            timer.start()
        with open(self.cluster.folder / "events.jsonl", "a") as log:
            for line in kup.stdout:
                if line.endswith("\n"):
                    event = json.loads(line)
                    print(json.dumps({"seen": round(time.time(), 2), **event}), file=log, flush=True)
                    self.see(event, kup)
        return kup.wait()

    def see(self, event: dict, kup: subprocess.Popen) -> None:
        self.events.append(event)
        if self.watcher:
            self.watcher.see(event, kup)
        self.stopwatch.see(event)

    def start(self, playbook: str, **parameters: str) -> int:
        return self.kup("run", playbook, "--yes", *self.options, *[f"--set={name}={value}" for name, value in parameters.items()])

    def status(self) -> dict:
        return json.loads(self.cluster.kup("status").communicate()[0])

    def boots(self) -> set[str]:
        return {node["status"]["nodeInfo"]["bootID"] for node in self.cluster.nodes()}

    def run(self, playbook: str, approve: list | None = None, **parameters: str) -> None:
        """`approve` has a function for each question of the playbook, which does what the question asks for."""
        code = self.start(playbook, **parameters)
        for work in approve or []:
            assert code == PAUSED, f"{playbook} ends with {code}, and does not ask"
            work()
            code = self.kup("approve", self.status()["run"])
        while self.fault and code in (PAUSED, KILLED) and len(self.pauses) < 3:
            status = self.status()
            self.pauses.append("kup was killed" if code == KILLED else causes(status) or status["paused"])
            self.fault.wait()
            code = self.kup("resume", status["run"], "--yes")
        assert code == 0, f"{playbook} ends with {code}"
        self.passed.append(playbook)

    def upgrade_parameters(self) -> dict[str, str]:
        parameters = {"target": self.new, **self.settings}
        # From v1.35 on, kubeadm refuses cgroups v1.
        if int(self.new.split(".")[1]) >= 35 and "cgroups v1" in self.cluster.systems():
            parameters["ignore_preflight_errors"] = "SystemVerification"
        return parameters

    def upgrade(self, playbook: str, **more: str) -> None:
        self.run(playbook, **self.upgrade_parameters(), **more)
        self.expect(self.new)

    def expect(self, version: str) -> None:
        if self.fault:
            self.fault.wait()
        for node in self.cluster.nodes():
            name = node["metadata"]["name"]
            assert node["status"]["nodeInfo"]["kubeletVersion"] == version, f"{name} does not have {version}"
            assert not node["spec"].get("unschedulable"), f"{name} is cordoned"
        for node in self.cluster.planes:
            answer = self.cluster.on(node, "curl -skf --retry 30 --retry-all-errors --retry-delay 2 https://127.0.0.1:6443/version")
            assert json.loads(answer)["gitVersion"] == version, f"the API server of {node} does not have {version}"
        expect_in_service(self)


def hop(trial: Trial) -> None:
    """std/kubeadm-minor to the next minor version"""
    with renewing_certificates(trial.cluster):
        trial.upgrade("std/kubeadm-minor")
    differences = texts_of_tests(trial.events, "differences")
    assert len(differences) <= MOST_DIFFERENCES, f"kup shows {len(differences)} differences: {differences}"


def hops(trial: Trial) -> None:
    """std/kubeadm-hops over several minor versions, which must all be built"""
    # On the way, kup takes the newest patches of its table. So it gets a table with those that the lab has.
    cluster, name = trial.cluster, "versions.toml"
    cluster.call(cluster.program, "tables", "--write", cluster.folder / "built-in")
    table = re.sub('known_until = ".*"', f'known_until = "{datetime.date.today()}"', (cluster.folder / "built-in" / name).read_text())
    for minor in range(int(trial.old.split(".")[1]) + 1, int(trial.new.split(".")[1])):
        built = [int(path.suffix[1:]) for path in Path(cluster.vars["LAB"], "ctd").glob(f".v1.{minor}.*")]
        patch = max(built) if built else sys.exit(f"no patch of v1.{minor} is built: run build.sh for one")
        table = re.sub(rf'(minor = "v1.{minor}"\n.*?newest = )\d+', rf"\g<1>{patch}", table, count=1, flags=re.S)
    (cluster.folder / "tables").mkdir()
    (cluster.folder / "tables" / name).write_text(table)
    cluster.env["KUP_TABLES"] = str(cluster.folder / "tables")
    trial.upgrade("std/kubeadm-hops")


def patch(trial: Trial) -> None:
    """a patch, the way back, and the same patch together with the operating system"""
    trial.upgrade("std/kubeadm-patch")
    trial.run("std/rollback-worker", to=trial.old)
    trial.run("std/rollback-control-plane", to=trial.old, approve=[lambda: None])
    trial.expect(trial.old)
    boots = trial.boots()
    for node in trial.cluster.planes + trial.cluster.workers:
        trial.cluster.on(node, "touch /run/reboot-required")
    trial.upgrade("std/kubeadm-and-os")
    assert not boots & trial.boots(), "a node did not reboot"


def in_place(trial: Trial) -> None:
    """a patch upgrade without drains, which must not restart the web service's containers"""
    containers = ["get", "pods", "-l", "app=web", "-o", "jsonpath={..containerStatuses[*].containerID}"]
    before = trial.cluster.kubectl(*containers)
    trial.upgrade("std/kubeadm-patch", in_place="true")
    assert before and trial.cluster.kubectl(*containers) == before, "a container was replaced"


def downgrade(trial: Trial) -> None:
    """the next minor version, and back with the playbooks for going back"""
    trial.upgrade("std/kubeadm-minor")
    trial.run("std/rollback-worker", to=trial.old)
    trial.run("std/rollback-control-plane", to=trial.old, approve=[lambda: None])
    trial.expect(trial.old)
    images = trial.cluster.kubectl("get", "pods", "-A", "-l", "k8s-app=kube-proxy", "-o", "jsonpath={..spec.containers[*].image}")
    assert {image.split(":")[-1] for image in images.split()} == {trial.old}, f"kube-proxy has {images}"


def config(trial: Trial) -> None:
    """changes of the configuration of kubeadm: two that kup must refuse, and two that must keep each other's flags"""
    cluster = trial.cluster
    file = cluster.folder / "kubeadm.yaml"

    def write(**scheduler: object) -> dict[str, str]:
        file.write_text(json.dumps({"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "ClusterConfiguration", "scheduler": scheduler}))
        return {"from": str(file)}

    def stored() -> str:
        return cluster.kubectl("get", "configmap", "-n", "kube-system", "kubeadm-config", "-o", "jsonpath={.data}")

    verbose, profiling = [{"name": "v", "value": "3"}], [{"name": "profiling", "value": "false"}]
    trial.run("std/kubeadm-config", **write(extraArgs=verbose))

    before = stored()
    assert trial.start("std/kubeadm-config", **write(extraArgz=verbose)) != 0, "kup accepts a field that kubeadm does not know"
    assert trial.start("std/kubeadm-config", **write(extraArgs=profiling)) != 0, "kup removes a flag without a question"
    assert stored() == before, "a refused run has changed the ConfigMap"

    trial.run("std/kubeadm-config", omitted="keep", **write(extraArgs=profiling))
    for node in cluster.planes:
        manifest = cluster.on(node, "cat /etc/kubernetes/manifests/kube-scheduler.yaml")
        assert "--v=3" in manifest and "--profiling=false" in manifest, f"the scheduler of {node} lacks a flag"


def etcd(trial: Trial) -> None:
    """with LAYOUT=external-etcd: an upgrade, a backup, and the updates of the operating system"""
    trial.upgrade("std/kubeadm-minor")
    trial.run("std/etcd-backup")
    trial.run("std/os-patch")


def reboot(trial: Trial) -> None:
    """a reboot of all nodes"""
    boots = trial.boots()
    trial.run("std/node-reboot", always="true")
    assert not boots & trial.boots(), "a node did not reboot"


def containerd(trial: Trial) -> None:
    """containerd 2 on all nodes, and a reboot of all nodes"""
    cluster, release = trial.cluster, offer_containerd(trial.cluster)
    trial.run("std/containerd", release=release, package="containerd", soak="10s")
    runtimes = {node["status"]["nodeInfo"]["containerRuntimeVersion"] for node in cluster.nodes()}
    assert runtimes == {"containerd://" + release}, f"the nodes have {runtimes}"
    reboot(trial)


def nodes(trial: Trial) -> None:
    """a reboot of all nodes, a new machine for a worker, and a new key for the Secrets"""
    cluster, worker = trial.cluster, trial.cluster.workers[-1]
    reboot(trial)

    uid = ["get", "node", worker, "-o", "jsonpath={.metadata.uid}"]
    before = cluster.kubectl(*uid)
    trial.run("std/node-replace", old=worker, approve=[lambda: None])
    assert cluster.kubectl(*uid) != before, f"{worker} is still the old node"
    rotate_key(trial)


def rotate_key(trial: Trial) -> None:
    cluster, path = trial.cluster, "/etc/kubernetes/pki/encryption.yaml"

    def config(*names: str) -> str:
        keys = [{"name": name, "secret": name[0] * 43 + "="} for name in names]
        resources = [{"resources": ["secrets"], "providers": [{"aescbc": {"keys": keys}}, {"identity": {}}]}]
        return json.dumps({"apiVersion": "apiserver.config.k8s.io/v1", "kind": "EncryptionConfiguration", "resources": resources})

    for node in cluster.planes:
        flag = f"/- kube-apiserver$/a\\    - --encryption-provider-config={path}"
        cluster.on(node, f"cat > {path}; sed '{flag}' /etc/kubernetes/manifests/kube-apiserver.yaml > /root/new.yaml", text=config("old"))
        cluster.on(node, "mv /root/new.yaml /etc/kubernetes/manifests/kube-apiserver.yaml")
        cluster.on(node, "for i in $(seq 180); do pgrep -f encryption-provide[r] && curl -skf https://127.0.0.1:6443/readyz && exit; sleep 1; done; false")
    time.sleep(20)
    cluster.kubectl("create", "secret", "generic", "kept", "--from-literal=a=b")
    rounds = {"added": config("old", "new"), "first": config("new", "old"), "only": config("new")}
    for name, text in rounds.items():
        (cluster.folder / name).write_text(text)
    trial.run("std/encryption-key", path=path, **{name: f"file({name})" for name in rounds})
    assert cluster.kubectl("get", "secret", "kept", "-o", "jsonpath={.data.a}") == "Yg==", "the Secret is lost"
    etcd = "/etc/kubernetes/pki/etcd"
    read = f"etcdctl --cacert {etcd}/ca.crt --cert {etcd}/server.crt --key {etcd}/server.key get /registry/secrets/default/kept -w fields"
    stored = cluster.kubectl("-n", "kube-system", "exec", "etcd-" + cluster.planes[0], "--", *read.split())
    assert "k8s:enc:aescbc:v1:new:" in stored, "the Secret does not have the new key"


ROWS = {
    row.__name__.replace("_", "-"): row
    for row in [hop, hops, patch, etcd, reboot, containerd, nodes, applications, by_hand, then_by_hand, kills, way_back, worker_back]
    + [downgrade, config, bad_server, bad_worker, killed_drain, power_loss, lost_journal]
    + [whole_node, separate_runs, refused_runtime, bad_runtime, runtime_files]
    + [single_node, two_servers, ipv6, broken_failover, tutorial, hardened, first_try, own_steps, leader_moves]
    + [ubuntu_runtime, private_registry, single_node_runtime, own_repository]
    + [node_test, node_faults, upgrade_faults, gpu, runbook, commands, logs]
    + [bad_single_node, same_command, begun_by_hand, downgraded_by_hand, old_proxy, one_server]
    + [hidden_faults, rollout, pull_ahead, neglected, expired_quorum, lost_server, servers_first, in_place]
    + [calico_upgrade, calico_reboot, blocked_vxlan, bad_calico, audit_policy]
}
