"""Installs the webhooks, the aggregated API and the operator of tools/addons, and applications that depend on them."""

import base64
import contextlib
import json
from collections.abc import Iterator

from cluster import HERE, Cluster
from node_test import wait_until
from registry import Registry

API_SERVICE = "v1.metrics.lab.example"
HEALTHY = {"CERT_LIFETIME": "24h", "MAX_MINOR": "99"}
REPLICAS = {"policy": 2, "injector": 1, "metrics": 1, "operator": 1}
MESHED = {"cart": 1, "search": 2}
NEW_CA = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=addons -keyout /dev/stdout"


def resource(api_version: str, kind: str, name: str, **fields: object) -> dict:
    return {"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, **fields}


def deployment(name: str, replicas: int = 1, startup_seconds: int = 0, **overrides: object) -> dict:
    """Returns a web server. `overrides` replace fields of its container."""
    probe = {"httpGet": {"path": "/healthz", "port": 8080}, "initialDelaySeconds": startup_seconds, "periodSeconds": 2, "timeoutSeconds": 5}
    container = {"name": "main", "image": "localhost/web:1", "args": ["web", "-drain", "0s"], "readinessProbe": probe, **overrides}
    template = {"metadata": {"labels": {"app": name}}, "spec": {"containers": [container]}}
    return resource("apps/v1", "Deployment", name, spec={"replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": template})


def webhook(kind: str, name: str, failure_policy: str, apps: list[str], ca_bundle: str) -> dict:
    hook = {
        "name": f"{name}.lab.example",
        "admissionReviewVersions": ["v1"],
        "sideEffects": "None",
        "failurePolicy": failure_policy,
        "timeoutSeconds": 3,
        "clientConfig": {"service": {"namespace": "addons", "name": name}, "caBundle": ca_bundle},
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "shop"}},
        "objectSelector": {"matchExpressions": [{"key": "app", "operator": "In", "values": apps}]},
        "rules": [{"apiGroups": [""], "apiVersions": ["v1"], "operations": ["CREATE"], "resources": ["pods"]}],
    }
    return resource("admissionregistration.k8s.io/v1", f"{kind}WebhookConfiguration", name, webhooks=[hook])


def apply(cluster: Cluster, namespace: str, *objects: dict) -> None:
    """Applies objects, and waits for the workloads among them."""
    items = [resource("v1", "Namespace", namespace), *objects]
    cluster.kubectl("-n", namespace, "apply", "-f", "-", text=json.dumps({"apiVersion": "v1", "kind": "List", "items": items}))
    for one in objects:
        if one["kind"] in ("Deployment", "StatefulSet"):
            cluster.kubectl("-n", namespace, "rollout", "status", f"{one['kind']}/{one['metadata']['name']}", "--timeout=3m")


def pods(cluster: Cluster, namespace: str, *apps: str) -> list[dict]:
    return json.loads(cluster.kubectl("-n", namespace, "get", "pods", "-l", f"app in ({','.join(apps)})", "-o", "json"))["items"]


def without_sidecar(cluster: Cluster) -> list[str]:
    return [pod["metadata"]["name"] for pod in pods(cluster, "shop", *MESHED) if len(pod["spec"]["containers"]) != 2]


def configure(cluster: Cluster, name: str, **variables: str) -> None:
    """Rolls out an add-on with these variables. Without any, it is healthy again."""
    cluster.kubectl("-n", "addons", "set", "env", f"deployment/{name}", *(f"{key}={value}" for key, value in (HEALTHY | variables).items()))
    cluster.kubectl("-n", "addons", "rollout", "status", f"deployment/{name}", "--timeout=3m")
    # The API server keeps its connection to an old pod.
    assert wait_until(lambda: len(pods(cluster, "addons", name)) == REPLICAS[name], 60), f"old pods of {name} still run"


@contextlib.contextmanager
def on_first_worker(cluster: Cluster) -> Iterator[None]:
    """Schedules new pods on the worker that kup drains first, without pinning them there."""
    for node in cluster.workers[1:]:
        cluster.kubectl("cordon", node)
    try:
        yield
    finally:
        for node in cluster.workers[1:]:
            cluster.kubectl("uncordon", node)


def remove_workloads(cluster: Cluster) -> None:
    """Cleans up after an earlier scenario on the same cluster."""
    registrations = [f"apiservice/{API_SERVICE}", "validatingwebhookconfiguration/policy", "mutatingwebhookconfiguration/injector"]
    cluster.kubectl("delete", "--ignore-not-found", *registrations)
    for namespace in ["shop", "addons"]:
        cluster.kubectl("-n", namespace, "delete", "deployments,statefulsets,replicasets,pods,services,resourcequotas", "--all")
    cluster.kubectl("uncordon", *cluster.planes, *cluster.workers)


def install(cluster: Cluster, registry: Registry) -> None:
    remove_workloads(cluster)
    cluster.call(HERE / "extras.sh", "addons")
    image = registry.push("addons", "addons")
    ca = cluster.call(*NEW_CA.split())
    certificate = ca[ca.index("-----BEGIN CERTIFICATE") :]
    ca_bundle = base64.b64encode(certificate.encode()).decode()

    service = {"namespace": "addons", "name": "metrics"}
    api = {"group": "metrics.lab.example", "version": "v1", "groupPriorityMinimum": 100, "versionPriority": 100}
    addons = [
        webhook("Validating", "policy", "Fail", ["login"], ca_bundle),
        webhook("Mutating", "injector", "Ignore", list(MESHED), ca_bundle),
        resource("apiregistration.k8s.io/v1", "APIService", API_SERVICE, spec={**api, "service": service, "caBundle": ca_bundle}),
    ]
    env = [{"name": key, "value": value} for key, value in (HEALTHY | {"CA": ca}).items()]
    for name, replicas in REPLICAS.items():
        addons.append(deployment(name, replicas, startup_seconds=2, image=image, args=[name], env=env))
        addons.append(resource("v1", "Service", name, spec={"selector": {"app": name}, "ports": [{"port": 443, "targetPort": 8443}]}))

    with on_first_worker(cluster):
        apply(cluster, "addons", *addons)
        cluster.kubectl("wait", "--for=condition=Available", f"apiservice/{API_SERVICE}", "--timeout=2m")
        apply(cluster, "shop", deployment("login"), deployment("legacy", image=registry.push("legacy", "labsrv")))
        apply(cluster, "shop", *(deployment(name, replicas) for name, replicas in MESHED.items()))
    assert not without_sidecar(cluster), "the injector does not work"
