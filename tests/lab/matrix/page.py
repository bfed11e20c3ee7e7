#!/usr/bin/env python3
"""page.py [--check]: writes the measured parts of three pages from results.jsonl, or only checks them.

kup's README and docs/measurements.md show only the last kup version that was compared with a manual upgrade. The lab's README
lists the other runs, each until a newer kup has repeated it."""

import json
import re
import statistics
import sys
from collections import Counter
from collections.abc import Callable
from pathlib import Path

RESULTS = Path(__file__).resolve().parent / "results.jsonl"
ROOT = RESULTS.parents[3]
PART = re.compile(r"(<!-- measured[^\n]*-->\n).*?(<!-- end of measured -->)", re.DOTALL)
METHODS = {"by-hand": "by hand", "hop": "kup"}
COMPARED_CLUSTERS = {"1+2": "One control plane node", "3+2": "HA control plane", "1+8": "Eight workers"}


def grouped(runs: list[dict], key: Callable[[dict], object]) -> list[list[dict]]:
    """Returns the groups in the order of their last runs."""
    groups: dict[object, list[dict]] = {}
    for run in runs:
        groups[key(run)] = [*groups.pop(key(run), []), run]
    return list(groups.values())


def newest(runs: list[dict], key: Callable[[dict], object]) -> list[dict]:
    """Keeps all runs of the last kup version in each group, so that a retry does not hide a failure."""
    return [run for group in grouped(runs, key) for run in group if run["kup"] == group[-1]["kup"]]


def is_timed(run: dict) -> bool:
    is_usual = run["layout"] == "kubeadm" and not re.search(" --(?!batch )", run["command"])
    return run["row"] in METHODS and is_usual and not run.keys() & {"fault", "note", "reused"}


def method(run: dict) -> str:
    return METHODS[run["row"]] + (f" with `batch={run['batch']}`" if "batch" in run else "")


def has_fault(run: dict) -> bool:
    return run["row"] == "hop" and "fault" in run


def comparisons(runs: list[dict]) -> dict[str, list[dict]]:
    """Returns, for each compared cluster, the runs of the last setup that was upgraded with both methods."""
    found: dict[str, list[dict]] = {}
    for group in grouped([run for run in runs if is_timed(run)], setup):
        if {run["row"] for run in group} == set(METHODS):
            found[group[0]["nodes"]] = group
    return {nodes: found[nodes] for nodes in COMPARED_CLUSTERS if nodes in found}


def fault_runs(runs: list[dict]) -> list[dict]:
    return newest([run for run in runs if has_fault(run)], lambda run: run["fault"]["seed"])


def of_last_version(runs: list[dict]) -> list[dict]:
    """Keeps the runs of the last kup version that has a comparison."""
    compared = [run for group in comparisons(runs).values() for run in group]
    version = max(compared, key=runs.index)["kup"]
    return [run for run in runs if run["kup"] == version]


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


def downtime(runs: list[dict]) -> str:
    if not all("api_down_seconds" in run for run in runs):
        return "not measured"
    seconds = statistics.mean(run["api_down_seconds"] for run in runs)
    return f"{seconds:.1f} s" if 0 < seconds < 10 else f"{seconds:.0f} s"


def counted(number: int, noun: str) -> str:
    return f"{number} {noun}{'s' * (number != 1)}"


def versions(run: dict) -> str:
    return f"kup {run['kup']}, Kubernetes {run['from']} to {run['to']}"


def setup(run: dict) -> str:
    planes, workers = map(int, run["nodes"].split("+"))
    nodes = f"{counted(planes, 'control plane node')} and {counted(workers, 'worker')}"
    return f"{versions(run)}, on {nodes} ({', '.join(run['systems'])})"


def comparison_table(runs: list[dict]) -> list[str]:
    rows = []
    for run in runs:
        time = duration(run["seconds"]) if run["passed"] else outcome(run)
        failures = [share(run, "failed_api_requests", "api_requests"), share(run, "failed_requests", "requests")]
        rows.append([method(run), time, downtime([run]), *failures])

    *first, last = sorted({f"`{run['command']}`" for run in runs})
    commands = f"{', '.join(first)} and {last}"
    header = ["upgrade", "time", "API downtime", "failed API requests", "failed application requests"]
    return [f"{setup(runs[0])}. To repeat the runs, use {commands}.", "", *table(header, rows)]


def comparison_section(runs: list[dict]) -> list[str]:
    lines = []
    for nodes, compared in comparisons(runs).items():
        lines += [f"### {COMPARED_CLUSTERS[nodes]}", "", *comparison_table(compared)]
    return lines


def fault_table(runs: list[dict]) -> list[str]:
    rows = []
    for run in sorted(runs, key=lambda run: run["fault"]["seed"]):
        # Node names differ between the lab's clusters.
        step = run["fault"]["step"]
        role = "control plane" if re.search(r"/cp\d/", step) else "worker"
        kind = run["fault"]["kind"] + (f" ({run['note']})" if "note" in run else "")
        fault = [str(run["fault"]["seed"]), kind, f"{role}: `{step.split('/')[-1]}`"]
        rows.append([*fault, outcome(run), share(run, "failed_requests", "requests"), share(run, "lost_objects", "objects")])

    header = ["seed", "fault", "step", "upgrade", "failed application requests", "lost objects"]
    return [f"{setup(runs[0])}. To repeat a run, use `{runs[0]['command']} --fault SEED`.", "", *table(header, rows)]


def fault_section(runs: list[dict]) -> list[str]:
    tables = [line for group in grouped(fault_runs(runs), setup) for line in fault_table(group)]
    if not tables:
        return []

    introduction = (
        "The seed selects a fault and its moment, and the fault lasts 45 seconds. If kup pauses or is killed, the test waits for "
        "the fault to clear and runs `kup resume`. An object is lost if the API server acknowledged it during the upgrade and "
        "no longer has it. These runs are too few to give a failure rate."
    )
    return ["### Upgrades with random faults", "", introduction, "", *tables]


def other_section(runs: list[dict]) -> list[str]:
    compared = [run for group in comparisons(runs).values() for run in group]
    results: Counter[tuple[str, ...]] = Counter()
    for run in newest([run for run in runs if run not in compared and not has_fault(run)], lambda run: run["command"]):
        is_superseded = is_timed(run) and run["kup"] != runs[-1]["kup"]
        if not is_superseded:
            results[f"`{run['command']}`", run["kup"], run["nodes"], "passed" if run["passed"] else outcome(run)] += 1

    header = ["command, with the Kubernetes versions", "kup", "control plane nodes + workers", "result", "runs"]
    return table(header, [[*cells, str(count)] for cells, count in results.items()]) if results else []


def recorded_results(runs: list[dict]) -> list[str]:
    last = of_last_version(runs)
    older = [run for group in comparisons(runs).values() for run in group if run not in last]
    return [*comparison_section(older), *fault_section(runs), "### Other scenarios", "", *other_section(runs)]


def averages(runs: list[dict]) -> list[str]:
    """Returns the README's three figures for the runs of one method, and the number of runs."""
    passed = [run for run in runs if run["passed"]]
    if not passed:
        return ["failed", "-", "-", str(len(runs))]

    time = duration(statistics.mean(run["seconds"] for run in passed))
    if failed := len(runs) - len(passed):
        time += f" ({failed} of {len(runs)} runs failed)"

    means = {field: statistics.mean(run[field] for run in passed) for field in ("failed_requests", "requests")}
    # A rare failure must not show as 0.
    requests = {field: max(round(mean), int(mean > 0)) for field, mean in means.items()}
    return [time, downtime(passed), share(requests, "failed_requests", "requests"), str(len(runs))]


def fault_summary(runs: list[dict]) -> str:
    finished = [run for run in runs if run["passed"]]
    resumed = sum(bool(run["pauses"]) for run in finished)
    seeds = counted(len({run["fault"]["seed"] for run in runs}), "seed")
    return (
        f"With a random fault, such as a power loss or a full disk, {len(finished)} of {len(runs)} upgrades finished ({seeds}), "
        f"{resumed} of them after `kup resume`."
    )


def headline(runs: list[dict]) -> list[str]:
    """Returns the README's figures."""
    runs = of_last_version(runs)
    rows = []
    for nodes, compared in comparisons(runs).items():
        for name in sorted(set(map(method, compared))):
            label = name.replace("kup", f"kup {compared[0]['kup']}", 1)
            rows.append([nodes, label, *averages([run for run in compared if method(run) == name])])

    sentences = ['"By hand" is a script of the documented kubeadm commands.']
    if faults := fault_runs(runs):
        sentences.append(fault_summary(faults))
    sentences.append("[Measurements](docs/measurements.md) has the method and the hardware.")

    header = ["control plane nodes + workers", "upgrade", "time", "API downtime", "failed application requests", "runs"]
    return [*table(header, rows), " ".join(sentences), ""]


def measurements(runs: list[dict]) -> list[str]:
    runs = of_last_version(runs)
    lines = comparison_section(runs)
    if faults := fault_runs(runs):
        link = "The lab lists [each run and its command](../tests/lab/README.md#upgrades-with-random-faults)."
        lines += ["### Faults", "", f"{fault_summary(faults)} {link}", ""]
    return lines


PAGES = {"README.md": headline, "docs/measurements.md": measurements, "tests/lab/README.md": recorded_results}


def text(page: str) -> str:
    runs = [json.loads(line) for line in RESULTS.read_text().splitlines()]
    measured = "\n".join(["", *PAGES[page](runs)])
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
