"""shapes.py KUP FOLDER ADDRESS TOKEN TEXT: asks kup and the real scheduler whether the pods of w1 have room on w2. shapes.sh starts it."""

import json
import signal
import subprocess
import sys
import threading
import time
from dataclasses import dataclass, field
from pathlib import Path

import manifests
from api import Api, Json
from kubelets import Kubelets, path_of
from main import PLAYBOOK, Kup, fail, wait_until
from manifests import HOSTNAME, NAMESPACE

NODES = ["w1", "w2"]
PODS = f"/api/v1/namespaces/{NAMESPACE}/pods"
DRIVER = "test.example.com"

# For how many seconds the pods must not change, before a drain counts as blocked.
PATIENCE = 6


@dataclass
class Shape:
    name: str
    # Whether the scheduler has room for the evicted pods, without preempting a DaemonSet.
    has_room: bool
    objects: list[Json]
    # Whether kup must say that it cannot tell.
    is_unchecked: bool = False
    # The CPUs to which the pods of `web` are resized in place, by node.
    resized: dict[str, str] = field(default_factory=dict)


def container(name: str, cpu: str, **more: object) -> Json:
    return {"name": name, "image": "app:1", "resources": {"requests": {"cpu": cpu}}, **more}


def pods(name: str, cpu: str = "0", **more: object) -> Json:
    template = manifests.template(name)
    template["spec"] |= {"containers": [container("main", cpu)], **more}
    return template


def web(cpu: str = "0", kind: str = "Deployment", **more: object) -> list[Json]:
    """Returns four pods with a PDB. Each node has 8 CPUs, and gets two of them."""
    selector = {"matchLabels": {"app": "web"}}
    spread = {"maxSkew": 1, "topologyKey": HOSTNAME, "whenUnsatisfiable": "DoNotSchedule", "nodeTaintsPolicy": "Honor"}
    template = pods("web", cpu, topologySpreadConstraints=[spread | {"labelSelector": selector}], **more)
    return [manifests.workload(kind, template, 4), manifests.budget("web", maxUnavailable=1)]


def on(node: str, name: str, cpu: str = "0", **more: object) -> Json:
    return manifests.workload("Deployment", pods(name, cpu, nodeSelector={HOSTNAME: node}, **more), 1)


def single(cpu: str = "0", affinity: Json | None = None, **more: object) -> Json:
    """Returns one pod that starts on w1."""
    w1 = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": ["w1"]}]}
    preferred = {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, "preference": w1}]}}
    return manifests.workload("Deployment", pods("web", cpu, affinity=preferred | (affinity or {}), **more), 1)


def with_ports(own: str, other: str) -> list[Json]:
    def port(address: str) -> list[Json]:
        return [container("main", "0", ports=[{"containerPort": 80, "hostPort": 80, "hostIP": address}])]

    return [on("w2", "other", containers=port(other)), single(containers=port(own))]


def apart_in(namespaces: Json) -> list[Json]:
    rule = {"labelSelector": {"matchLabels": {"app": "other"}}, "topologyKey": HOSTNAME, "namespaceSelector": namespaces}
    return [on("w2", "other"), single(affinity={"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [rule]}})]


def beside_daemon_set(cpu: str) -> list[Json]:
    spec = {"selector": {"matchLabels": {"app": "logs"}}, "template": pods("logs", cpu)}
    return [manifests.manifest("apps/v1", "DaemonSet", "logs", spec), single("4", priorityClassName="high")]


def with_two_volumes_per_node() -> list[Json]:
    stateful_set, budget = web(kind="StatefulSet")
    size = {"storage": "1Gi"}
    claim = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": size}}
    stateful_set["spec"] |= {"podManagementPolicy": "Parallel", "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": claim}]}

    objects = []
    for node in NODES:
        spec: Json = {"drivers": [{"name": DRIVER, "nodeID": node, "allocatable": {"count": 2}}]}
        objects.append({"apiVersion": "storage.k8s.io/v1", "kind": "CSINode", "metadata": {"name": node}, "spec": spec})
    for name in (f"data-web-{index}" for index in range(4)):
        spec = {"capacity": size, "accessModes": ["ReadWriteOnce"], "csi": {"driver": DRIVER, "volumeHandle": name}}
        spec["claimRef"] = {"namespace": NAMESPACE, "name": name}
        objects.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec})
    return [*objects, stateful_set, budget]


def with_two_devices_per_node() -> list[Json]:
    objects = []
    for node in NODES:
        pool = {"name": node, "generation": 1, "resourceSliceCount": 1}
        spec = {"driver": DRIVER, "nodeName": node, "pool": pool, "devices": [{"name": "a"}, {"name": "b"}]}
        objects.append({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", "metadata": {"name": node}, "spec": spec})

    claim = {"spec": {"devices": {"requests": [{"name": "gpu", "exactly": {"deviceClassName": "any"}}]}}}
    objects.append(manifests.manifest("resource.k8s.io/v1", "ResourceClaimTemplate", "gpu", claim))
    return objects + web(resourceClaims=[{"name": "gpu", "resourceClaimTemplateName": "gpu"}])


def shapes() -> list[Shape]:
    sidecar, init = container("proxy", "2", restartPolicy="Always"), container("init", "2")
    gpu_memory = [container("main", "0", resources={"limits": {"nvidia.com/gpumem": "3000"}})]
    placeholders = [on(node, f"spare-{node}", "4", priorityClassName="spare") for node in NODES]
    return [
        Shape("container requests", False, web("4")),
        Shape("pod-level requests", False, web(resources={"requests": {"cpu": "4"}})),
        Shape("small pod-level requests", True, web(resources={"requests": {"cpu": "2"}})),
        Shape("init container after a sidecar", False, web(initContainers=[sidecar, init])),
        Shape("init container before a sidecar", True, web(initContainers=[init, sidecar])),
        Shape("resized up", True, web("1"), resized={"w1": "4", "w2": "3"}),
        Shape("resized down", False, web("4"), resized={"w1": "1", "w2": "3"}),
        Shape("placeholders", True, placeholders + web("2")),
        Shape("placeholders without preemption", False, placeholders + web("2", priorityClassName="polite")),
        Shape("host ports on two addresses", True, with_ports("10.0.0.1", "10.0.0.2")),
        Shape("host port on all addresses", False, with_ports("10.0.0.1", "0.0.0.0")),
        Shape("anti-affinity in all namespaces", False, apart_in({})),
        Shape("large DaemonSet", False, [on("w2", "other", "4", priorityClassName="high"), *beside_daemon_set("4")]),
        Shape("DaemonSet with room", True, beside_daemon_set("4")),
        Shape("anti-affinity in other namespaces", True, apart_in({"matchLabels": {"team": "a"}}), is_unchecked=True),
        Shape("ignored resource", True, web(containers=gpu_memory), is_unchecked=True),
        Shape("another scheduler", True, web("4", schedulerName="overcommit"), is_unchecked=True),
        Shape("resource claims", False, with_two_devices_per_node(), is_unchecked=True),
        Shape("CSI volume limit", False, with_two_volumes_per_node(), is_unchecked=True),
    ]


def all_pods(api: Api) -> list[Json]:
    found: list[Json] = api.send("GET", PODS)["items"]
    return found


def is_running(pod: Json) -> bool:
    return pod["status"]["phase"] == "Running" and "deletionTimestamp" not in pod["metadata"]


def web_on(api: Api, node: str) -> list[Json]:
    return [pod for pod in all_pods(api) if pod["metadata"]["labels"]["app"] == "web" and pod["spec"].get("nodeName") == node]


def create(api: Api, shape: Shape) -> None:
    wanted = 0
    for manifest in shape.objects:
        api.create(manifest)
        wanted += len(NODES) if manifest["kind"] == "DaemonSet" else manifest["spec"].get("replicas", 0)
        wait_until(f"the pods of `{shape.name}` run", lambda: sum(map(is_running, all_pods(api))) == wanted)  # noqa: B023

    for node, cpu in shape.resized.items():
        for pod in web_on(api, node):
            api.send("PATCH", f"{path_of(pod)}/resize", {"spec": {"containers": [container("main", cpu)]}})

    def is_counted() -> bool:
        budgets = api.send("GET", "/apis/policy/v1/poddisruptionbudgets")["items"]
        return all(budget["status"]["disruptionsAllowed"] for budget in budgets)

    wait_until("the PDB counts its pods", is_counted)


def forecast(kup: Kup) -> str:
    ran = subprocess.run([kup.program, "plan", PLAYBOOK, "--json"], cwd=kup.folder, env=kup.env, capture_output=True, text=True, check=False)
    with (kup.folder / "kup.log").open("a") as log:
        log.write(ran.stdout + ran.stderr)
    plan = next(line for line in map(json.loads, ran.stdout.splitlines()) if line["type"] == "plan")

    drain = next(drain for drain in plan["drains"] if drain["node"] == "w1")
    is_pending = any(short["why"] for short in drain["short"] if short["application"] == f"{NAMESPACE}/web")
    if drain["verdict"] == "blocked" or is_pending:
        return "no room"
    return "unchecked" if f"room for {NAMESPACE}/web was not checked" in ran.stdout else "room"


def drain(api: Api) -> bool:
    """Evicts the pods of `web` from w1. Returns whether they have all moved, and each DaemonSet has kept its pods."""

    def state() -> list[str]:
        needed = [pod for pod in all_pods(api) if pod["metadata"]["labels"]["app"] in ("web", "logs")]
        return sorted(pod["metadata"]["uid"] for pod in needed if is_running(pod))

    last, changed = state(), time.monotonic()
    wanted = len(last)
    api.send("PATCH", "/api/v1/nodes/w1", {"spec": {"unschedulable": True}})
    while time.monotonic() < changed + PATIENCE:
        left = web_on(api, "w1")
        for pod in filter(is_running, left):
            api.evict(pod)

        now = state()
        if not left and len(now) == wanted:
            return True
        if now != last:
            last, changed = now, time.monotonic()
        time.sleep(0.3)
    return False


def clear(api: Api) -> None:
    for kind in ("deployments", "statefulsets", "daemonsets"):
        api.send("DELETE", f"/apis/apps/v1/namespaces/{NAMESPACE}/{kind}")
    api.send("DELETE", f"/apis/policy/v1/namespaces/{NAMESPACE}/poddisruptionbudgets")
    wait_until("the pods are gone", lambda: not all_pods(api))
    api.send("PATCH", "/api/v1/nodes/w1", {"spec": {"unschedulable": False}})
    wait_until("the nodes take pods", lambda: "taints" not in api.send("GET", "/api/v1/nodes/w1")["spec"])


def compare(kup: Kup, api: Api, text: str) -> bool:
    api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})
    for name in NODES:
        api.create(manifests.node(name))
    Kubelets(api, NODES)
    for name, value, policy in [("high", 1000, None), ("spare", -10, None), ("polite", 0, "Never")]:
        priority = {"metadata": {"name": name}, "value": value, "preemptionPolicy": policy}
        api.send("POST", "/apis/scheduling.k8s.io/v1/priorityclasses", priority)
    api.send("POST", "/apis/resource.k8s.io/v1/deviceclasses", {"metadata": {"name": "any"}, "spec": {}})
    wait_until("the nodes take pods", lambda: "not-ready" not in json.dumps(api.send("GET", "/api/v1/nodes")))

    is_right = True
    print("| shape | kup | scheduler |\n| --- | --- | --- |")
    for shape in (shape for shape in shapes() if text in shape.name):
        create(api, shape)
        said, has_room = forecast(kup), drain(api)
        real = "room" if has_room else "no room"
        agrees = has_room == shape.has_room and said == ("unchecked" if shape.is_unchecked else real)
        print(f"| {shape.name} | {said} | {real} |{'' if agrees else ' wrong'}", flush=True)
        is_right &= agrees
        clear(api)
    return is_right


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    threading.excepthook = fail
    program, folder, address, token, wanted_text = sys.argv[1:]
    sys.exit(0 if compare(Kup(program, Path(folder)), Api(address, token), wanted_text) else 1)
