#!/usr/bin/env python3
"""Times every command of kup on a small input, a usual one and ten times that.

Prints the CPU seconds and the peak memory in MB, including child processes. Fails if a ratio misses its goal, or if kup has a
command that no workload runs.
"""

import argparse
import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from itertools import pairwise
from pathlib import Path
from random import Random

sys.dont_write_bytecode = True
import inputs
from inputs import NEW, OLD

# The most CPU time for ten times the input.
MOST_GROWTH = 15
# A command that is quicker runs three times, if it changes nothing, and the best time counts.
NOISY_SECONDS = 0.5
PAUSED, BLOCKED = 3, 4


@dataclass(order=True)
class Cost:
    seconds: float
    megabytes: float

    def __str__(self) -> str:
        return f"{self.seconds:7.2f} {self.megabytes:5.0f}"


@dataclass
class Bench:
    """A directory in which commands run on an input of one size."""

    kup: Path
    directory: Path
    dice: Random
    size: int
    costs: dict[str, Cost] = field(default_factory=dict)

    def write(self, name: str, text: str) -> None:
        path = self.directory / name
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)

    def run(self, command: str, code: int = 0, stdin: str = "") -> Cost:
        self.write("stdin", stdin)
        env = os.environ | {"KUP_STATE_DIR": str(self.directory / "state"), "KUBECONFIG": "/dev/null"}
        with open(self.directory / "stdin") as source, open(self.directory / "output", "w") as output:
            arguments = [str(self.kup), *shlex.split(command)]
            process = subprocess.Popen(arguments, cwd=self.directory, env=env, stdin=source, stdout=output, stderr=output)
        _, status, usage = os.wait4(process.pid, 0)
        if (actual := os.waitstatus_to_exitcode(status)) != code:
            sys.exit(f"{self.output()[-2000:]}\nerror: `kup {command}` exited with {actual} instead of {code}")
        return Cost(usage.ru_utime + usage.ru_stime, usage.ru_maxrss / 1024)

    def output(self) -> str:
        return (self.directory / "output").read_text()

    def change(self, name: str, rest: str = "", code: int = 0) -> None:
        """Times a command that cannot be repeated."""
        self.costs[name] = self.run(f"{name} {rest}", code)

    def read(self, name: str, rest: str = "", code: int = 0, stdin: str = "") -> None:
        run = partial(self.run, f"{name} {rest}", code, stdin)
        first = run()
        self.costs[name] = min(first, run(), run()) if first.seconds < NOISY_SECONDS else first

    def last_run(self) -> str:
        self.run("runs")
        return self.output().splitlines()[-1].split()[0]


def plans(bench: Bench) -> None:
    bench.write("cluster.toml", inputs.cluster(bench.dice, bench.size))
    bench.read("capture", "--sim cluster.toml")
    for name in ["plan", "plan --json", "plan --markdown", "plan --graph", "plan --steps", "rbac"]:
        bench.read(name, f"{NEW} --sim cluster.toml")
    arguments = {"playbook": "std/kubeadm-minor", "set": {"target": NEW}, "sim": f"3+{bench.size}@{OLD}"}
    bench.read("mcp", stdin=inputs.agent_request("plan", arguments))
    if '"isError":true' in bench.output():
        sys.exit(bench.output())


def upgrades(bench: Bench) -> None:
    bench.write("cluster.toml", inputs.cluster(bench.dice, bench.size))
    bench.change("rehearse", f"{NEW} --sim cluster.toml --seeds 1")
    bench.change("upgrade", f"{NEW} --sim cluster.toml --yes")
    for name in ["status", "why", "show", "logs", "watch", "report"]:
        bench.read(name)
    bench.change("runs pack", f"{bench.last_run()} run.pack")
    bench.change("runs unpack", "run.pack --state-dir other")


def decisions(bench: Bench) -> None:
    """Pauses twice after all workers were changed: for an approval, and for a step that fails."""
    last_stage = 'stage last {\n  approve "Go on?"\n  read command "test -e /healthy" on=first(workers)\n}\n'
    bench.write("change.kup", inputs.playbook(bench.dice, inputs.drains, 1) + last_stage)
    bench.change("run", f"change.kup --sim 3+{bench.size}@{OLD} --yes", PAUSED)
    bench.change("approve", f"{bench.last_run()} --yes", PAUSED)
    bench.change("retry", "last/read-command", PAUSED)
    bench.change("resume", "--yes", PAUSED)
    bench.change("takeover", "--yes", PAUSED)
    bench.change("pause", "--why benchmark")
    bench.change("skip", "last/read-command --why benchmark")
    bench.change("abort", "--why benchmark --yes")
    bench.change("rollback", "--yes")


def stages(body: inputs.StageBody, bench: Bench) -> None:
    text = inputs.playbook(bench.dice, body, bench.size)
    bench.write("stages.kup", text)
    bench.write("peers.j2", inputs.TEMPLATE)
    simulation = f"stages.kup --sim 1+2@{OLD} --answer 'cat teams=shop\npay'"
    # A plan rehearses at most 2,000 steps.
    simulation += " --accept unjudged-steps --why benchmark"
    bench.read("check", "stages.kup")
    bench.read("plan", simulation)
    bench.read("lsp", stdin=inputs.editor_session(text))
    bench.read("fmt", "stages.kup")
    bench.change("run", f"{simulation} --yes")
    bench.read("status")
    bench.change("rollback", "--yes")


def stored_runs(bench: Bench) -> None:
    """Every tenth run has paused."""
    for number in range(bench.size):
        has_fault = number % 10 == 1
        fault = "--fault F23@w2" if has_fault else ""
        bench.run(f"upgrade {NEW} --sim 3+5@{OLD} --seed {bench.dice.randrange(10**6)} {fault} --yes", PAUSED if has_fault else 0)
    bench.read("status")
    bench.change("runs")
    bench.read("runs --json")
    bench.change("runs prune", "--keep 1")


def fleets(bench: Bench) -> None:
    bench.write("fleet.toml", inputs.fleet(bench.size))
    bench.read("fleet plan")
    bench.change("fleet apply")
    bench.read("fleet status")


def tests(bench: Bench) -> None:
    bench.write("tested.kup", inputs.tested_playbook(bench.dice, bench.size))
    bench.read("test", "tested.kup")


def files(bench: Bench) -> None:
    bench.write("manifests.yaml", inputs.manifests(bench.dice, bench.size))
    bench.read("check-apis", f"manifests.yaml --to {NEW}", BLOCKED)
    bench.write("inventory.ini", inputs.inventory(bench.dice, bench.size // 4))
    bench.read("hosts", "inventory.ini")


def packages(bench: Bench) -> None:
    git = "git -c user.name=bench -c user.email=bench@example.com"
    for tag in ["v1.0", "v1.1"]:
        for number in range(bench.size):
            bench.write(f"storage/part{number}.kup", inputs.module(bench.dice, number))
        script = f"git init -q && git add . && {git} commit -qm {tag} && git tag {tag}"
        subprocess.run(script, shell=True, cwd=bench.directory / "storage", check=True)
    bench.change("add", "./storage@v1.0")
    bench.change("update", "storage@v1.1 --yes")
    bench.change("remove", "storage --yes")


def constants(bench: Bench) -> None:
    """The commands without an input."""
    for name in ["doc drain", "doc etcd quorum lost", "explain", "tables", "completion bash", "man pages"]:
        bench.read(name)
    bench.change("new", "upgrade.kup --upgrade")


@dataclass
class Workload:
    run: Callable[[Bench], None]
    unit: str
    sizes: list[int]


WORKLOADS = {
    "plans": Workload(plans, f"workers with {inputs.PODS_PER_WORKER} pods each", [10, 100, 1000]),
    "upgrades": Workload(upgrades, f"workers with {inputs.PODS_PER_WORKER} pods each", [5, 30, 300]),
    "decisions": Workload(decisions, "workers", [5, 50, 500]),
    **{body.__name__: Workload(partial(stages, body), "blocks", [10, 100, 1000]) for body in inputs.STAGE_BODIES},
    "runs": Workload(stored_runs, "stored runs", [3, 30, 300]),
    "fleets": Workload(fleets, "clusters", [2, 5, 50]),
    "tests": Workload(tests, "tests", [1, 10, 100]),
    "files": Workload(files, "objects", [200, 2000, 20_000]),
    "packages": Workload(packages, "modules", [2, 20, 200]),
    "constants": Workload(constants, "run", [1]),
}


def comparisons(name: str, largest: dict[str, Cost]) -> list[tuple[str, float, float]]:
    """Returns the ratios between two commands on the largest input, each with its goal."""
    if name == "plans":
        plan, capture = largest["plan"], largest["capture"]
        return [
            ("plan beside capture, CPU", plan.seconds / capture.seconds, 2.5),
            ("plan beside capture, memory", plan.megabytes / capture.megabytes, 1.5),
        ]
    if name == "runs":
        return [("runs beside status, CPU", largest["runs"].seconds / largest["status"].seconds, 4)]
    return []


def report(name: str, workload: Workload, costs: list[dict[str, Cost]]) -> list[str]:
    """Prints the table of a workload, and returns the goals that it misses."""
    print(f"\n{name + ', ' + workload.unit:42}" + "".join(f"{size:>15}" for size in workload.sizes) + "  growth")
    ratios = []
    for command in costs[0]:
        row = f"  {command:40}" + "".join(f"  {of_size[command]}" for of_size in costs)
        if len(costs) > 1:
            pairs = zip(pairwise(workload.sizes), pairwise(of_size[command].seconds for of_size in costs), strict=True)
            growth = max(more / less for (small, large), (less, more) in pairs if large == 10 * small)
            ratios.append((f"{command}, ten times the input", growth, float(MOST_GROWTH)))
            row += f"  {growth:6.1f}"
        print(row, flush=True)

    for what, ratio, goal in comparisons(name, costs[-1]):
        print(f"  {what}: {ratio:.1f}")
        ratios.append((what, ratio, goal))
    return [f"{name}: {what}: {ratio:.1f}, but the goal is {goal:g}" for what, ratio, goal in ratios if ratio > goal]


def commands_of(kup: Path) -> set[str]:
    text = subprocess.run([kup, "help", "--all"], capture_output=True, text=True, check=True).stdout
    return set(re.findall(r"^  ([a-z][a-z-]+)  +[A-Z]", text, re.MULTILINE))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kup", type=Path)
    parser.add_argument("workloads", nargs="*", choices=WORKLOADS, help="default: all")
    parser.add_argument("--seed", type=int, default=Random().randrange(10**6), help="default: a new one")
    parser.add_argument("--keep", type=Path, metavar="DIR", help="keep the inputs and runs in this directory, for a profiler")
    args = parser.parse_intermixed_args()
    kup = args.kup.resolve(strict=True)
    print(f"seed {args.seed}")

    problems, timed = [], set[str]()
    for name in args.workloads or WORKLOADS:
        workload, costs = WORKLOADS[name], []
        for size in workload.sizes:
            directory = Path(tempfile.mkdtemp(prefix=f"{name}-{size}-", dir=args.keep)).resolve()
            bench = Bench(kup, directory, Random(args.seed), size)
            workload.run(bench)
            costs.append(bench.costs)
            if not args.keep:
                shutil.rmtree(directory)
        problems += report(name, workload, costs)
        timed.update(command.split()[0] for command in costs[0])

    if not args.workloads:
        problems += [f"no workload runs `kup {command}`" for command in sorted(commands_of(kup) - timed)]
    sys.exit("\n".join(problems) or 0)


if __name__ == "__main__":
    main()
