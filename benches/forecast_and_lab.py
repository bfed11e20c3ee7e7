#!/usr/bin/env python3
"""benches/forecast_and_lab.py KUP: compares the forecast with the real upgrades that the lab has recorded.

It takes each passed run of the row `hop` that had no fault, and plans it for a simulated cluster like that of the lab.
"""

import json
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

RESULTS = Path(__file__).parent.parent / "tests/lab/matrix/results.jsonl"

# The workload is that of tests/lab/web.yaml. With one worker, its budget would block the drain.
SHAPE = """
version = "{version}"
control_plane = {control_plane}
pool = [{{ name = "w", count = {workers} }}]
workload = [{{ name = "web", replicas = 4 }}]
"""
BUDGET = 'budget = [{ name = "web", min_available = 3 }]\n'


def forecast(kup: str, nodes: str, old: str, new: str) -> list[int]:
    """Returns the shortest, the expected and the longest duration, in seconds."""
    control_plane, workers = nodes.split("+")
    with tempfile.TemporaryDirectory() as folder:
        shape = Path(folder, "lab.toml")
        text = SHAPE.format(version=old, control_plane=control_plane, workers=workers)
        shape.write_text(text + (BUDGET if int(workers) > 1 else ""))
        command = [kup, "plan", "std/kubeadm-minor", "--set", f"target={new}", "--sim", str(shape), "--json"]
        estimate = json.loads(subprocess.run(command, capture_output=True, check=False).stdout)["estimate"]
    return [estimate[field] // 1000 for field in ("shortest_ms", "ms", "longest_ms")]


def main(kup: str) -> None:
    """Prints a line for each run, and the totals."""
    errors: list[float] = []
    inside = 0
    for run in map(json.loads, RESULTS.read_text().splitlines()):
        if run.get("row") == "hop" and run["passed"] and not run.get("fault"):
            shortest, expected, longest = forecast(kup, run["nodes"], run["from"], run["to"])
            errors.append(abs(expected - run["seconds"]) / run["seconds"])
            inside += shortest <= run["seconds"] <= longest
            print(f"{run['seconds']} s, forecast {expected} s ({shortest} to {longest}): {run['command']}")
    print(f"{inside} of {len(errors)} in the range; error: median {statistics.median(errors):.0%}, largest {max(errors):.0%}")


if __name__ == "__main__":
    main(sys.argv[1])
