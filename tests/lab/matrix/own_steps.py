"""The row of the matrix for the steps that the documented upgrade does not have, on a cluster that its user has changed.
It takes long, so it reports all expectations that fail, and not only the first."""

import contextlib
import json
import re
import subprocess
import time
import traceback
from collections.abc import Iterator
from typing import TYPE_CHECKING, Any

from cluster import Cluster
from control_plane import KILLED, expect_in_service, verb_of
from way_out import Once, Sampler, enter, get, longest_gap, node_object, printed

if TYPE_CHECKING:
    from rows import Trial

NOT_READY = 4
PATCHES = "/etc/kubernetes/patches"
USERS_FLAG = "--event-ttl=2h"
USERS_ANNOTATION = "example.com/patched"
MANIFESTS = "/etc/kubernetes/manifests"
OWN_MEMBER = "--etcd-servers=https://127.0.0.1:2379"
GUARD = "kup-return-address.service"
SLOW_STOP = "/etc/systemd/system/keepalived.service.d/90-slow-stop.conf"
NO_TRAFFIC = "node.kubernetes.io/exclude-from-external-load-balancers"
NO_SCALE_DOWN = "cluster-autoscaler.kubernetes.io/scale-down-disabled"


class Problems:
    """Collects the expectations that have failed."""

    def __init__(self) -> None:
        self.texts: list[str] = []

    def expect(self, is_met: object, text: str) -> None:
        if not is_met:
            print("FAILED:", text, flush=True)
            self.texts.append(text)

    @contextlib.contextmanager
    def part(self, name: str) -> Iterator[None]:
        """Lets an error end only this part of the row."""
        try:
            yield
        except Exception as error:  # noqa: BLE001
            traceback.print_exc()
            self.expect(False, f"{name}: {error}")


def in_system(cluster: Cluster, *words: str) -> str:
    return cluster.kubectl("-n", "kube-system", *words)


def configuration(cluster: Cluster) -> str:
    return in_system(cluster, "get", "configmap", "kubeadm-config", "-o", "jsonpath={.data.ClusterConfiguration}")


def configure_flag(cluster: Cluster, component: str, name: str, value: str) -> None:
    """Gives a component its first `extraArgs` in the ClusterConfiguration."""
    section = f'{component}:\n  extraArgs:\n  - name: {name}\n    value: "{value}"\n'
    text, count = re.subn(rf"^{component}:( \{{\}})?\n(?!.*extraArgs)", section, configuration(cluster), flags=re.MULTILINE)
    assert count == 1, f"the ClusterConfiguration has no {component} without flags"
    in_system(cluster, "patch", "configmap", "kubeadm-config", "--patch", json.dumps({"data": {"ClusterConfiguration": text}}))


def running_flags(cluster: Cluster, node: str, program: str = "kube-apiserver") -> list[str]:
    return cluster.on(node, f"pgrep -ax {program}", check=False).split()


def etcd_servers(flags: list[str]) -> list[str]:
    return [flag for flag in flags if flag.startswith("--etcd-servers=")]


def address_of(cluster: Cluster, name: str) -> str:
    return cluster.on(cluster.planes[0], f"getent hosts {name}").split()[0]


def member_list(cluster: Cluster, nodes: list[str]) -> str:
    return ",".join(f"https://{address_of(cluster, node)}:2379" for node in nodes)


def holders(cluster: Cluster, address: str) -> list[str]:
    return [node for node in cluster.planes if f" {address}/" in cluster.on(node, "ip -o address")]


def is_active(cluster: Cluster, node: str, unit: str) -> bool:
    return cluster.on(node, f"systemctl is-active {unit}", check=False).strip() == "active"


def marks(cluster: Cluster, node: str) -> set[str]:
    metadata = node_object(cluster, node)["metadata"]
    return {*metadata["labels"], *metadata["annotations"]} & {NO_TRAFFIC, NO_SCALE_DOWN, "kup.dev/marks"}


def dns_pods(cluster: Cluster) -> str:
    return in_system(cluster, "get", "deployment", "coredns", "-o", "jsonpath={.spec.template}")


def change_cluster(trial: "Trial") -> None:
    """Adds patches and a flag, a newer CoreDNS, and the signs of a load balancer and an autoscaler. Removes kube-proxy."""
    cluster, first = trial.cluster, trial.cluster.planes[0]
    kubeadm = f"{cluster.vars['LAB']}/bin/{trial.new}/kubeadm"
    images = cluster.call(kubeadm, "config", "images", "list", "--kubernetes-version", trial.new).split()
    dns = next(image for image in images if "/coredns:" in image)
    # The lab has no newer release, so that of the target gets a higher tag.
    newer_dns = dns.rsplit(".", 1)[0] + ".99"

    # The first file has the same name as the patch of kup.
    patches = {
        "kube-apiserver+json.json": [{"op": "add", "path": "/spec/containers/0/command/-", "value": USERS_FLAG}],
        "etcd+strategic.json": {"metadata": {"annotations": {USERS_ANNOTATION: "by-the-user"}}},
    }
    for node in cluster.planes:
        cluster.on(node, f"ctr -n k8s.io images tag {dns} {newer_dns}")
        for name, patch in patches.items():
            cluster.on(node, f"mkdir -p {PATCHES} && cat > {PATCHES}/{name}", text=json.dumps(patch) + "\n")
    configure_flag(cluster, "scheduler", "v", "2")

    in_system(cluster, "set", "image", "deployment/coredns", f"coredns={newer_dns}")
    in_system(cluster, "rollout", "status", "deployment/coredns", "--timeout=2m")

    # kubeadm gives this label to each control plane node.
    cluster.kubectl("label", "nodes", "--all", NO_TRAFFIC + "-")
    cluster.kubectl("create", "service", "loadbalancer", "ingress", "--tcp=80")
    in_system(cluster, "create", "configmap", "cluster-autoscaler-status")

    # The rules of kube-proxy stay until a reboot, so CoreDNS still reaches the API.
    in_system(cluster, "delete", "daemonset", "kube-proxy", "--cascade=foreground", "--timeout=1m")

    # A handover takes about a second. This leaves time to kill kup during it.
    slow_stop = "[Service]\nExecStopPost=/bin/sleep 5\n"
    cluster.on(first, f"mkdir -p $(dirname {SLOW_STOP}) && cat > {SLOW_STOP} && systemctl daemon-reload", text=slow_stop)


class Turns:
    """Looks at each node during its turn: after kubeadm, and after the drain."""

    def __init__(self, cluster: Cluster, address: str, problems: Problems) -> None:
        self.cluster, self.address, self.problems = cluster, address, problems
        self.upgraded: list[str] = []
        self.drained: list[str] = []

    def see(self, event: dict[str, Any], _: "subprocess.Popen[str]") -> None:
        if event.get("type") != "step_done" or not event["step"].startswith("control_plane/"):
            return

        verb = verb_of(event["step"])
        with self.problems.part(event["step"]):
            if verb in ("kubeadm-upgrade-apply", "kubeadm-upgrade-node"):
                self.after_kubeadm(event["node"])
            elif verb == "drain":
                self.after_drain(event["node"])

    def after_kubeadm(self, node: str) -> None:
        cluster, expect = self.cluster, self.problems.expect
        self.upgraded.append(node)

        flags = running_flags(cluster, node)
        others = member_list(cluster, [other for other in cluster.planes if other != node])
        expect(etcd_servers(flags) == [OWN_MEMBER, f"--etcd-servers={others}"], f"in its turn, {node} has {etcd_servers(flags)}")
        expect(USERS_FLAG in flags, f"in its turn, {node} lacks the flag of the user's patch")

        found = holders(cluster, self.address)
        expect(len(found) == 1 and node not in found, f"in the turn of {node}, the address is on {found}")
        expect(not is_active(cluster, node, "keepalived"), f"keepalived runs on {node} in its turn")

    def after_drain(self, node: str) -> None:
        self.drained.append(node)
        found = marks(self.cluster, node)
        self.problems.expect({NO_TRAFFIC, NO_SCALE_DOWN} <= found, f"after its drain, {node} has only the marks {sorted(found)}")


def kill_in_handover(trial: "Trial", address: str, problems: Problems) -> int:
    """Starts the upgrade, kills kup when the first node has given up the address, and waits until the node has it again."""
    cluster, node = trial.cluster, trial.cluster.planes[0]

    def kill(kup: "subprocess.Popen[str]") -> None:
        cluster.on(node, f"timeout 60 sh -c 'while ip -o address | grep -qF {address}/; do sleep 0.1; done'")
        kup.kill()

    trial.watcher = Once("work_found", [f"/{node}/", "leave-service"], kill)
    code = trial.start("std/kubeadm-minor", **trial.upgrade_parameters(), patches=PATCHES, balancer_wait="5s")
    killed_at = time.monotonic()
    problems.expect(code == KILLED, f"the run ends with {code} before the kill")
    if code != KILLED:
        return code

    trial.pauses.append("kup was killed")
    problems.expect(is_active(cluster, node, GUARD), f"{GUARD} does not run after the kill")
    while time.monotonic() < killed_at + 70 and holders(cluster, address) != [node]:
        time.sleep(1)

    seconds = round(time.monotonic() - killed_at)
    trial.figures["guard"] = {"seconds": seconds}
    problems.expect(35 < seconds < 65, f"the wait for the address on {node} has ended after {seconds} s, and not after about 45 s")
    cluster.on(node, f"rm {SLOW_STOP} && systemctl daemon-reload")
    return code


def upgrade(trial: "Trial", address: str, problems: Problems) -> None:
    cluster = trial.cluster
    turns = Turns(cluster, address, problems)
    with Sampler(lambda: get(cluster, "/api/v1/namespaces/default")) as api:
        code = kill_in_handover(trial, address, problems)
        trial.watcher = turns
        # A pause fails the row, but the rest of the upgrade is still worth seeing.
        for _ in range(2):
            if code != 0:
                code = enter(trial, printed(trial, "kup resume"))
                problems.expect(code == 0, f"the resumed run ends with {code}: {trial.status().get('causes')}")
    trial.watcher = None

    gap = longest_gap(api)
    trial.figures["upgrade"] = {"longest_api_gap": gap}
    problems.expect(gap < 15, f"the API did not answer for {gap} s")
    problems.expect(turns.upgraded == turns.drained == cluster.planes, f"kubeadm ran on {turns.upgraded}, and the drain on {turns.drained}")
    if code == 0:
        trial.passed.append("std/kubeadm-minor")
    trial.expect(trial.new)


def expect_users_cluster(cluster: Cluster, address: str, dns: str, problems: Problems) -> None:
    """Checks that the changes of the user have stayed, and nothing of kup."""
    expect = problems.expect
    expect(not in_system(cluster, "get", "daemonset", "kube-proxy", "--ignore-not-found"), "kube-proxy is back")
    expect(dns_pods(cluster) == dns, f"CoreDNS has changed to {dns_pods(cluster)}")
    expect("etcd-servers" not in configuration(cluster), "the ClusterConfiguration has a list of members")
    expect(holders(cluster, address) == cluster.planes[:1], "the first node does not have the address again")

    for node in cluster.planes:
        flags = running_flags(cluster, node)
        expect(etcd_servers(flags) == [OWN_MEMBER], f"after the upgrade, {node} has {etcd_servers(flags)}")
        expect(flags.count(USERS_FLAG) == 1, f"the API server of {node} has the user's flag {flags.count(USERS_FLAG)} times")
        expect(USERS_ANNOTATION in cluster.on(node, f"cat {MANIFESTS}/etcd.yaml"), f"etcd of {node} lacks the user's patch")
        expect(not marks(cluster, node), f"{node} still has marks")


def remove_lasting_list(trial: "Trial", problems: Problems) -> None:
    """Adds the list of kup 0.4.0, and lets kup remove it without a handover. Only one node gets it, because each restart is slow."""
    cluster, node, expect = trial.cluster, trial.cluster.planes[-1], problems.expect
    members = member_list(cluster, cluster.planes)
    configure_flag(cluster, "apiServer", "etcd-servers", members)
    manifest = f"{MANIFESTS}/kube-apiserver.yaml"
    cluster.on(node, f"sed 's#{OWN_MEMBER}#--etcd-servers={members}#' {manifest} > /root/new.yaml && mv /root/new.yaml {manifest}")

    limit = time.monotonic() + 180
    while True:
        pod = get(cluster, f"/api/v1/namespaces/kube-system/pods/kube-apiserver-{node}")
        is_new = members in json.dumps(pod) and f"--etcd-servers={members}" in running_flags(cluster, node)
        if is_new and cluster.on(node, "curl -skfm2 https://127.0.0.1:6443/readyz", check=False):
            break
        assert time.monotonic() < limit, f"the API server of {node} does not start with the list"
        time.sleep(2)
    # The kubelet reports through its own API server, so this restart can make the node NotReady for a moment.
    cluster.kubectl("wait", "--for=condition=Ready", "node", "--all", "--timeout=2m")
    in_system(cluster, "wait", "--for=condition=Ready", "pod", "--selector=tier=control-plane", "--timeout=2m")

    # systemd gives a unit a new ID with each start.
    invocation = "systemctl show --property=InvocationID keepalived"
    before = {other: cluster.on(other, invocation) for other in cluster.planes}
    trial.run("std/etcd-servers", members="own", turn_off="handover")

    expect("etcd-servers" not in configuration(cluster), "the ClusterConfiguration keeps the lasting list")
    flags = running_flags(cluster, node)
    expect(etcd_servers(flags) == [OWN_MEMBER], f"after members=own, {node} has {etcd_servers(flags)}")
    expect(USERS_FLAG in flags, f"members=own has removed the user's flag on {node}")
    for other in cluster.planes:
        expect(cluster.on(other, invocation) == before[other], f"kup has stopped keepalived on {other} despite turn_off=handover")
    expect_in_service(trial)


def replace_flag(trial: "Trial", problems: Problems) -> None:
    """Lets kubeadm refuse an unknown field, and then replaces the flag of the scheduler with another one."""
    cluster, file = trial.cluster, trial.cluster.folder / "kubeadm.yaml"
    settings = {"from": str(file), "omitted": "remove", "patches": PATCHES}

    def write(field: str) -> None:
        scheduler = {field: [{"name": "profiling", "value": "false"}]}
        file.write_text(json.dumps({"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "ClusterConfiguration", "scheduler": scheduler}))

    before = configuration(cluster)
    write("extraArgz")
    code = trial.start("std/kubeadm-config", **settings)
    problems.expect(code == NOT_READY and configuration(cluster) == before, f"with an unknown field, the run ends with {code}")

    for node in cluster.planes:
        problems.expect("--v=2" in running_flags(cluster, node, "kube-scheduler"), f"the scheduler of {node} has no flag to remove")
    write("extraArgs")
    trial.run("std/kubeadm-config", None, **settings)
    for node in cluster.planes:
        flags = running_flags(cluster, node, "kube-scheduler")
        problems.expect("--profiling=false" in flags and "--v=2" not in flags, f"after omitted=remove, {node} runs {flags}")
    expect_in_service(trial)


def own_steps(trial: "Trial") -> None:
    """keepalived, patches and changed add-ons: an upgrade with a kill in the handover, then members=own and omitted=remove"""
    cluster, problems = trial.cluster, Problems()
    address = address_of(cluster, cluster.vars["API"])
    change_cluster(trial)
    dns = dns_pods(cluster)

    with problems.part("the upgrade"):
        upgrade(trial, address, problems)
    with problems.part("after the upgrade"):
        expect_users_cluster(cluster, address, dns, problems)

    if "std/kubeadm-minor" in trial.passed:
        with problems.part("members=own"):
            remove_lasting_list(trial, problems)
        with problems.part("omitted=remove"):
            replace_flag(trial, problems)
    assert not problems.texts, "; ".join(problems.texts)
