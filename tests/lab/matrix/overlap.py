"""The row `overlap`: the next worker begins while a slow pod of the previous one starts."""

import json
from typing import Any

# The seconds until the slow pod of each worker is Ready.
SLOW = 70


def deployment(name: str, seconds: int, node: str | None) -> dict:
    probe = {"httpGet": {"path": "/healthz", "port": 8080}, "initialDelaySeconds": seconds, "periodSeconds": 1}
    container = {"name": "main", "image": "localhost/web:1", "args": ["web", "-drain", "1s"], "readinessProbe": probe}
    spec = {"containers": [container], "nodeSelector": {"kubernetes.io/hostname": node} if node else {}}
    pods = {"metadata": {"labels": {"app": name}}, "spec": spec}
    return {
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": pods},
    }


def install(cluster: Any) -> None:
    """Gives each worker a quick and a slow pod. Also adds a pod with `surge`, a finished one, and a load balancer with an address."""
    objects = [deployment("moving", 5, None)]
    objects[0]["metadata"]["annotations"] = {"kup.dev/surge": "true"}
    for node in cluster.workers:
        objects += [deployment(f"quick-{node}", 0, node), deployment(f"slow-{node}", SLOW, node)]
    cluster.kubectl("apply", "-f", "-", text=json.dumps({"apiVersion": "v1", "kind": "List", "items": objects}))

    on_first = json.dumps({"spec": {"nodeName": cluster.workers[0]}})
    cluster.kubectl("run", "finished", "--image=localhost/web:1", "--restart=Never", f"--overrides={on_first}", "--", "web", "-unknown")
    cluster.kubectl("expose", "deployment/moving", "--type=LoadBalancer", "--port=80", "--target-port=8080")
    address = json.dumps({"status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1"}]}}})
    cluster.kubectl("patch", "service/moving", "--subresource=status", "-p", address)
    cluster.kubectl("wait", "--for=condition=Available", "deployment", "--all", "--timeout=4m")


def overlap(trial: Any) -> None:
    """an upgrade in which the third worker begins while a slow pod of the second one starts"""
    cluster = trial.cluster
    install(cluster)
    trial.upgrade("std/kubeadm-minor")

    def place(kind: str, action: str, node: str) -> int:
        keys = [(event.get("type"), event.get("action"), event.get("node")) for event in trial.events]
        return keys.index((kind, action, node))

    canary, second, third = cluster.workers
    assert place("step_done", "wait applications", canary) < place("work_found", "drain", second), "kup has not waited for the canary"
    assert place("step_done", "uncordon", second) < place("work_found", "drain", third), "two workers were out of service"
    assert place("work_found", "drain", third) < place("step_done", "wait applications", second), f"{third} has waited for {second}"

    cluster.kubectl("wait", "--for=condition=Available", "deployment", "--all", "--timeout=0")
    assert "finished" not in cluster.kubectl("get", "pods", "-o", "name"), "the drain has left the finished pod"
    lowest = {line["workload"]: line["lowest"] for line in trial.status()["harm"]["workloads"]}
    assert "default/Deployment/moving" not in lowest, f"the application with `surge` has lost its pod: {lowest}"
