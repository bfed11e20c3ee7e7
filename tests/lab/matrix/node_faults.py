"""The rows in which a change breaks a node. kup must stop at the first such node, before it gets pods again."""

import contextlib
import json
import subprocess
from collections.abc import Callable, Iterator
from functools import partial

from cluster import HERE, Cluster
from control_plane import KILLED, PAUSED
from node_test import (
    REBOOT_LIMIT,
    abort_and_release,
    expect_done,
    is_step,
    start_reboot,
)
from own_steps import Problems
from planted import FAULTS, REBOOT, UPGRADE
from way_out import node_object

# The most seconds for one command of an upgrade.
UPGRADE_LIMIT = 1500
SCRIPT = "/root/fault.sh"
UNIT = "/etc/systemd/system/site.service"
DROP_IN = "/etc/systemd/system/kubelet.service.d/90-site.conf"
# With the `-`, a wrong script does not fail the unit. kup would stop for that, and not for the fault.
AT_BOOT = f"[Unit]\nBefore=containerd.service\n[Service]\nType=oneshot\nExecStart=-/bin/bash -e {SCRIPT}\n[Install]\nWantedBy=multi-user.target\n"


def plant(trial, name: str, playbook: str) -> None:
    cluster, fault = trial.cluster, FAULTS[name]
    is_new = f"kubelet --version | grep -qF {trial.new}"
    if fault.manifest:
        cluster.kubectl("apply", "-f", "-", text=fault.manifest)
    for node in fault.nodes:
        # The script removes itself. So it runs once, and shows that it has worked.
        cluster.on(node, f"cat > {SCRIPT}", text=f"{fault.plant}\nrm {SCRIPT}\n")
        if fault.at_once:
            cluster.on(node, f"bash -e {SCRIPT}")
        elif playbook == REBOOT:
            cluster.on(node, f"cat > {UNIT} && systemctl enable --quiet site", text=AT_BOOT)
        else:
            unit = f"[Service]\nExecStartPre=-/bin/sh -c '{is_new} && bash -e {SCRIPT}'\n"
            cluster.on(node, f"mkdir -p $(dirname {DROP_IN}) && cat > {DROP_IN} && systemctl daemon-reload", text=unit)
            # After an earlier fault, this node has its new kubelet already, and waits for its test.
            cluster.on(node, f"if {is_new}; then systemctl restart kubelet; fi")


def cure(cluster: Cluster, name: str) -> None:
    for node in FAULTS[name].nodes:
        cluster.on(node, f"rm -f {SCRIPT} {DROP_IN} {UNIT} /etc/systemd/system/*.wants/site.service && systemctl daemon-reload")
        cluster.on(node, FAULTS[name].cure)
    if FAULTS[name].manifest:
        cluster.kubectl("delete", "--ignore-not-found", "-f", "-", text=FAULTS[name].manifest)
    cluster.kubectl("wait", "--for=condition=Ready", "node", "--all", "--timeout=2m")


def set_balancer(cluster: Cluster, worker: str, state: str) -> None:
    """With the state `drain`, the load balancer of the web service sends no new request to a worker. `ready` ends this."""
    cluster.call(HERE / "balancer.sh", "web", worker, state)


class Lanes:
    """Follows the nodes through a run.

    It takes a drained worker out of the load balancer, as a cloud does. Otherwise a fault drops the requests that the
    node only forwards, until the health check fails, and kup cannot prevent this.

    It kills kup if the node `broken` passes its test. The run would then break the next node, and wait for long."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.broken: str | None = None

    def see(self, event: dict, kup: subprocess.Popen) -> None:
        node = event.get("node")
        if is_step(event, "step_done", "try-node") and node == self.broken:
            kup.kill()
        elif is_step(event, "step_done", "drain") and node in self.cluster.workers:
            set_balancer(self.cluster, node, "drain")
        elif is_step(event, "step_done", "uncordon") and node in self.cluster.workers:
            set_balancer(self.cluster, node, "ready")


@contextlib.contextmanager
def following_lanes(trial) -> Iterator[None]:
    trial.watcher = Lanes(trial.cluster)
    try:
        yield
    finally:
        trial.watcher = None
        for worker in trial.cluster.workers:
            set_balancer(trial.cluster, worker, "ready")


def nodes_from(cluster: Cluster, name: str) -> list[str]:
    """Returns the node at which a fault must stop the run, and all nodes whose turn is later."""
    order = cluster.planes + cluster.workers
    return order[order.index(FAULTS[name].nodes[0]) :]


def boot_id(cluster: Cluster, node: str) -> str:
    return cluster.on(node, "cat /proc/sys/kernel/random/boot_id")


def is_cordoned(cluster: Cluster, node: str) -> bool:
    return bool(node_object(cluster, node)["spec"].get("unschedulable"))


def expect_stop(trial, name: str, command: Callable[[], int], problems: Problems) -> int:
    """Enters a command of kup that the fault must stop, and records what happened. Returns the exit code."""
    cluster, first = trial.cluster, len(trial.events)
    node, *later = nodes_from(cluster, name)
    boots = {other: boot_id(cluster, other) for other in later}

    # The client of the whole row cannot tell which fault has failed a request.
    client = subprocess.Popen([HERE / "probe.sh", "web", "10000"], env=cluster.env, stdout=subprocess.PIPE)
    trial.watcher.broken = node
    try:
        code = command()
    finally:
        trial.watcher.broken = None
        client.terminate()
    web = json.loads(client.communicate()[0])

    events = trial.events[first:]
    failed = next((event for event in events if event.get("type") == "step_failed"), {})
    failure = failed.get("failure", {})
    is_found = code == PAUSED and is_step(failed, "step_failed", "try-node") and failed["node"] == node
    findings = [finding["finding"] for finding in failure.get("findings", [])]
    seen = {"node": node, "found": is_found, "step": failed.get("step"), "message": failure.get("message"), "findings": findings}
    trial.figures[name] = seen | {"requests": web["requests"], "failed_requests": web["failed"]}
    if code == PAUSED:
        trial.pauses.append(f"the fault {name}")

    def expect(is_met: object, text: str) -> None:
        problems.expect(is_met, f"{name}: {text}")

    expect(web["requests"] and not web["failed"], f"{web['failed']} of {web['requests']} web requests have failed")
    expect(not cluster.on(node, f"ls {SCRIPT} 2> /dev/null", check=False), f"`plant` has failed on {node}, or has not run")
    if any(is_step(event, "step_done", "try-node") and event["node"] == node for event in events):
        expect(False, f"{node} has passed its test")
        return code

    expect(is_found, f"the run ends with {code} at {seen['step']}, and does not pause at the test of {node}: {seen['message']}")
    expect(failure.get("culprit", {}).get("name") == node, f"the culprit is {failure.get('culprit')}")
    expect(any(finding.startswith("node-test@") for finding in findings), f"the findings are {findings}")
    expect(is_cordoned(cluster, node), f"{node} is not cordoned")
    drained = {event["node"] for event in events if is_step(event, "work_found", "drain")}
    for other in later:
        expect(other not in drained and not is_cordoned(cluster, other), f"{other} was drained")
        expect(boot_id(cluster, other) == boots[other], f"{other} was rebooted")
    return code


def stop_reboot(trial, name: str, problems: Problems) -> None:
    cluster, nodes = trial.cluster, nodes_from(trial.cluster, name)
    code = None
    try:
        plant(trial, name, REBOOT)
        code = expect_stop(trial, name, partial(start_reboot, trial, *nodes), problems)
        seen = trial.figures[name]
        if FAULTS[name].accept and seen["found"] and seen["findings"]:
            boot = boot_id(cluster, nodes[-1])
            code = trial.kup("resume", "--accept", seen["findings"][0], "--why", "the applications do not need it", "--yes")
            seen["accepted"] = code == 0 and boot_id(cluster, nodes[-1]) != boot
            problems.expect(seen["accepted"], f"{name}: after one --accept, the run ends with {code} or does not reboot {nodes[-1]}")
    finally:
        cure(cluster, name)
        # A resume would cost the reboot of the other nodes.
        if code != 0:
            abort_and_release(trial)

    if code == 0:
        expect_done(trial, code)
    cluster.kubectl("rollout", "status", "deployment/web", "--timeout=3m")
    cordoned = [node for node in nodes if is_cordoned(cluster, node)]
    assert not cordoned, f"{cordoned} are still cordoned at the end"


def faults_of(trial, playbook: str) -> list[str]:
    return trial.selected([name for name, fault in FAULTS.items() if playbook in fault.playbooks])


def node_faults(trial) -> None:
    """each fault of planted.py begins in a reboot, and kup stops at the first node"""
    problems, trial.limit = Problems(), REBOOT_LIMIT
    for name in faults_of(trial, REBOOT):
        with problems.part(name), following_lanes(trial):
            stop_reboot(trial, name, problems)
    assert not problems.texts, "; ".join(problems.texts)


def upgrade_faults(trial) -> None:
    """the faults of planted.py stop one `kup upgrade`, one after another; after the last cure, the upgrade ends"""
    cluster, problems, trial.limit = trial.cluster, Problems(), UPGRADE_LIMIT
    settings = [f"--set={name}={value}" for name, value in trial.upgrade_parameters().items() if name != "target"]
    command = partial(trial.kup, "upgrade", trial.new, "--yes", *settings)
    # The run reaches the nodes in this order.
    names = sorted(faults_of(trial, UPGRADE), key=lambda name: -len(nodes_from(cluster, name)))

    with problems.part("the upgrade"), following_lanes(trial):
        for name in names:
            node = FAULTS[name].nodes[0]
            if any(is_step(event, "step_done", "try-node") and event["node"] == node for event in trial.events):
                problems.expect(False, f"{name}: not tried, because {node} has passed its test already")
                continue
            try:
                plant(trial, name, UPGRADE)
                code = expect_stop(trial, name, command, problems)
            finally:
                cure(cluster, name)
            assert code in (PAUSED, KILLED), f"it ends with {code} at the fault {name}"
            command = partial(trial.kup, "resume", "--yes")

        code = command()
        assert code == 0, f"it ends with {code} after the last cure: {trial.status().get('causes')}"
        trial.passed.append("std/kubeadm-minor")
        trial.expect(trial.new)
    assert not problems.texts, "; ".join(problems.texts)
