"""Stands in for nodes that come and go, and for their kubelets. A pod has a state and an empty log, but no processes."""

import itertools
import time
from collections.abc import Callable
from pathlib import Path

import manifests
from api import Api, Json, later
from kubelets import LEASES, START, STOP, now
from observer import app_of
from serving import Server

KUBELET_PORT = 10250
PAUSE_IMAGE = "registry.k8s.io/pause:3.10"


def path_of(pod: Json) -> str:
    return f"/api/v1/namespaces/{pod['metadata']['namespace']}/pods/{pod['metadata']['name']}"


class Nodes:
    def __init__(self, api: Api, folder: Path) -> None:
        self.api = api
        self.folder = folder
        self.numbers = itertools.count(1)
        self.names: set[str] = set()
        # The nodes whose kubelet does not run, so that their leases become old.
        self.silent: set[str] = set()
        self.started: set[str] = set()
        self.stopped: set[str] = set()
        # The nodes that have started a test pod of kup.
        self.tested: set[str] = set()

        # A row replaces these two. They get the application and the node of a pod.
        self.start_time: Callable[[str, str], float] = lambda _app, _node: START
        self.crashes: Callable[[str, str], bool] = lambda _app, _node: False

        later(0, self.renew_leases)
        api.watch("/api/v1/pods", self.follow)

    def add(self, name: str, labels: dict[str, str], info: dict[str, str]) -> None:
        """Adds a node with these fields of `nodeInfo`, and waits until it takes pods."""
        address = f"127.0.1.{next(self.numbers)}"
        # The API server asks the kubelet for the log of a pod.
        Server(self.folder, address, KUBELET_PORT, lambda request: request.reply(200, {}))

        node = manifests.node(name)
        node["status"]["nodeInfo"] |= {"architecture": "amd64", "containerRuntimeVersion": "containerd://2.1.4", **info}
        node["metadata"]["labels"] |= {"kubernetes.io/os": node["status"]["nodeInfo"]["operatingSystem"], **labels}
        node["status"] |= {
            "addresses": [{"type": "InternalIP", "address": address}],
            "daemonEndpoints": {"kubeletEndpoint": {"Port": KUBELET_PORT}},
            "images": [{"names": [PAUSE_IMAGE]}],
        }
        spec = {"holderIdentity": name, "leaseDurationSeconds": 40, "renewTime": now(".%f")}
        metadata = {"namespace": "kube-node-lease", "name": name}
        self.api.create({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec})
        self.names.add(name)
        self.api.create(node)

        # A controller removes the taint of each new node.
        while self.api.send("GET", f"/api/v1/nodes/{name}")["spec"].get("taints"):
            time.sleep(0.5)

    def remove(self, name: str) -> None:
        self.names.remove(name)
        self.api.send("DELETE", f"/api/v1/nodes/{name}")
        self.api.send("DELETE", f"{LEASES}/{name}")

    def renew_leases(self) -> None:
        while True:
            for name in self.names - self.silent:
                self.api.send("PATCH", f"{LEASES}/{name}", {"spec": {"renewTime": now(".%f")}}, may_be_gone=True)
            time.sleep(5)

    def follow(self, event: str, pod: Json) -> None:
        uid = pod["metadata"]["uid"]
        node = pod["spec"].get("nodeName")
        if event == "DELETED" or node not in self.names or uid in self.stopped:
            return

        if "deletionTimestamp" in pod["metadata"]:
            self.stopped.add(uid)
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
            later(STOP, lambda: self.api.send("DELETE", path_of(pod), options, may_be_gone=True))
        elif uid not in self.started:
            self.started.add(uid)
            if pod["metadata"]["name"].startswith("kup-test-"):
                self.tested.add(node)
            later(self.start_time(app_of(pod), node), lambda: self.run(pod))

    def run(self, pod: Json) -> None:
        """Starts the container of a pod, and starts it again as long as it crashes."""
        restarts = 0
        while self.crashes(app_of(pod), pod["spec"]["nodeName"]) and pod["metadata"]["uid"] not in self.stopped:
            waiting = {"reason": "CrashLoopBackOff", "message": "back-off restarting failed container"}
            crash = {"terminated": {"exitCode": 1, "reason": "Error", "finishedAt": now()}}
            self.report(pod, {"ready": False, "restartCount": restarts, "state": {"waiting": waiting}, "lastState": crash})
            restarts += 1
            time.sleep(5)
        self.report(pod, {"ready": True, "restartCount": restarts, "state": {"running": {"startedAt": now()}}})

    def report(self, pod: Json, state: Json) -> None:
        uid = pod["metadata"]["uid"]
        if uid in self.stopped:
            return

        container = pod["spec"]["containers"][0]
        address = f"10.244.{int(uid[:2], 16)}.{int(uid[2:4], 16)}"
        status = {
            "phase": "Running",
            "podIP": address,
            "podIPs": [{"ip": address}],
            "conditions": [{"type": "Ready", "status": str(state["ready"]), "lastTransitionTime": now()}],
            "containerStatuses": [{"name": container["name"], "image": container["image"], "imageID": "", **state}],
        }
        self.api.send("PATCH", f"{path_of(pod)}/status", {"metadata": {"uid": uid}, "status": status}, may_be_gone=True)
