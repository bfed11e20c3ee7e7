"""Stands in for the kubelets. A pod has a state, but no processes."""

import time
from datetime import datetime, timezone

from api import Api, Json, later
from manifests import NAMESPACE

# In seconds: how long a pod needs to start and to stop, and how long the pods of some applications work.
START = 0.5
STOP = 0.5
WORK = {"build": 3, "report": 3}

LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"


def now(fraction: str = "") -> str:
    return datetime.now(timezone.utc).strftime(f"%Y-%m-%dT%H:%M:%S{fraction}Z")


def path_of(pod: Json) -> str:
    return f"/api/v1/namespaces/{NAMESPACE}/pods/{pod['metadata']['name']}"


class Kubelets:
    def __init__(self, api: Api, nodes: list[str]) -> None:
        self.api = api
        self.nodes = nodes
        self.started: set[str] = set()
        self.stopped: set[str] = set()

        for node in nodes:
            metadata = {"namespace": "kube-node-lease", "name": node}
            spec = {"holderIdentity": node, "leaseDurationSeconds": 40}
            api.create({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": metadata, "spec": spec})
        later(0, self.renew_leases)
        api.watch("/api/v1/pods", self.follow)

    def renew_leases(self) -> None:
        while True:
            for node in self.nodes:
                self.api.send("PATCH", f"{LEASES}/{node}", {"spec": {"renewTime": now(".%f")}})
            time.sleep(2)

    def follow(self, event: str, pod: Json) -> None:
        uid = pod["metadata"]["uid"]
        if event == "DELETED" or "nodeName" not in pod["spec"] or uid in self.stopped:
            return

        if "deletionTimestamp" in pod["metadata"]:
            self.stopped.add(uid)
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
            later(STOP, lambda: self.api.send("DELETE", path_of(pod), options, may_be_gone=True))
        elif uid not in self.started:
            self.started.add(uid)
            later(START, lambda: self.report(pod, "Running"))
            work = WORK.get(pod["metadata"]["labels"]["app"])
            if work:
                later(START + work, lambda: self.report(pod, "Succeeded"))

    def report(self, pod: Json, phase: str) -> None:
        uid = pod["metadata"]["uid"]
        if uid in self.stopped:
            return
        ready = {"type": "Ready", "status": str(phase == "Running"), "lastTransitionTime": now()}
        patch = {"metadata": {"uid": uid}, "status": {"phase": phase, "conditions": [ready]}}
        self.api.send("PATCH", f"{path_of(pod)}/status", patch, may_be_gone=True)
