"""The scenario `audit-policy`: a user's playbook restarts three API servers, runs again, and is rolled back."""

import time
from typing import Any

from cluster import HERE, Cluster
from own_steps import Problems, in_system
from service_clients import Clients

PLAYBOOK = str(HERE / "matrix/audit-policy/audit-policy.kup")
FILES = "find /etc/kubernetes -printf '%p %m %u\\n' -type f -exec sha256sum {} + | sort"
WRITTEN = "find /etc/kubernetes -type f -printf '%p %C@\\n' | sort"
PROCESS = "pgrep -ax kube-apiserver"
# The kubelet rereads its static pod manifests every 20 s, so a restart can follow kup's exit.
LATE_RESTART = 25


def on_servers(cluster: Cluster, line: str) -> list[str]:
    return [cluster.on(node, line, check=False) for node in cluster.planes]


def vip_failovers(cluster: Cluster) -> int:
    """Returns how often kube-vip has changed its leader, or 0 on a layout without it."""
    return int(in_system(cluster, "get", "lease", "plndr-cp-lock", "--ignore-not-found", "-o", "jsonpath={.spec.leaseTransitions}") or 0)


def run_watched(trial: Any, phase: str, problems: Problems, *words: str) -> None:
    """Runs kup while a client polls `/readyz` of each API server. All but one must be ready at all times."""
    cluster = trial.cluster
    failovers = vip_failovers(cluster)
    urls = {node: f"https://{node}:6443/readyz" for node in cluster.planes}
    with Clients(cluster, urls | {"endpoint": f"https://{cluster.vars['API']}:6443/livez"}, interval=0.5) as clients:
        began = time.time()
        code = trial.kup(*words, "--yes")
        ended = time.time()
        time.sleep(LATE_RESTART)

    outages = [outage for node in urls for outage in clients.outages(node)]
    most_down = max((sum(start <= moment < end for start, end in outages) for moment, _ in outages), default=0)
    trial.figures[phase] = {"seconds": round(ended - began), "fewest_ready": len(urls) - most_down, **clients.figures("endpoint")}
    trial.figures[phase]["vip_failovers"] = vip_failovers(cluster) - failovers
    assert code == 0, f"{phase}: kup exits with {code}: {trial.status().get('causes')}"
    problems.expect(most_down <= 1, f"{phase}: {most_down} API servers were down together")
    problems.expect(all(end < ended for _, end in outages), f"{phase}: an API server was down after kup had exited")


def audit_policy(trial: Any) -> None:
    """a playbook adds an audit policy, changes nothing the second time, and is rolled back; two of three API servers are always ready"""
    cluster, problems, trial.limit = trial.cluster, Problems(), 900
    original = on_servers(cluster, FILES)
    with problems.part("the scenario"):
        run_watched(trial, "run", problems, "run", PLAYBOOK)
        run = trial.status()["run"]
        problems.expect(all("--audit-policy-file" in process for process in on_servers(cluster, PROCESS)), "an API server has no audit policy")

        before = on_servers(cluster, f"{WRITTEN}; {PROCESS}")
        run_watched(trial, "second run", problems, "run", PLAYBOOK)
        problems.expect(on_servers(cluster, f"{WRITTEN}; {PROCESS}") == before, "the second run wrote a file or restarted an API server")

        run_watched(trial, "rollback", problems, "rollback", run)
        problems.expect(on_servers(cluster, FILES) == original, "/etc/kubernetes is not as before")
        problems.expect(all(process and "--audit" not in process for process in on_servers(cluster, PROCESS)), "an API server lacks its old flags")
    assert not problems.texts, "; ".join(problems.texts)
    trial.passed.append("audit-policy.kup")
