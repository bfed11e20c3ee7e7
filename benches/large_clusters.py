#!/usr/bin/env python3
"""benches/large_clusters.py KUP [WORKERS...]: upgrades simulated clusters with 375 workloads, with loose and with strict PDBs.

It prints the simulated time beside a lower bound, and the number of pauses. The bound is the time before the workers' stage, plus
the longer one of two times that no order of the drains can beat:

- Each pod of a PDB must start once more, and only `maxUnavailable` of them at a time.
- Each worker holds its place in the batch for its own steps, and until its slowest pod runs elsewhere.

The times of kup's own steps come from the same cluster without workloads.
"""

import json
import math
import statistics
import subprocess
import sys
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

WORKLOADS = 375
# The default `batch`, after one canary.
BATCH = 0.1


@dataclass
class Workload:
    name: str
    replicas: int
    startup: int
    max_unavailable: int | None


def workloads(workers: int, is_strict: bool) -> list[Workload]:
    large = 1 if is_strict else math.ceil(workers / 4)
    found = [Workload("front", workers, 20, large), Workload("orders", workers, 60, large)]
    for number in range(WORKLOADS - len(found)):
        replicas, startup = [2, 2, 3, 3, 4, 6, 2][number % 7], [5, 10, 20, 30, 60, 90][number % 6]
        found.append(Workload(f"service{number}", replicas, startup, 1 if is_strict or number % 5 == 0 else None))
    return found


def shape(workers: int, all_workloads: list[Workload]) -> str:
    text = f'version = "v1.33.4"\ncontrol_plane = 3\npool = [{{ name = "w", count = {workers} }}]\n'
    if not all_workloads:
        return text + "workload = []\n"
    for one in all_workloads:
        text += f'[[workload]]\nname = "{one.name}"\nreplicas = {one.replicas}\nstartup = "{one.startup}s"\n'
        if one.max_unavailable:
            text += f'[[budget]]\nname = "{one.name}"\nmax_unavailable = {one.max_unavailable}\n'
    return text


def upgrade(kup: str, cluster: str) -> list[dict[str, Any]]:
    """Returns the events of an upgrade, and resumes it after each pause."""
    with tempfile.TemporaryDirectory() as state:
        Path(state, "cluster.toml").write_text(cluster)
        arguments = ["upgrade", "v1.34.2", "--sim", "cluster.toml"]
        events: list[dict[str, Any]] = []
        for _ in range(20):
            command = [kup, *arguments, "--yes", "--json", "--state-dir", state]
            ran = subprocess.run(command, cwd=state, capture_output=True, text=True, check=False)
            events += [json.loads(line) for line in ran.stdout.splitlines()]
            if ran.returncode == 0:
                return events
            if ran.returncode != 3:
                break
            arguments = ["resume"]
        sys.exit(ran.stderr)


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


def lower_bound(workers: int, all_workloads: list[Workload], own: OwnTimes) -> float:
    by_pdb = max(math.ceil(one.replicas / one.max_unavailable) * one.startup for one in all_workloads if one.max_unavailable)

    # The scheduler spreads the pods evenly.
    startups = [one.startup for one in all_workloads for _ in range(one.replicas)]
    held = [max(own.lane, own.before_drain + max(startups[node::workers])) for node in range(workers)]
    by_batch = held[0] + sum(held[1:]) / max(1, int(workers * BATCH))
    return max(own.whole_run, own.before_workers + max(by_pdb, by_batch))


def main() -> None:
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    kup = str(Path(sys.argv[1]).resolve())
    print("workers  PDBs    minutes  bound  ratio  pauses")
    for workers in [int(text) for text in sys.argv[2:]] or [50, 200]:
        own = own_times(upgrade(kup, shape(workers, [])))
        for name in ("loose", "strict"):
            all_workloads = workloads(workers, name == "strict")
            events = upgrade(kup, shape(workers, all_workloads))
            time, bound = seconds(events), lower_bound(workers, all_workloads, own)
            pauses = sum(event["type"] == "run_finished" and event["outcome"] == "paused" for event in events)
            print(f"{workers:7}  {name:6}  {time / 60:7.1f}  {bound / 60:5.1f}  {time / bound:5.2f}  {pauses:6}", flush=True)


if __name__ == "__main__":
    main()
