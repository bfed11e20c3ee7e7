"""The scenarios with neglected clusters. After the first command, they run only commands that kup has printed."""

import re
import secrets
import shlex
import time
from pathlib import Path
from typing import Any

from cluster import HERE, Cluster
from control_plane import PAUSED

BLOCKED, UNREACHABLE = 4, 8
KUBELET = "/var/lib/kubelet/pki/kubelet-client-current.pem"
CERTIFICATES = (
    "/etc/kubernetes/{*admin,controller-manager,scheduler}.conf "
    "/etc/kubernetes/pki/{apiserver*,front-proxy-client,etcd/{server,peer,healthcheck-client}}.crt"
)


def expire(cluster: Cluster, node: str, files: str) -> None:
    cluster.on(node, f"bash -s {files}", text=(HERE / "matrix/expire.sh").read_text())


def power_cycle(cluster: Cluster, nodes: list[str]) -> None:
    """Ends the connections that were opened while the certificates were valid."""
    for action in ["kill", "start"]:
        for node in nodes:
            cluster.call(HERE / "node.sh", action, node)
    time.sleep(30)


def run(cluster: Cluster, command: str, *codes: int) -> str:
    """Runs kup, and returns its screen."""
    print("$", command, flush=True)
    words = shlex.split(command)[1:]
    kup = cluster.kup(*words, *([] if "--yes" in words else ["--yes"]), as_text=True)
    screen: str = kup.communicate()[0]
    print(screen, flush=True)
    assert kup.returncode in codes, f"`{command}` exits with {kup.returncode}"
    return screen


def shell(cluster: Cluster, command: str) -> None:
    """Runs a command on the administrator's machine, whose ssh knows the nodes."""
    print("$", command, flush=True)
    ssh = f'ssh() {{ command ssh -F {cluster.vars["SSH_CONFIG"]} -o SetEnv=LAB_QUIET=1 "$@"; }}'
    cluster.call(HERE / "op", "bash", "-ec", f"cd {cluster.folder}; {ssh}; {command}")


def printed(screen: str, pattern: str) -> str:
    """Returns the last matching command, which is in backticks or at the end of a line."""
    found: list[str] = re.findall(rf"(?:`|: |  )({pattern}[^`\n]*)", screen)
    assert found, f"kup prints no `{pattern}`"
    return found[-1]


def first_attempt(trial: Any) -> str:
    """Tries to upgrade with an expired kubeconfig, and returns the renewal command."""
    cluster, node = trial.cluster, trial.cluster.planes[0]
    (cluster.folder / "old.conf").write_text(cluster.on(node, "cat /etc/kubernetes/admin.conf"))
    screen = run(cluster, f"kup upgrade {trial.new} --ssh root@{node} --kubeconfig old.conf", UNREACHABLE)
    return printed(screen, "kup run std/certs-renew")


def renew(trial: Any, command: str) -> str:
    """Renews the certificates, fetches a kubeconfig, and returns the upgrade command that uses it."""
    cluster = trial.cluster
    screen = run(cluster, command, 0)
    shell(cluster, printed(screen, r"\(umask"))
    for node in cluster.planes:
        kept = "for f in /etc/kubernetes/kup-certs-*/pki/apiserver.crt; do openssl x509 -checkend 0 -in $f; done"
        assert "will expire" in cluster.on(node, kept, check=False), f"{node} has lost its old certificates"
        assert "<invalid>" not in cluster.on(node, "kubeadm certs check-expiration"), f"{node} has expired certificates"
    trial.passed.append("std/certs-renew")
    return f"kup upgrade {trial.new} --ssh root@{cluster.planes[0]} {printed(screen, '--kubeconfig')}"


def neglected(trial: Any) -> None:
    """an upgrade with expired certificates, a dead worker, and a single-replica database behind a strict PDB"""
    cluster, note = trial.cluster, secrets.token_hex(8)
    server, (alive, dead) = cluster.planes[0], cluster.workers
    cluster.on(alive, "mkdir /mnt/notes")
    cluster.kubectl("apply", "-f", "-", text=(HERE / "matrix/local-volume.yaml").read_text().replace("NODE", alive))
    cluster.kubectl("create", "pdb", "notes", "--selector=app=notes", "--min-available=1")
    cluster.kubectl("rollout", "status", "statefulset/notes", "--timeout=3m")
    cluster.kubectl("exec", "notes-0", "--", "sh", "-c", f"echo {note} > /data/note")

    cluster.call(HERE / "node.sh", "kill", dead)
    cluster.kubectl("wait", "--for=condition=Ready=Unknown", f"node/{dead}", "--timeout=3m")
    expire(cluster, server, f"{CERTIFICATES} {KUBELET}")
    power_cycle(cluster, [server])

    upgrade = renew(trial, first_attempt(trial))
    screen = run(cluster, upgrade, UNREACHABLE)
    if "try again in two minutes" in screen:
        time.sleep(120)
        screen = run(cluster, upgrade, UNREACHABLE)
    shell(cluster, printed(screen, f"kubectl [^`]*delete node {dead}"))
    cluster.workers.remove(dead)
    cluster.kubectl("wait", "--for=delete", "pods", "-A", f"--field-selector=spec.nodeName={dead}", "--timeout=3m")
    cluster.kubectl("rollout", "status", "deployment/web", "--timeout=3m")

    screen = run(cluster, upgrade, BLOCKED)
    # With one worker left, the web service's PDB blocks the drain too.
    shell(cluster, printed(screen, "kubectl [^`&]*patch pdb web"))
    run(cluster, f"{upgrade} {printed(screen, '--set bypass_pdbs')}", 0)
    trial.passed.append("std/kubeadm-minor")
    trial.expect(trial.new)
    assert cluster.kubectl("exec", "notes-0", "--", "cat", "/data/note").strip() == note, "the database has lost its data"


def expired_quorum(trial: Any) -> None:
    """expired certificates on three control plane nodes, of which the user names one, and on a worker"""
    cluster = trial.cluster
    server, worker = cluster.planes[0], cluster.workers[0]
    cluster.on(server, "cat > /root/worker.pem", text=cluster.on(worker, f"cat {KUBELET}"))
    expire(cluster, server, "/root/worker.pem")
    cluster.on(worker, f"cat > {KUBELET}; systemctl restart kubelet", text=cluster.on(server, "cat /root/worker.pem"))
    for node in cluster.planes:
        expire(cluster, node, CERTIFICATES)
    power_cycle(cluster, cluster.planes)

    screen = run(cluster, first_attempt(trial), PAUSED)
    run(cluster, printed(screen, "kup abort"), 0, 1)
    upgrade = renew(trial, printed(screen, "kup run std/certs-renew"))

    cluster.kubectl("wait", "--for=condition=Ready=Unknown", f"node/{worker}", "--timeout=3m")
    screen = run(cluster, upgrade, BLOCKED)
    kubeconfig = cluster.on(server, printed(screen, "kubeadm kubeconfig user"))
    endpoint = cluster.on(worker, "grep server: /etc/kubernetes/kubelet.conf").strip()
    kubeconfig = re.sub("server: .*", endpoint, kubeconfig)
    cluster.on(worker, "cat > /etc/kubernetes/bootstrap-kubelet.conf", text=kubeconfig)
    cluster.on(worker, printed(screen, "systemctl restart kubelet"))
    cluster.kubectl("wait", "--for=condition=Ready", "nodes", "--all", "--timeout=3m")
    cluster.on(worker, f"openssl x509 -checkend 0 -in {KUBELET}")


def lost_server(trial: Any) -> None:
    """an upgrade after a dead control plane node was deleted with kubectl, which leaves its etcd member"""
    cluster = trial.cluster
    dead = cluster.planes.pop()
    cluster.call(HERE / "node.sh", "kill", dead)
    time.sleep(20)
    cluster.kubectl("delete", "node", dead)
    cluster.kubectl("wait", "--for=delete", "pods", "-A", f"--field-selector=spec.nodeName={dead}", "--timeout=3m")

    screen = run(cluster, f"kup upgrade {trial.new}", BLOCKED)
    cluster.on(re.findall(r"then run on (\w+): ", screen)[-1], printed(screen, "sudo crictl exec"))
    run(cluster, f"kup upgrade {trial.new}", 0)
    trial.expect(trial.new)


def install_newest_kubeadm(trial: Any, node: str) -> None:
    repository = Path(trial.cluster.vars["LAB"], "repo")
    package = max(repository.rglob("kubeadm_*.deb"), key=lambda path: [int(part) for part in re.findall(r"\d+", path.name)])
    assert f"_{trial.new[1:]}-" not in package.name, f"run build.sh for a version after {trial.new}"
    trial.cluster.on(node, f"curl -sfo /root/kubeadm.deb http://pkgs.k8s.lab/{package.relative_to(repository)}")
    trial.cluster.on(node, "dpkg -i /root/kubeadm.deb && apt-mark hold kubeadm")


def servers_first(trial: Any) -> None:
    """v1.30 to v1.31, where all API servers precede any kubelet; two nodes have a kubeadm that is too new"""
    cluster = trial.cluster
    for node in cluster.planes[:2]:
        install_newest_kubeadm(trial, node)
    trial.upgrade("std/kubeadm-minor")

    def changed_at(path: str) -> list[int]:
        return [int(cluster.on(node, f"stat -c %Z {path}")) for node in cluster.planes]

    last_server = max(changed_at("/etc/kubernetes/manifests/kube-apiserver.yaml"))
    assert last_server < min(changed_at("/usr/bin/kubelet")), "a kubelet was upgraded before the last API server"
    for node in cluster.planes:
        assert cluster.on(node, "kubeadm version -o short").strip() == trial.new, f"{node} has another kubeadm"
        assert "kubeadm" in cluster.on(node, "apt-mark showhold"), f"kubeadm is no longer held on {node}"
