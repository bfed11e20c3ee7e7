"""The scenarios `hidden-faults`, `rollout` and `pull-ahead`: kup evicts only pods that can come back, and stops when the
cluster regresses. If both versions are the same, they only drain the workers, which is much faster."""

import json
import os
import subprocess
import time
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

import addons
from cluster import HERE, Cluster
from control_plane import PAUSED
from node_faults import UPGRADE_LIMIT, is_cordoned
from node_test import is_step
from own_steps import Problems
from package_sources import BLOCKED
from registry import Registry

DRAIN = str(HERE / "matrix/drain.kup")
IMAGE_MEGABYTES = 200
REGISTRY_MEGABITS = 100
NODE_PORT = 30081


@dataclass
class HiddenFault:
    # The text by which kup must identify the cause.
    sign: str
    plant: Callable[[], object]
    cure: Callable[[], object]


def faults_of(trial: Any, registry: Registry) -> dict[str, HiddenFault]:
    def in_addon(name: str, sign: str, **variables: str) -> HiddenFault:
        configure = partial(addons.configure, trial.cluster, name)
        return HiddenFault(sign, partial(configure, **variables), configure)

    faults = {
        "expired-certificate": in_addon("policy", "certificate has expired", CERT_LIFETIME="-720h"),
        "deleted-image": HiddenFault(registry.image("legacy"), partial(registry.delete, "legacy"), partial(registry.push, "legacy", "labsrv")),
    }
    if trial.old != trial.new:
        minor = trial.old.split(".")[1]
        faults["aggregated-api"] = in_addon("metrics", addons.API_SERVICE, MAX_MINOR=minor)
        faults["operator"] = in_addon("operator", "addons/operator", MAX_MINOR=minor)
    return {name: faults[name] for name in trial.selected(faults)}


def playbook(trial: Any) -> list[str]:
    """Returns the playbook with its settings, as arguments for kup."""
    if trial.old == trial.new:
        return [DRAIN]
    return ["std/kubeadm-minor", *(f"--set={name}={value}" for name, value in trial.upgrade_parameters().items())]


def start(trial: Any) -> int:
    return trial.kup("run", *playbook(trial), "--yes")


def expect_done(trial: Any, code: int) -> None:
    assert code == 0, f"kup exits with {code}: {stop_reason(trial, code)}"
    trial.expect(trial.new)
    missing = addons.without_sidecar(trial.cluster)
    assert not missing, f"{missing} have no sidecar"
    if trial.old != trial.new:
        trial.passed.append("std/kubeadm-minor")


def stop_reason(trial: Any, code: int) -> str:
    """Returns why kup has refused the plan or paused the run, as JSON. Also prints what a user would see at a pause."""
    if code == BLOCKED:
        return json.dumps(json.loads(trial.cluster.kup("plan", *playbook(trial)).communicate()[0])["blockers"])
    print(trial.cluster.kup("status", as_text=True).communicate()[0], flush=True)
    return json.dumps(trial.status()["causes"])


def running_applications(cluster: Cluster) -> set[str]:
    pods = addons.pods(cluster, "shop", "login", "legacy", *addons.MESHED)
    return {pod["metadata"]["name"] for pod in pods if pod["status"]["phase"] == "Running" and "deletionTimestamp" not in pod["metadata"]}


class SidecarCheck:
    """Checks the sidecars after each worker, because the next drain would replace a pod that has none."""

    def __init__(self, cluster: Cluster, problems: Problems) -> None:
        self.cluster, self.problems = cluster, problems

    def see(self, event: dict, _: subprocess.Popen) -> None:
        if is_step(event, "step_done", "uncordon") and event["node"] in self.cluster.workers:
            missing = addons.without_sidecar(self.cluster)
            self.problems.expect(not missing, f"{missing} have no sidecar after the drain of {event['node']}")


def hidden_faults(trial: Any) -> None:
    """an expired webhook certificate, a deleted image, an aggregated API and an operator stop one upgrade before any worker is drained"""
    cluster, problems = trial.cluster, Problems()
    trial.limit, trial.watcher = UPGRADE_LIMIT, SidecarCheck(cluster, problems)
    trial.settings["recovery_timeout"] = "90s"
    with problems.part("the run"), Registry(cluster) as registry:
        addons.install(cluster, registry)
        for node in cluster.workers[1:]:
            cluster.on(node, f"crictl rmi {registry.image('legacy')}", check=False)
        faults = faults_of(trial, registry)
        for fault in faults.values():
            fault.plant()
        before = running_applications(cluster)

        # Like a user, cure only what kup reports, and continue.
        code = start(trial)
        while faults:
            assert code in (BLOCKED, PAUSED), f"kup exits with {code} despite {list(faults)}"
            reason = stop_reason(trial, code)
            found = [name for name, fault in faults.items() if fault.sign in reason]
            assert found, f"kup stops for none of {list(faults)}: {reason}"
            problems.expect(running_applications(cluster) == before, f"{found}: an application has lost a pod")
            problems.expect(not any(is_cordoned(cluster, node) for node in cluster.workers), f"{found}: a worker is cordoned")

            failed = [event["step"] for event in trial.events if event.get("type") == "step_failed"]
            for name in found:
                trial.figures[name] = {"step": failed[-1] if code == PAUSED else "plan"}
                faults.pop(name).cure()
            if code == PAUSED:
                trial.pauses.append(", ".join(found))
            code = trial.kup("resume", "--yes") if code == PAUSED else start(trial)
        expect_done(trial, code)
    assert not problems.texts, "; ".join(problems.texts)


class Team:
    """Changes its applications just before each checkpoint: it rolls out two of them, and once deletes and scales down others."""

    def __init__(self, cluster: Cluster) -> None:
        self.kubectl = partial(cluster.call, HERE / "op", "kubectl", "-n", "shop", check=False)
        self.rollouts = 0

    def see(self, event: dict, _: subprocess.Popen) -> None:
        if is_step(event, "attempt_started", "try-node"):
            self.rollouts += self.kubectl("rollout", "restart", "deployment/rolling", "deployment/recreated").count("restarted")
            self.kubectl("delete", "--ignore-not-found", "--wait=false", "deployment/retired")
            self.kubectl("scale", "--replicas=1", "deployment/shrinking")


def install_team_applications(cluster: Cluster) -> None:
    """Also adds what a careless dry run would trip over: a StatefulSet with a claim template, in a namespace with a full quota."""
    recreated = addons.deployment("recreated", startup_seconds=10)
    recreated["spec"]["strategy"] = {"type": "Recreate"}
    others = [addons.deployment("rolling", 2, startup_seconds=5), addons.deployment("retired"), addons.deployment("shrinking", 2)]
    addons.apply(cluster, "shop", recreated, *others)

    node = (cluster.planes + cluster.workers)[-1]
    cluster.on(node, "mkdir -p /mnt/notes")
    addons.apply(cluster, "notes", addons.resource("v1", "ResourceQuota", "full", spec={"hard": {"pods": "1"}}))
    cluster.kubectl("-n", "notes", "apply", "-f", "-", text=(HERE / "matrix/local-volume.yaml").read_text().replace("NODE", node))
    cluster.kubectl("-n", "notes", "rollout", "status", "statefulset/notes", "--timeout=3m")


def rollout(trial: Any) -> None:
    """the same add-ons are healthy, and a team rolls out, scales and deletes applications; the upgrade does not stop"""
    cluster, team = trial.cluster, Team(trial.cluster)
    trial.limit, trial.watcher = UPGRADE_LIMIT, team
    if not cluster.workers:
        cluster.kubectl("patch", "node", *cluster.planes, "-p", '{"spec": {"taints": []}}')
    with Registry(cluster) as registry:
        addons.install(cluster, registry)
        install_team_applications(cluster)
        expect_done(trial, start(trial))
    trial.figures["team"] = {"rollouts": team.rollouts}
    assert team.rollouts or trial.old == trial.new, "no rollout has started"


def downtime(trial: Any, registry: Registry, name: str, **settings: str) -> float:
    """Drains the node of a single pod with a large, new image. Returns for how many seconds its Service has failed."""
    cluster = trial.cluster
    addons.remove_workloads(cluster)
    padding = cluster.folder / "padding"
    padding.write_bytes(os.urandom(IMAGE_MEGABYTES * 1_000_000))
    image = registry.push(name, "labsrv", f"bin:{padding}:/padding")
    padding.unlink()
    spec = {"type": "NodePort", "selector": {"app": name}, "ports": [{"port": 8080, "nodePort": NODE_PORT}]}
    with addons.on_first_worker(cluster):
        addons.apply(cluster, "shop", addons.resource("v1", "Service", name, spec=spec), addons.deployment(name, image=image))
    # kube-proxy needs a moment for the new endpoint.
    time.sleep(3)

    url = f"http://{cluster.planes[0]}:{NODE_PORT}/"
    client = subprocess.Popen([HERE / "probe.sh", url, "10000"], env=cluster.env, stdout=subprocess.PIPE)
    try:
        code = trial.start(DRAIN, **settings)
    finally:
        client.terminate()
    assert code == 0, f"kup exits with {code}: {stop_reason(trial, code)}"
    # The client sends 20 requests a second.
    return round(json.loads(client.communicate()[0])["failed"] / 20, 1)


def pull_ahead(trial: Any) -> None:
    """the downtime of a single pod in a drain, with and without the image pull before its eviction"""
    cluster = trial.cluster
    trial.limit, trial.options = UPGRADE_LIMIT, ["--only", cluster.workers[0]]
    with Registry(cluster) as registry:
        registry.limit(REGISTRY_MEGABITS)
        # No node may have these images from an earlier run.
        suffix = int(time.time())
        with_pull = downtime(trial, registry, f"pulled-{suffix}")
        without_pull = downtime(trial, registry, f"unpulled-{suffix}", turn_off="image_pull")
    trial.figures["downtime"] = {"with_pull": with_pull, "without_pull": without_pull, "megabytes": IMAGE_MEGABYTES, "megabits": REGISTRY_MEGABITS}
    assert with_pull < without_pull, "the pull does not shorten the downtime"
