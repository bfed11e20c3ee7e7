#!/usr/bin/env python3
"""page.py [--check]: writes the measured parts of the manual from results.jsonl, or only checks them.

The pages show every recorded run of the newest kup version, and nothing of older ones."""

import json
import re
import statistics
import sys
from pathlib import Path

RESULTS = Path(__file__).resolve().parent / "results.jsonl"
ROOT = RESULTS.parents[3]
PART = re.compile(r"(<!-- measured[^\n]*-->\n).*?(<!-- end of measured -->)", re.DOTALL)
METHODS = {"by-hand": "by hand", "hop": "kup"}


def current_runs() -> list[dict]:
    runs = [json.loads(line) for line in RESULTS.read_text().splitlines()]
    return [run for run in runs if run["kup"] == runs[-1]["kup"]]


def timed_runs(runs: list[dict]) -> list[dict]:
    """Returns the upgrades by hand, and those with kup's defaults on the same kind of cluster."""
    commands = {run["command"].replace("by-hand", row) for run in runs if run["row"] == "by-hand" for row in METHODS}
    return [run for run in runs if run["command"] in commands and "fault" not in run and "note" not in run]


def table(header: list[str], rows: list[list[str]]) -> list[str]:
    return ["| " + " | ".join(cells) + " |" for cells in [header, ["---"] * len(header), *rows]] + [""]


def duration(seconds: float) -> str:
    minutes, rest = divmod(round(seconds), 60)
    return f"{minutes}m{rest:02}s"


def share(run: dict, part: str, whole: str) -> str:
    return f"{run[part]:,} of {run[whole]:,}" if run.get(whole) else "not measured"


def outcome(run: dict) -> str:
    if not run["passed"]:
        return "**failed:** " + run.get("cause", run["problem"])
    return "finished after `kup resume`" if run["pauses"] else "finished"


def setup(run: dict) -> str:
    planes, workers = run["nodes"].split("+")
    nodes = f"{planes} control plane node{'s' * (planes != '1')} and {workers} worker{'s' * (workers != '1')}"
    return f"from {run['from']} to {run['to']} with {nodes}"


def comparison(runs: list[dict]) -> list[str]:
    if not runs:
        return []
    rows = []
    for run in runs:
        time = duration(run["seconds"]) if run["passed"] else outcome(run)
        longest = f"{run['longest_api_request']} s" if "longest_api_request" in run else "not measured"
        failures = [share(run, "failed_requests", "requests"), share(run, "failed_api_requests", "api_requests")]
        rows.append([METHODS[run["row"]], time, *failures, longest])
    commands = " and ".join(sorted({f"`{run['command']}`" for run in runs}))
    return [
        "## kup and a manual upgrade",
        "",
        (
            f"Each run upgrades a new cluster {setup(runs[0])}. The manual upgrade is a script with the commands from the Kubernetes "
            "documentation, and no time for typing. kup's time includes its checks, downloads, etcd snapshot and node tests. "
            f"Clients use a web service and the API without retries. To repeat the runs, use {commands}."
        ),
        "",
        *table(["upgrade", "total time", "failed web requests", "failed API requests", "slowest API request"], rows),
    ]


def faults(runs: list[dict]) -> list[str]:
    if not runs:
        return []
    rows = []
    for run in sorted(runs, key=lambda run: run["fault"]["seed"]):
        fault = [str(run["fault"]["seed"]), run["fault"]["kind"], f"`{run['fault']['step']}`"]
        rows.append([*fault, outcome(run), share(run, "failed_requests", "requests"), share(run, "lost_objects", "objects")])
    versions = " ".join(runs[0][end].removeprefix("v") for end in ("from", "to"))
    return [
        "## Upgrades with random faults",
        "",
        (
            f"Each run upgrades a new cluster {setup(runs[0])}. The seed selects a fault and its moment, and the fault lasts 45 seconds. "
            "If kup pauses or is killed, the test waits for the fault to clear and runs `kup resume`. "
            f"To repeat a run, use `CPS=cp1 matrix/run hop {versions} --fault SEED`."
        ),
        "",
        *table(["seed", "fault", "step", "upgrade", "failed web requests", "lost objects"], rows),
        (
            "A web request also fails if it takes more than two seconds. An object is lost if the API server acknowledged it during "
            "the upgrade and no longer has it. These runs are too few to give a failure rate."
        ),
        "",
    ]


def other_scenarios(runs: list[dict]) -> list[str]:
    if not runs:
        return []
    rows = [[f"`{run['command']}`", run["nodes"], "passed" if run["passed"] else outcome(run)] for run in runs]
    return ["## Other scenarios", "", *table(["command", "control plane nodes + workers", "result"], rows)]


def measurements(runs: list[dict]) -> list[str]:
    timed = timed_runs(runs)
    faulty = [run for run in runs if run["row"] == "hop" and "fault" in run]
    others = [run for run in runs if run not in timed and run not in faulty]
    systems = ", ".join(sorted({system for run in runs for system in run["systems"]}))
    introduction = f"The tables list every recorded run of kup {runs[0]['kup']}. The nodes ran {systems}."
    return [introduction, "", *comparison(timed), *faults(faulty), *other_scenarios(others)]


def headline(runs: list[dict]) -> list[str]:
    passed = [run for run in timed_runs(runs) if run["passed"]]
    by_hand, kup = ([run["seconds"] for run in passed if run["row"] == row] for row in METHODS)
    faulty = [run for run in runs if run["row"] == "hop" and "fault" in run]

    sentences = []
    if by_hand and kup:
        sentences.append(
            f"On a real cluster with {sum(map(int, passed[0]['nodes'].split('+')))} nodes, a whole upgrade averaged "
            f"{duration(statistics.mean(kup))} with kup, and {duration(statistics.mean(by_hand))} with a script of the "
            "documented kubeadm commands."
        )
    if faulty:
        finished = sum(run["passed"] for run in faulty)
        resumed = sum(bool(run["pauses"]) for run in faulty if run["passed"])
        sentences.append(
            f"Of {len(faulty)} upgrades with a random fault, such as a power loss or a full disk, {finished} finished, "
            f"{resumed} of them after `kup resume`."
        )
    return [" ".join([*sentences, "[Measurements](docs/measurements.md) lists every run."]), ""]


PAGES = {"README.md": headline, "docs/measurements.md": measurements}


def text(page: str) -> str:
    measured = "\n".join(PAGES[page](current_runs()))
    new, count = PART.subn(lambda part: part[1] + measured + part[2], (ROOT / page).read_text())
    assert count == 1, f"{page} needs one part that starts with <!-- measured -->"
    return new


def write() -> None:
    for page in PAGES:
        (ROOT / page).write_text(text(page))


if __name__ == "__main__":
    if sys.argv[1:] != ["--check"]:
        write()
    elif outdated := [page for page in PAGES if text(page) != (ROOT / page).read_text()]:
        sys.exit(f"the lab's results differ from {', '.join(outdated)}: run tests/lab/matrix/page.py")
