#!/usr/bin/env python3
"""benches/large_clusters.py KUP [WORKERS...] [SHAPE...]: upgrades simulated clusters of the shapes in `SHAPES`.

It prints the simulated time beside a lower bound, and the number of pauses. The bound is the time before the workers' stage, plus
the longer one of two times that no order of the drains can beat:

- Each pod of a PDB must start once more, and only `maxUnavailable` of them at a time.
- Each worker holds its place in the batch for its own steps, and until its slowest pod runs again.

A pod with a local volume, or in a full pool, can only start once its node is back.

The times of kup's own steps come from the same cluster without workloads.

It also prints the run's API requests per node and its cluster-wide lists, and fails if they exceed their budget.
"""

import json
import math
import os
import re
import statistics
import subprocess
import sys
import tempfile
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

WORKLOADS = 375
# The default `batch`, after one canary.
BATCH = 0.1
CONTROL_PLANE = 3
INGRESS_NODES = 3
GPU_NODES = 24

# The budget of lists, which must not grow with the cluster.
MOST_LISTS = {"pods": 5, "nodes": 40}
MOST_OTHER_LISTS = 20
# The budget of all requests. The fixed part is for the control plane and the 375 workloads.
FIXED_REQUESTS = 5_000
REQUESTS_PER_NODE = 100
# A run that waits for PDBs keeps polling, so both budgets grow with its duration.
REQUESTS_PER_MINUTE = 230
LISTS_PER_MINUTE = {"nodes": 1}

# A line of the debug log.
REQUEST = re.compile(r"kup::api: .*?\b(GET|POST|PUT|PATCH|DELETE) (\S+): ")
# The resources that grow with the cluster.
LIST = re.compile(r"/(?:api|apis/[^/]+)/v1/(pods|nodes|persistentvolumes|persistentvolumeclaims|deployments|replicasets|statefulsets)(?:\?|$)")
PARTIAL = re.compile(r"watch=|continue=|Selector=|limit=1(?:&|$)")


@dataclass
class Workload:
    name: str
    replicas: int
    startup: int
    max_unavailable: int | None
    # Further lines of its table.
    fields: str = ""
    needs_its_node: bool = False


@dataclass
class Shape:
    workloads: list[Workload]
    objects: str = ""
    # The tables of further pools and their workloads, and the number of their nodes.
    others: str = ""
    other_nodes: int = 0

    def spec(self, workers: int) -> str:
        text = f'version = "v1.33.4"\ncontrol_plane = {CONTROL_PLANE}\n{self.objects}'
        if not self.workloads:
            text += "workload = []\n"
        text += f'[[pool]]\nname = "w"\ncount = {workers}\n{self.others}'
        for one in self.workloads:
            text += f'[[workload]]\nname = "{one.name}"\nreplicas = {one.replicas}\nstartup = "{one.startup}s"\n{one.fields}'
            if one.max_unavailable:
                text += f'[[budget]]\nname = "{one.name}"\nmax_unavailable = {one.max_unavailable}\n'
        return text


def services(workers: int, is_strict: bool) -> Shape:
    large = 1 if is_strict else math.ceil(workers / 4)
    found = [Workload("front", workers, 20, large), Workload("orders", workers, 60, large)]
    for number in range(WORKLOADS - len(found)):
        replicas, startup = [2, 2, 3, 3, 4, 6, 2][number % 7], [5, 10, 20, 30, 60, 90][number % 6]
        found.append(Workload(f"service{number}", replicas, startup, 1 if is_strict or number % 5 == 0 else None))
    return Shape(found)


def priorities(workers: int) -> Shape:
    """Gives a priority to a tenth of the workloads, and to the ingress pods, which fit on no other node."""
    workloads = services(workers, is_strict=False).workloads
    spec = {"template": {"spec": {"priority": 1000}}}
    names = ["ingress"] + [one.name for one in workloads[::10]]
    objects = [{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec} for name in names]

    edge = f'[[pool]]\nname = "edge"\ncount = {INGRESS_NODES}\ntaints = ["dedicated=edge:NoSchedule"]\n'
    edge += f'[[workload]]\nname = "ingress"\nreplicas = {INGRESS_NODES}\none_per_node = true\npools = ["edge"]\n'
    return Shape(workloads, "objects = '''\n" + "\n---\n".join(map(json.dumps, objects)) + "\n'''\n", edge, INGRESS_NODES)


def gpus(replicas: int) -> Shape:
    """Each pod needs a whole GPU node, and seven minutes to load its model."""
    model = Workload("model", replicas, 420, replicas // 12, 'gpu = 1\npools = ["gpu"]\n', needs_its_node=replicas == GPU_NODES)
    pool = f'[[pool]]\nname = "gpu"\ncount = {GPU_NODES}\ngpu = 1\ntaints = ["nvidia.com/gpu=present:NoSchedule"]\n'
    return Shape([model], others=pool, other_nodes=GPU_NODES)


def databases(workers: int) -> Shape:
    found = []
    for number in range(workers // 2):
        nodes = [f"w{(3 * number + member) % workers + 1}" for member in range(3)]
        fields = f'kind = "StatefulSet"\nlocal_volumes = {json.dumps(nodes)}\n'
        found.append(Workload(f"db{number}", 3, 60, 1, fields, needs_its_node=True))
    return Shape(found)


SHAPES: dict[str, Callable[[int], Shape]] = {
    "loose": lambda workers: services(workers, is_strict=False),
    "strict": lambda workers: services(workers, is_strict=True),
    "priorities": priorities,
    "spare-gpus": lambda _: gpus(GPU_NODES // 2),
    "full-gpus": lambda _: gpus(GPU_NODES),
    "databases": databases,
}


@dataclass
class Run:
    events: list[dict[str, Any]] = field(default_factory=list)
    requests: int = 0
    # The lists that span the whole cluster, by resource.
    lists: Counter[str] = field(default_factory=Counter)

    def read(self, output: str) -> None:
        """Adds the output of a command. The requests before its first event belong to the plan and its rehearsal."""
        has_started = False
        for line in output.splitlines():
            if line.startswith("{"):
                self.events.append(json.loads(line))
                has_started |= "at" in self.events[-1]
            elif has_started and (request := REQUEST.search(line)):
                self.requests += 1
                method, path = request.groups()
                if method == "GET" and (listed := LIST.match(path)) and not PARTIAL.search(path):
                    self.lists[listed[1]] += 1


def upgrade(kup: str, cluster: str) -> Run:
    """Runs an upgrade, and resumes it after each pause."""
    with tempfile.TemporaryDirectory() as state:
        Path(state, "cluster.toml").write_text(cluster)
        arguments = ["upgrade", "v1.34.2", "--sim", "cluster.toml"]
        env = {**os.environ, "KUP_LOG": "kup::api=debug", "NO_COLOR": "1"}
        run = Run()
        for _ in range(20):
            command = [kup, *arguments, "--yes", "--json", "--state-dir", state]
            ran = subprocess.run(command, cwd=state, env=env, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
            run.read(ran.stdout)
            if ran.returncode == 0:
                return run
            if ran.returncode != 3:
                break
            arguments = ["resume"]
        sys.exit("\n".join([line for line in ran.stdout.splitlines() if not REQUEST.search(line)][-20:]))


def excesses(run: Run, nodes: int) -> list[str]:
    """Returns how a run exceeds the budget of API requests."""
    if not run.lists["pods"]:
        return ["the debug log shows no list of pods, so its format must have changed"]

    minutes = math.ceil(seconds(run.events) / 60)
    counts = [("requests", run.requests, FIXED_REQUESTS + REQUESTS_PER_NODE * nodes + REQUESTS_PER_MINUTE * minutes)]
    for name, count in run.lists.items():
        most = MOST_LISTS.get(name, MOST_OTHER_LISTS) + LISTS_PER_MINUTE.get(name, 0) * minutes
        counts.append((f"lists of all {name}", count, most))
    return [f"{count} {what}, but the budget is {most}" for what, count, most in counts if count > most]


def seconds(events: list[dict[str, Any]]) -> float:
    return float(max(event.get("at", 0) for event in events)) / 1000


@dataclass
class OwnTimes:
    """The seconds that kup's own steps take."""

    whole_run: float
    before_workers: float
    # For one worker.
    before_drain: float
    lane: float


def own_times(events: list[dict[str, Any]]) -> OwnTimes:
    lanes: dict[str, list[float]] = {}
    before_drain = []
    for event in events:
        if event["type"] in ("attempt_started", "step_done") and event["step"].startswith("workers/") and event.get("node"):
            times = lanes.setdefault(event["node"], [])
            times.append(event["at"] / 1000)
            if event["type"] == "attempt_started" and event["step"].endswith("/drain"):
                before_drain.append(times[-1] - times[0])
    lane = statistics.median(times[-1] - times[0] for times in lanes.values())
    return OwnTimes(seconds(events), min(map(min, lanes.values())), statistics.median(before_drain), lane)


def lower_bound(workers: int, shape: Shape, own: OwnTimes) -> float:
    def outage(one: Workload) -> float:
        return one.startup + (own.lane - own.before_drain if one.needs_its_node else 0)

    by_pdb = max(math.ceil(one.replicas / one.max_unavailable) * outage(one) for one in shape.workloads if one.max_unavailable)

    # The scheduler spreads the pods evenly.
    outages = [outage(one) for one in shape.workloads for _ in range(one.replicas)]
    held = [max(own.lane, own.before_drain + max(outages[node::workers], default=0)) for node in range(workers)]
    by_batch = held[0] + sum(held[1:]) / max(1, int((workers + shape.other_nodes) * BATCH))
    return max(own.whole_run, own.before_workers + max(by_pdb, by_batch))


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    kup = str(Path(sys.argv[1]).resolve())
    print("workers  cluster     minutes  bound  ratio  pauses  requests/node  lists")
    over_budget = []
    for workers in [int(text) for text in sys.argv[2:] if text.isdigit()] or [50, 200]:
        own = own_times(upgrade(kup, Shape([]).spec(workers)).events)
        for name in [text for text in sys.argv[2:] if not text.isdigit()] or SHAPES:
            shape = SHAPES[name](workers)
            run = upgrade(kup, shape.spec(workers))
            time, bound = seconds(run.events), lower_bound(workers, shape, own)
            pauses = sum(event["type"] == "run_finished" and event["outcome"] == "paused" for event in run.events)
            nodes = CONTROL_PLANE + workers + shape.other_nodes
            lists = ", ".join(f"{run.lists[resource]} {resource}" for resource in ("pods", "nodes", "deployments"))

            times = f"{time / 60:7.1f}  {bound / 60:5.1f}  {time / bound:5.2f}"
            print(f"{workers:7}  {name:10}  {times}  {pauses:6}  {run.requests / nodes:13.0f}  {lists}", flush=True)
            over_budget += [f"{workers} workers, {name}: {excess}" for excess in excesses(run, nodes)]
    if over_budget:
        sys.exit("\n".join(over_budget))


if __name__ == "__main__":
    main()
