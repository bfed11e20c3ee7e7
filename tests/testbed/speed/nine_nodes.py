"""nine_nodes.py FOLDER ADDRESS TOKEN SEED KUP kup|script [address]: measures the drains of nine nodes. speed.sh starts it."""

import json
import random
import signal
import sys
import threading
import time
from collections import Counter
from pathlib import Path

import main as churn
import manifests
from api import Api, Json
from kubelets import path_of
from machines import Machines, QuickApi
from manifests import NAMESPACE, apart, template, workload
from observer import Observer, app_of, has_condition

PLAYBOOK = str(Path(__file__).with_name("workers.kup"))
NODES = [f"w{number}" for number in range(1, 10)]

# In seconds: the work on a drained node, and how long a pod must be Ready before it counts.
WORK = 5
SETTLE = 5


def applications(dice: random.Random) -> tuple[list[Json], dict[str, float]]:
    """Returns the objects of the cluster, and how many seconds each application needs to start."""
    objects = manifests.on_local_volumes("redis", ["w2", "w5", "w8"])
    del objects[-1]["spec"]["template"]["spec"]["volumes"]
    del objects[-1]["spec"]["template"]["spec"]["containers"][0]["volumeMounts"]
    objects.append(workload("Deployment", apart("ingress"), 2))
    starts: dict[str, float] = {"redis": 35, "ingress": 10}

    for number in range(13):
        objects.append(workload("Deployment", template(f"several{number}"), dice.choice([2, 2, 3])))
        starts[f"several{number}"] = dice.uniform(3, 10)
    for number in range(80):
        objects.append(workload("Deployment", template(f"single{number}"), 1))
        starts[f"single{number}"] = 30 if number % 10 == 0 else dice.uniform(3, 8)
    return objects, starts


def add_balancer(api: Api, has_address: bool) -> None:
    spec = {"type": "LoadBalancer", "selector": {"app": "ingress"}, "ports": [{"port": 80}]}
    api.create(manifests.manifest("v1", "Service", "ingress", spec))
    if has_address:
        status = {"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}}
        api.send("PATCH", f"/api/v1/namespaces/{NAMESPACE}/services/ingress/status", status)


class Script:
    """Has only kup's rule for each eviction: of several pods, all others must have been Ready for five seconds."""

    def __init__(self, api: Api, sizes: dict[str, int]) -> None:
        self.api = api
        self.sizes = sizes
        self.pods: dict[str, Json] = {}
        self.ready_since: dict[str, float] = {}
        self.evicted: set[str] = set()
        api.watch("/api/v1/pods", self.follow)

    def follow(self, event: str, pod: Json) -> None:
        uid = pod["metadata"]["uid"]
        if has_condition(pod, "Ready"):
            self.ready_since.setdefault(uid, time.monotonic())
        if event == "DELETED":
            del self.pods[uid]
        else:
            self.pods[uid] = pod

    def may_leave(self, uid: str, pod: Json) -> bool:
        steady = 0
        for other, its_pod in self.pods.copy().items():
            is_steady = self.ready_since.get(other, float("inf")) + SETTLE <= time.monotonic()
            steady += is_steady and other != uid and other not in self.evicted and app_of(its_pod) == app_of(pod)
        return uid not in self.ready_since or steady >= self.sizes[app_of(pod)] - 1

    def run(self) -> None:
        for node in NODES:
            self.api.send("PATCH", f"/api/v1/nodes/{node}", {"spec": {"unschedulable": True}})
            while left := {uid: pod for uid, pod in self.pods.copy().items() if pod["spec"].get("nodeName") == node}:
                for uid, pod in left.items():
                    if uid not in self.evicted and self.may_leave(uid, pod):
                        self.evicted.add(uid)
                        metadata = {"namespace": NAMESPACE, "name": pod["metadata"]["name"]}
                        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata}
                        self.api.send("POST", f"{path_of(pod)}/eviction", eviction)
                time.sleep(0.5)
            time.sleep(WORK)
            self.api.send("PATCH", f"/api/v1/nodes/{node}", {"spec": {"unschedulable": None}})


def print_parts(lines: str) -> None:
    """Prints where the time of a run has gone. Only one node at a time is before its last wait, so the parts add up."""
    events = [json.loads(line) for line in lines.splitlines()]
    parts: Counter[str] = Counter()
    since = 0
    for event in events:
        action = event.get("action")
        if action == "wait applications" or event["type"] not in ("attempt_started", "work_found", "step_done"):
            continue
        if event["type"] == "attempt_started":
            action = "wait applications"
        elif event["type"] == "work_found" and action == "drain":
            action = "the turn of a node"
        parts[action] += event["at"] - since
        since = event["at"]

    parts["the last wait"] = events[-1]["at"] - since
    print(", ".join(f"{name} {ms / 1000:.0f} s" for name, ms in parts.items()))


def main(folder: str, address: str, token: str, seed: str, program: str, tool: str, balancer: str = "") -> None:
    api = QuickApi(address, token)
    api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})
    for name in NODES:
        api.create(manifests.node(name))
    # Seeds with the same last digit have the same applications, so that kup and the script can run at the same time.
    objects, starts = applications(random.Random(int(seed) % 10))
    Machines(api, NODES, starts)
    observer = Observer(api)

    churn.wait_until("the nodes take pods", lambda: "not-ready" not in str(api.send("GET", "/api/v1/nodes")))
    for manifest in objects:
        api.create(manifest)
    add_balancer(api, balancer == "address")
    sizes = Counter({one["metadata"]["name"]: one["spec"]["replicas"] for one in objects if "replicas" in one["spec"]})
    script = Script(api, sizes)
    churn.wait_until("all pods are Ready", lambda: observer.ready() == sizes)
    time.sleep(SETTLE + 1)

    observer.begin()
    began = time.monotonic()
    if tool == "script":
        script.run()
    else:
        churn.LIMIT = 1200
        print_parts(churn.Kup(program, Path(folder)).enter(["run", PLAYBOOK, "--yes", "--json"], 0).stdout)
    ended = time.monotonic() - began
    churn.wait_until("all pods are Ready again", lambda: observer.ready() == sizes)
    recovered = time.monotonic() - began

    for app, size in sizes.items():
        churn.expect(observer.lowest[app] >= size - 1, f"{app} had only {observer.lowest[app]} of {size} ready pods")
    print(f"{tool}: {ended:.0f} s, and {recovered:.0f} s until all pods were Ready; no application lacked more than one pod")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    threading.excepthook = churn.fail
    main(*sys.argv[1:])
