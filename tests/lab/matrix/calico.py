"""The scenarios with Calico, kube-vip and MetalLB. Only kup takes a node out of a load balancer here."""

import contextlib
import json
import math
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from cluster import HERE, Cluster
from control_plane import PAUSED
from node_faults import AT_BOOT, SCRIPT, UNIT, UPGRADE_LIMIT, is_cordoned
from node_test import is_step, start_reboot, wait_until
from own_steps import Problems, in_system
from planted import NO_FIREWALL
from service_clients import Clients
from way_out import enter, kubelet_of, printed

EXCLUDED = "node.kubernetes.io/exclude-from-external-load-balancers"
BLOCK_VXLAN = "nft add table inet site; nft add chain inet site input '{ type filter hook input priority -10; }'; nft add rule inet site input udp dport 4789 drop"
# Calico's default autodetection skips libvirt's bridge.
WRONG_INTERFACE = "virbr0"


def services(cluster: Cluster) -> Clients:
    return Clients(cluster, {"Cluster": f"http://{cluster.vars['WEB']}/", "Local": f"http://{cluster.vars['WEB_LOCAL']}/"})


def announcer(cluster: Cluster, address: str) -> str:
    """Returns the worker to which clients send the requests for an address."""
    cluster.call(HERE / "op", "curl", "-sfm5", f"http://{address}/")
    neighbor = cluster.call(HERE / "op", "ip", "neighbor", "show", address)
    return next(node for node in cluster.workers if cluster.on(node, "cat /sys/class/net/eth0/address").strip() in neighbor)


def web_pods(cluster: Cluster, field: str) -> list[str]:
    return cluster.kubectl("get", "pods", "-l", "app=web", "-o", f"jsonpath={{.items[*].{field}}}").split()


def spread_web_pods(cluster: Cluster) -> None:
    """Earlier drains leave all web pods on one node, where requests may never cross the pod network."""
    if len(set(web_pods(cluster, "spec.nodeName"))) == 1:
        cluster.kubectl("delete", "pod", *web_pods(cluster, "metadata.name")[:2])
        cluster.kubectl("rollout", "status", "deployment/web", "--timeout=2m")
    assert len(set(web_pods(cluster, "spec.nodeName"))) > 1, "all web pods are on one node"


def failover_seconds(cluster: Cluster) -> float:
    """Measures MetalLB's own failover, once for each cluster: the announcing node loses its link, and another takes over."""
    stored = Path(cluster.vars["RUN"], "failover")
    if not stored.exists():
        # The `Cluster` Service would also wait until Kubernetes removes the lost node's endpoints.
        address = cluster.vars["WEB_LOCAL"]
        node = announcer(cluster, address)
        link = ["ip", "-n", cluster.vars["P"] + "net", "link", "set", f"v-{node}"]
        with services(cluster) as clients:
            cluster.call(*link, "down")
            has_moved = wait_until(lambda: cluster.call(HERE / "op", "curl", "-sfm1", f"http://{address}/", check=False), 30)
        cluster.call(*link, "up")
        assert has_moved, "MetalLB does not fail over"

        # A new speaker rejoins the others at once.
        cluster.kubectl("-n", "metallb-system", "delete", "pod", "-l", "component=speaker", "--field-selector", f"spec.nodeName={node}")
        cluster.kubectl("-n", "metallb-system", "rollout", "status", "daemonset/speaker", "--timeout=2m")
        stored.write_text(str(clients.figures("Local")["longest_outage"]))
    return float(stored.read_text())


@contextlib.contextmanager
def scenario(trial: Any) -> Iterator[Problems]:
    """Reports all failed expectations at the end, when each worker must be back in the load balancers."""
    problems, trial.limit = Problems(), UPGRADE_LIMIT
    spread_web_pods(trial.cluster)
    trial.figures["failover"] = {"seconds": failover_seconds(trial.cluster)}
    with problems.part("the scenario"):
        yield problems
        trial.expect(trial.new)
        excluded = trial.cluster.kubectl("get", "nodes", "-l", f"{EXCLUDED},node-role.kubernetes.io/worker", "-o", "name").split()
        assert not excluded, f"{excluded} are still excluded from load balancers"
    assert not problems.texts, "; ".join(problems.texts)


@contextlib.contextmanager
def measured(trial: Any, phase: str, problems: Problems, limit: float | None = None) -> Iterator[None]:
    """Expects that no Service is down for longer than `limit` seconds, by default MetalLB's own failover."""
    if limit is None:
        limit = failover_seconds(trial.cluster)
    with services(trial.cluster) as clients:
        yield
    trial.figures[phase] = {name: clients.figures(name) for name in clients.urls}
    for name, seen in trial.figures[phase].items():
        problems.expect(seen["requests"] and seen["longest_outage"] <= limit, f"{phase}: the {name} Service exceeds {limit} s of downtime: {seen}")


def expect_exit(trial: Any, code: int, expected: int) -> None:
    print(trial.cluster.kup("status", as_text=True).communicate()[0], flush=True)
    assert code == expected, f"kup exits with {code} instead of {expected}: {trial.status().get('causes')}"


def last_failure(trial: Any) -> dict:
    return [event for event in trial.events if event.get("type") == "step_failed"][-1]


def next_manifest(cluster: Cluster) -> str:
    return Path(cluster.vars["RUN"], "calico-next.yaml").read_text()


def upgrade_with(trial: Any, manifest: str) -> int:
    file = trial.cluster.folder / "calico.yaml"
    file.write_text(manifest)
    settings = [f"--set={name}={value}" for name, value in trial.upgrade_parameters().items() if name != "target"]
    return trial.kup("upgrade", trial.new, "--yes", f"--set=addons={file}", *settings)


def calico_pod_spec(cluster: Cluster) -> dict:
    return json.loads(in_system(cluster, "get", "daemonset", "calico-node", "-o", "jsonpath={.spec.template.spec}"))


def expect_new_calico(trial: Any) -> None:
    images = in_system(trial.cluster, "get", "pods", "-l", "k8s-app=calico-node", "-o", "jsonpath={..spec.containers[*].image}").split()
    assert images and all(f"image: {image}\n" in next_manifest(trial.cluster) for image in images), f"calico-node runs {images}"
    trial.passed.append("std/kubeadm-minor")


def has_pod_network(cluster: Cluster) -> bool:
    """Returns whether each node reaches each web pod."""
    requests = " && ".join(f"curl -sfm2 http://{address}:8080/" for address in web_pods(cluster, "status.podIP"))
    return all("reached" in cluster.on(node, f"{requests} && echo reached", check=False) for node in cluster.planes + cluster.workers)


def calico_upgrade(trial: Any) -> None:
    """an upgrade that also updates Calico: no stop, and no outage longer than MetalLB's failover"""
    with scenario(trial) as problems:
        with measured(trial, "run", problems):
            code = upgrade_with(trial, next_manifest(trial.cluster))
        expect_exit(trial, code, 0)
        expect_new_calico(trial)


def calico_reboot(trial: Any) -> None:
    """the same for a reboot of all nodes"""
    cluster, nodes = trial.cluster, trial.cluster.planes + trial.cluster.workers
    with scenario(trial) as problems:
        for node in nodes:
            cluster.on(node, "nft add table inet old-boot; ip link add old-boot type bridge; ip route replace blackhole 192.0.2.0/24")
        with measured(trial, "run", problems):
            code = trial.start("std/node-reboot", always="true")
        expect_exit(trial, code, 0)
        for node in nodes:
            kept = re.findall(r".*(?:old-boot|192\.0\.2\.0).*", cluster.on(node, "nft list tables; ip link; ip route"))
            problems.expect(not kept, f"{node} still has {kept} from its previous boot")
        trial.passed.append("std/node-reboot")


def blocked_vxlan(trial: Any) -> None:
    """a worker boots with VXLAN blocked: the run pauses, and both LoadBalancer Services answer during the pause"""
    cluster = trial.cluster
    with scenario(trial) as problems:
        # The worst case: MetalLB prefers this node, and it cannot leave before its drain, because it has all web pods.
        node = announcer(cluster, cluster.vars["WEB"])
        others = [worker for worker in cluster.workers if worker != node]
        cluster.kubectl("drain", *others, "--pod-selector=app=web", "--timeout=3m")
        cluster.kubectl("rollout", "status", "deployment/web", "--timeout=2m")
        cluster.kubectl("uncordon", *others)
        cluster.on(node, f"cat > {SCRIPT}", text=BLOCK_VXLAN)
        cluster.on(node, f"cat > {UNIT} && systemctl enable --quiet site", text=AT_BOOT)

        try:
            with measured(trial, "run", problems):
                code = start_reboot(trial, node)
            expect_exit(trial, code, PAUSED)
            trial.pauses.append(f"VXLAN is blocked on {node}")
            failed = last_failure(trial)
            problems.expect(is_step(failed, "step_failed", "try-node") and is_cordoned(cluster, node), f"{node} is not held at its node test: {failed}")
            with measured(trial, "pause", problems, limit=0):
                time.sleep(60)
        finally:
            cluster.on(node, f"systemctl disable --quiet site; rm {SCRIPT} {UNIT}; {NO_FIREWALL}")

        with measured(trial, "resume", problems):
            code = enter(trial, printed(trial, "kup resume"))
        expect_exit(trial, code, 0)
        trial.passed.append("std/node-reboot")


def bad_calico(trial: Any) -> None:
    """a Calico manifest selects the wrong interface: the upgrade pauses before the first worker, and the printed command restores the network"""
    cluster, good = trial.cluster, next_manifest(trial.cluster)
    bad = re.sub(r"( +)- name: IP\n", rf"\1- name: IP_AUTODETECTION_METHOD\n\1  value: interface={WRONG_INTERFACE}\n\g<0>", good)
    with scenario(trial) as problems:
        for number, node in enumerate(cluster.planes + cluster.workers, 1):
            bridge = f"ip link add {WRONG_INTERFACE} up type bridge; ip address replace 192.168.99.{number}/24 dev {WRONG_INTERFACE}"
            cluster.on(node, bridge)
        before = calico_pod_spec(cluster)

        # The manifest itself causes an outage.
        with measured(trial, "run", problems, limit=math.inf):
            code = upgrade_with(trial, bad)
        expect_exit(trial, code, PAUSED)
        trial.pauses.append("the Calico manifest breaks the pod network")
        assert not has_pod_network(cluster), "the run pauses although the pod network works"
        problems.expect("calico.yaml" in json.dumps(trial.status()["causes"]), "the pause does not blame the manifest")

        command, began = printed(trial, "kup rollback", "--step"), time.monotonic()
        code = enter(trial, command)
        trial.figures["undo"] = {"paused_at": last_failure(trial)["step"], "seconds": round(time.monotonic() - began)}
        expect_exit(trial, code, 0)
        problems.expect(has_pod_network(cluster), f"the pod network is down after `{command}`")
        problems.expect(calico_pod_spec(cluster) == before, "the calico-node DaemonSet is not as before")
        with measured(trial, "restored", problems, limit=0):
            time.sleep(20)
        drained = {event["node"] for event in trial.events if is_step(event, "work_found", "drain")}
        for node in cluster.workers:
            problems.expect(node not in drained and kubelet_of(cluster, node) == trial.old, f"{node} was drained or upgraded")

        (cluster.folder / "calico.yaml").write_text(good)
        with measured(trial, "resume", problems):
            code = enter(trial, printed(trial, "kup resume"))
        expect_exit(trial, code, 0)
        expect_new_calico(trial)
