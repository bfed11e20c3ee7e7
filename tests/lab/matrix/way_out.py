"""The rows of the matrix in which something breaks. They enter only commands that kup has printed."""

import json
import shlex
import shutil
import subprocess
import threading
import time
from itertools import pairwise
from typing import Self

from cluster import HERE
from control_plane import KILLED, PAUSED, expect_in_service

DROP_IN = "/etc/systemd/system/kubelet.service.d/90-refuse.conf"
REFUSAL = "error: this host does not allow the new kubelet"
# How long a node is without power, in seconds.
OUTAGE = 60


def printed(trial, start: str, word: str = "") -> str:
    """Returns the next command of the last run that begins with `start`, and has a word."""
    commands = trial.status()["next"]
    fitting = [command for command in commands if command.startswith(start) and word in command]
    assert fitting, f"kup proposes no `{start} {word}`, only {commands}"
    return fitting[0]


def enter(trial, command: str) -> int:
    return trial.kup(*shlex.split(command)[1:], "--yes")


def start_upgrade(trial) -> int:
    return trial.start("std/kubeadm-minor", **trial.upgrade_parameters())


def node_object(cluster, node: str) -> dict:
    return json.loads(cluster.kubectl("get", "node", node, "-o", "json"))


def kubelet_of(cluster, node: str) -> str:
    """Returns the version of a kubelet that is installed and runs."""
    return cluster.on(node, "systemctl is-active --quiet kubelet && kubelet --version").split()[-1]


def refuse_new_kubelet(trial, node: str) -> None:
    """Lets the unit of the kubelet fail with the new version. No check before the upgrade can see this."""
    test = f"if kubelet --version | grep -q {trial.new}; then echo {REFUSAL} >&2; exit 1; fi"
    unit = f"[Service]\nExecStartPre=/bin/sh -c '{test}'\n"
    trial.cluster.on(node, f"mkdir -p $(dirname {DROP_IN}) && cat > {DROP_IN} && systemctl daemon-reload", text=unit)


def expect_pause_at(trial, code: int, node: str) -> None:
    assert code == PAUSED, f"the run ends with {code}, and does not pause"
    causes = json.dumps(trial.status()["causes"])
    assert node in causes and REFUSAL in causes, f"the pause does not name {node} and its error: {causes}"
    trial.pauses.append(f"the new kubelet of {node} does not start")


def healthy_members(cluster) -> int:
    """Asks each member of etcd itself."""
    certificates = "/etc/kubernetes/pki/etcd"
    tls = f"--cacert {certificates}/ca.crt --cert {certificates}/server.crt --key {certificates}/server.key"
    answers = [cluster.on(node, f"curl -sm5 {tls} https://127.0.0.1:2379/health", check=False) for node in cluster.planes]
    return sum('"health":"true"' in answer for answer in answers)


class Sampler:
    """Calls a function every half second, while the `with` block lasts."""

    def __init__(self, sample) -> None:
        self.sample = sample
        self.values: list[tuple[float, object]] = []
        self.stop = threading.Event()
        self.thread = threading.Thread(target=self.repeat, daemon=True)

    def repeat(self) -> None:
        while not self.stop.wait(0.5):
            self.values.append((time.monotonic(), self.sample()))

    def __enter__(self) -> Self:
        self.thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.stop.set()
        self.thread.join()


def get(cluster, path: str) -> dict | None:
    """Reads from the API with the certificate of the probes. Returns `None` if it does not answer."""
    files = [word for name in ["cacert", "cert", "key"] for word in [f"--{name}", cluster.folder / name]]
    answer = cluster.call(HERE / "op", "curl", "-sfm2", "--connect-timeout", "1", *files, f"https://{cluster.vars['API']}:6443{path}", check=False)
    return json.loads(answer) if answer.rstrip().endswith("}") else None


def longest_gap(api: Sampler) -> float:
    """Returns the most seconds without an answer, also at the start and at the end."""
    times = [api.values[0][0], *(at for at, answer in api.values if answer), api.values[-1][0]]
    return round(max(later - earlier for earlier, later in pairwise(times)), 1)


def repair_and_resume(trial, node: str) -> None:
    trial.cluster.on(node, f"rm {DROP_IN} && systemctl daemon-reload")
    assert enter(trial, printed(trial, "kup resume")) == 0, "the run does not end after the repair"
    trial.passed.append("std/kubeadm-minor")
    trial.expect(trial.new)


def bad_server(trial) -> None:
    """the new kubelet of the second control plane node does not start; after its repair, the run ends"""
    cluster, node = trial.cluster, trial.cluster.planes[1]
    refuse_new_kubelet(trial, node)
    with Sampler(lambda: get(cluster, "/api/v1/namespaces/default")) as api:
        expect_pause_at(trial, start_upgrade(trial), node)

    gap = longest_gap(api)
    trial.figures["pause"] = {"healthy_members": healthy_members(cluster), "longest_api_gap": gap}
    assert trial.figures["pause"]["healthy_members"] == len(cluster.planes), "a member of etcd is not healthy at the pause"
    assert gap < 15, f"the API did not answer for {gap:.0f} s"
    assert kubelet_of(cluster, node) == trial.old, f"{node} does not run its old kubelet"
    cluster.on(node, "curl -skf https://127.0.0.1:6443/readyz")
    repair_and_resume(trial, node)


def bad_worker(trial) -> None:
    """the new kubelet of the last worker does not start, and this worker goes back alone"""
    cluster, node = trial.cluster, trial.cluster.workers[-1]
    refuse_new_kubelet(trial, node)
    holds = cluster.on(node, "apt-mark showhold")
    expect_pause_at(trial, start_upgrade(trial), node)

    code = enter(trial, printed(trial, "kup rollback", f"--node {node}"))
    assert code in (0, PAUSED), f"the rollback of {node} ends with {code}"
    assert enter(trial, printed(trial, "kup resume", f"--without {node}")) == 0, f"the run does not end without {node}"

    for other in cluster.planes + cluster.workers:
        wanted = trial.old if other == node else trial.new
        state = node_object(cluster, other)
        assert kubelet_of(cluster, other) == state["status"]["nodeInfo"]["kubeletVersion"] == wanted, f"{other} lacks {wanted}"
        assert not state["spec"].get("unschedulable"), f"{other} is cordoned"
    assert cluster.on(node, "apt-mark showhold") == holds, f"{node} has other holds"
    cluster.kubectl("wait", "--for=condition=Ready", f"node/{node}", "--timeout=10s")
    trial.passed.append("std/kubeadm-minor")


def ready_pods(cluster) -> int | None:
    """Returns the number of ready pods of the database, or `None` if the API does not answer."""
    pods = get(cluster, "/api/v1/namespaces/default/pods?labelSelector=app%3Ddb")
    if pods is None:
        return None
    staying = [pod for pod in pods["items"] if "deletionTimestamp" not in pod["metadata"]]
    conditions = [condition for pod in staying for condition in pod["status"].get("conditions", [])]
    return sum(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)


class Once:
    """Calls a function in a thread at the first event of a type for a step whose key contains some words."""

    def __init__(self, event_type: str, words: list[str], act) -> None:
        self.event_type, self.words, self.act = event_type, words, act
        self.thread: threading.Thread | None = None

    def see(self, event: dict, kup: subprocess.Popen) -> None:
        is_due = event.get("type") == self.event_type and all(word in event.get("step", "") for word in self.words)
        if is_due and not self.thread:
            self.thread = threading.Thread(target=self.act, args=[kup], daemon=True)
            self.thread.start()


def killed_drain(trial) -> None:
    """kup is killed between two rounds of a drain, and the slow database keeps a ready pod"""
    cluster, node = trial.cluster, trial.cluster.workers[-1]
    # Both pods of the database start on one worker.
    cluster.kubectl("cordon", *cluster.workers[:-1])
    cluster.kubectl("apply", "-f", HERE / "matrix/applications.yaml", "--selector=part=database")
    cluster.kubectl("wait", "--for=jsonpath={.status.readyReplicas}=2", "statefulset/db", "--timeout=5m")
    cluster.kubectl("uncordon", *cluster.workers[:-1])

    def kill_after_first_round(kup: subprocess.Popen) -> None:
        while kup.poll() is None and ready_pods(cluster) != 1:
            time.sleep(0.5)
        time.sleep(5)
        kup.kill()

    trial.watcher = Once("work_found", [f"/{node}/", "drain"], kill_after_first_round)
    with Sampler(lambda: ready_pods(cluster)) as database:
        code = start_upgrade(trial)
        assert code == KILLED, f"the run ends with {code} before the kill"
        trial.pauses.append("kup was killed")
        assert "db-" in cluster.kubectl("get", "pods", f"--field-selector=spec.nodeName={node}"), "the drain had no second round"
        code = enter(trial, printed(trial, "kup resume"))

    lowest = min(ready for _, ready in database.values if ready is not None)
    trial.figures["database"] = {"lowest_ready": lowest}
    assert (code, lowest) == (0, 1), f"the run ends with {code}, and the database had {lowest} ready pods"
    trial.passed.append("std/kubeadm-minor")
    trial.expect(trial.new)


def power_loss(trial) -> None:
    """the first worker loses power for 60 s during its own turn, and the run ends without a person"""
    cluster, node = trial.cluster, trial.cluster.workers[0]

    def switch_off_and_on(_: subprocess.Popen) -> None:
        cluster.call(HERE / "node.sh", "kill", node)
        time.sleep(OUTAGE)
        cluster.call(HERE / "node.sh", "start", node)

    boot = node_object(cluster, node)["status"]["nodeInfo"]["bootID"]
    trial.watcher = Once("step_done", [f"/{node}/", "drain"], switch_off_and_on)
    trial.upgrade("std/kubeadm-minor")
    assert node_object(cluster, node)["status"]["nodeInfo"]["bootID"] != boot, f"{node} has not lost its power"


def lost_journal(trial) -> None:
    """a run is aborted while a control plane node is out of service, and its journal is deleted; std/release returns all"""
    cluster, node = trial.cluster, trial.cluster.planes[0]

    def state() -> dict:
        found = node_object(cluster, node)
        marks = {**found["metadata"]["labels"], **found["metadata"]["annotations"]}
        own = {name for name in marks if "kup.dev" in name or "exclude-from" in name or "autoscaler" in name}
        return {"marks": own, "spec": found["spec"], "holds": cluster.on(node, "apt-mark showhold")}

    before = state()
    trial.watcher = Once("work_began", [f"/{node}/", "install#2"], lambda kup: kup.kill())
    code = start_upgrade(trial)
    assert code == KILLED, f"the run ends with {code} before the kill"
    trial.pauses.append("kup was killed")
    trial.kup("abort", "--why", "the window is over", "--yes")
    release = printed(trial, "kup run std/release")
    assert state() != before and cluster.on(node, "ls /var/lib/kup/out-of-service"), f"{node} is in service already"

    shutil.rmtree(cluster.folder / "state")
    # The killed process has not released the lock.
    time.sleep(OUTAGE)
    assert trial.start("std/validate") != 0, "std/validate does not find the leftovers"
    assert enter(trial, release) == 0, "std/release fails"
    assert state() == before, f"{node} has {state()}, and had {before}"
    expect_in_service(trial)
    trial.passed.append("std/release")
