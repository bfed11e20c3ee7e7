"""large_cluster.py FOLDER ADDRESS TOKEN PID NODES KUP...: counts the requests of a plan and of a run. speed.sh starts it."""

import os
import signal
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import main as churn
import manifests
from api import Api, Json
from counter import RequestCounter
from kubelets import now, path_of
from machines import Machines, QuickApi
from manifests import NAMESPACE, template, workload

PLAYBOOK = str(Path(__file__).with_name("workers.kup"))

# Each node has one pod of this many Deployments, and each Deployment has as many replicas.
PODS = 20
# The seconds that a pod needs to start.
START = 5
# How many nodes a run drains, and how many of them at the same time.
DRAINED = 40
BATCH = 10


class LargeApi(QuickApi):
    def watch(self, path: str, handle: Callable[[str, Json], None], first: str = "") -> None:
        """Leaves out the objects that exist, because the server ends a watch that is too far behind."""
        super().watch(path, handle, first or self.send("GET", f"{path}?limit=1")["metadata"]["resourceVersion"])


def owned_by(owner: Json) -> list[Json]:
    name, uid = owner["metadata"]["name"], owner["metadata"]["uid"]
    return [{"apiVersion": "apps/v1", "kind": owner["kind"], "name": name, "uid": uid, "controller": True}]


def add_application(api: Api, number: int, nodes: list[str]) -> None:
    """Creates a Deployment with its running pods. The controllers and the scheduler would need much longer."""
    deployment = api.create(workload("Deployment", template(f"app{number}"), PODS))
    pods = template(f"app{number}")
    pods["metadata"]["labels"]["pod-template-hash"] = "5d78c9869d"
    replicas = workload("ReplicaSet", pods, PODS)
    replicas["metadata"].update(name=f"app{number}-5d78c9869d", labels=pods["metadata"]["labels"], ownerReferences=owned_by(deployment))
    replicas = api.create(replicas)

    for index in range(PODS):
        name = f"{replicas['metadata']['name']}-{index}"
        metadata = {**pods["metadata"], "namespace": NAMESPACE, "name": name, "ownerReferences": owned_by(replicas)}
        spec = {**pods["spec"], "nodeName": nodes[(number + index * len(nodes) // PODS) % len(nodes)]}
        pod = api.create({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec})
        ready = {"type": "Ready", "status": "True", "lastTransitionTime": now()}
        api.send("PATCH", f"{path_of(pod)}/status", {"status": {"phase": "Running", "conditions": [ready]}})


def create_cluster(api: Api, nodes: list[str], controllers: int) -> None:
    api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})
    for name in nodes:
        api.create(manifests.node(name))
    churn.wait_until("the nodes take pods", lambda: "not-ready" not in str(api.send("GET", "/api/v1/nodes")))

    # Meanwhile, the controllers must not create pods of their own.
    os.kill(controllers, signal.SIGSTOP)
    try:
        with ThreadPoolExecutor(4) as threads:
            list(threads.map(lambda number: add_application(api, number, nodes), range(len(nodes))))
        Machines(api, nodes, {f"app{number}": START for number in range(len(nodes))})
    finally:
        os.kill(controllers, signal.SIGCONT)

    def are_available() -> bool:
        time.sleep(5)
        items = api.send("GET", "/apis/apps/v1/deployments")["items"]
        return all(one["status"].get("availableReplicas") == PODS for one in items)

    churn.wait_until("the controllers have seen all pods", are_available)


def print_counts(title: str, counter: RequestCounter, is_of_run: bool, share: int) -> None:
    keys = [key for key, _ in counter.requests.most_common() if key[0] == is_of_run and not key[1].endswith("/eviction")]
    requests = sum(counter.requests[key] for key in keys) / share
    print(f"{title}: {requests:.0f} requests, {sum(counter.bytes[key] for key in keys) / share / 1e6:.2f} MB")
    for key in keys:
        print(f"  {counter.requests[key] / share:8.1f} {counter.bytes[key] / share / 1e6:8.2f} MB  {key[1]}")


def main(folder: str, address: str, token: str, controllers: str, size: str, *programs: str) -> None:
    churn.LIMIT = 1200
    api = LargeApi(address, token)
    nodes = [f"w{number}" for number in range(int(size))]
    create_cluster(api, nodes, int(controllers))

    counter = RequestCounter(api)
    kubeconfig = Path(folder) / "kubeconfig"
    kubeconfig.write_text(kubeconfig.read_text().replace(f"https://{address}:6443", counter.url))

    for place, program in enumerate(programs):
        print(program)
        kup = churn.Kup(program, Path(folder))
        settings = [PLAYBOOK, "--set", f"batch={BATCH}"]
        counter.clear()
        kup.enter(["plan", *settings], 0)
        print_counts(f"a plan for {size} nodes", counter, False, 1)

        # Each program gets nodes that still have their pods.
        only = nodes[place * DRAINED : (place + 1) * DRAINED]
        counter.clear()
        began = time.monotonic()
        kup.enter(["run", *settings, "--only", ",".join(only), "--yes"], 0)
        print_counts(f"each of {len(only)} nodes in {time.monotonic() - began:.0f} s, without its evictions", counter, True, len(only))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    threading.excepthook = churn.fail
    main(*sys.argv[1:])
