"""A cluster with the traits of one that runs popular software."""

from api import Json

VERSION = "v1.34.3"
WORKERS = ["w1", "w2", "w3"]
NAMESPACE = "shop"
HOSTNAME = "kubernetes.io/hostname"

# The applications with one replica and an emptyDir, by its path.
WITH_DATA = {"prometheus": "/prometheus", "grafana": "/var/lib/grafana"}
WITH_SCRATCH = {f"operator{number}": "/tmp" for number in range(1, 15)}


def manifest(version: str, kind: str, name: str, spec: Json) -> Json:
    return {"apiVersion": version, "kind": kind, "metadata": {"namespace": NAMESPACE, "name": name}, "spec": spec}


def node(name: str) -> Json:
    room = {"cpu": "8", "memory": "16Gi", "pods": "110"}
    status = {
        "capacity": room,
        "allocatable": room,
        "conditions": [{"type": "Ready", "status": "True"}],
        "nodeInfo": {"kubeletVersion": VERSION, "operatingSystem": "linux"},
    }
    return {"apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": {HOSTNAME: name}}, "status": status}


def template(name: str, emptydir: str = "", **more: object) -> Json:
    container: Json = {"name": "main", "image": "app:1"}
    spec: Json = {"containers": [container], **more}
    if emptydir:
        container["volumeMounts"] = [{"name": "files", "mountPath": emptydir}]
        spec["volumes"] = [{"name": "files", "emptyDir": {}}]
    return {"metadata": {"labels": {"app": name}}, "spec": spec}


def workload(kind: str, pods: Json, replicas: int, **more: object) -> Json:
    labels = pods["metadata"]["labels"]
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": pods, **more}
    return manifest("apps/v1", kind, labels["app"], spec)


def budget(name: str, **limit: object) -> Json:
    return manifest("policy/v1", "PodDisruptionBudget", name, {"selector": {"matchLabels": {"app": name}}, **limit})


def apart(name: str) -> Json:
    rule = {"labelSelector": {"matchLabels": {"app": name}}, "topologyKey": HOSTNAME}
    return template(name, affinity={"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [rule]}})


def on_local_volumes(name: str, nodes: list[str]) -> list[Json]:
    """Returns a StatefulSet that has one pod on each of these nodes, and its volumes."""
    size = {"storage": "1Gi"}
    modes = ["ReadWriteOnce"]

    manifests = []
    for index, host in enumerate(nodes):
        term = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [host]}]}
        spec = {
            "capacity": size,
            "accessModes": modes,
            "local": {"path": f"/srv/{name}"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}},
            "claimRef": {"namespace": NAMESPACE, "name": f"data-{name}-{index}"},
        }
        manifests.append({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": f"{name}-{index}"}, "spec": spec})

    claim = {"metadata": {"name": "data"}, "spec": {"accessModes": modes, "resources": {"requests": size}}}
    pods = template(name, "/dev/shm")
    manifests.append(workload("StatefulSet", pods, len(nodes), volumeClaimTemplates=[claim], podManagementPolicy="Parallel"))
    return manifests


def build() -> Json:
    """Returns a pod as a CI runner starts it."""
    pod = template("build", "/builds", restartPolicy="Never")
    pod["metadata"].update(namespace=NAMESPACE, generateName="build-")
    return {"apiVersion": "v1", "kind": "Pod", **pod}


def applications() -> list[Json]:
    # Its budget never allows an eviction, unless a second pod starts first.
    activator = workload("Deployment", template("activator"), 1)
    activator["metadata"]["annotations"] = {"kup.dev/surge": "true"}

    report = {"spec": {"template": template("report", "/tmp", restartPolicy="OnFailure")}}
    reindex = {"backoffLimit": 0, "template": template("reindex", restartPolicy="Never")}
    with_emptydirs = [workload("Deployment", template(name, path), 1) for name, path in (WITH_DATA | WITH_SCRATCH).items()]
    return [
        *on_local_volumes("db", ["w2", "w3"]),
        *on_local_volumes("vault", ["w1"]),
        workload("Deployment", template("web"), 4),
        workload("Deployment", template("gateway"), 1),
        workload("Deployment", template("search"), 4),
        workload("Deployment", apart("queue"), 2, minReadySeconds=6),
        workload("StatefulSet", apart("redis"), 3, podManagementPolicy="Parallel"),
        workload("Deployment", apart("ledger"), 3),
        budget("ledger", minAvailable=2),
        activator,
        budget("activator", minAvailable="80%"),
        manifest("batch/v1", "CronJob", "report", {"schedule": "* * * * *", "jobTemplate": report}),
        manifest("batch/v1", "Job", "reindex", reindex),
        *with_emptydirs,
    ]
