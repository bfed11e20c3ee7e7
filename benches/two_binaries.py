#!/usr/bin/env python3
"""two_binaries.py OLD NEW: compares the CPU time of two kup binaries.

Both run at the same time on one core, so other load slows them equally.
"""

import os
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

ROUNDS = 3
COMMANDS = [
    "check large.kup",
    "plan large.kup --sim 1+0@v1.33.4",
    "plan std/kubeadm-minor --sim 3+50@v1.33.4 --set target=v1.34.2",
    "run std/kubeadm-minor --sim 3+100@v1.33.4 --set target=v1.34.2 --yes",
]


def large_playbook() -> str:
    """Returns 30,000 stages in layers of 100. Each follows three stages of the previous layer."""
    lines = ['playbook "scale"']
    for stage in range(30_000):
        after = " after s0" if stage else ""
        if stage >= 100:
            layer = (stage // 100 - 1) * 100
            after = " after " + ", ".join(f"s{layer + (stage + offset) % 100}" for offset in (0, 1, 7))
        lines.append(f'stage s{stage}{after} {{ read command "true" on=local }}')
    return "\n".join(lines) + "\n"


def cpu_seconds(binaries: list[str], command: str, work: str) -> list[float]:
    processes = []
    for binary in binaries:
        env = os.environ | {"XDG_STATE_HOME": tempfile.mkdtemp(dir=work)}
        quiet = subprocess.DEVNULL
        processes.append(subprocess.Popen([binary, *command.split()], cwd=work, env=env, stdout=quiet, stderr=quiet))

    seconds = []
    for binary, process in zip(binaries, processes, strict=True):
        _, status, usage = os.wait4(process.pid, 0)
        if status != 0:
            sys.exit(f"error: `{binary} {command}` failed")
        seconds.append(usage.ru_utime + usage.ru_stime)
    return seconds


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    binaries = [os.path.abspath(path) for path in sys.argv[1:]]
    os.sched_setaffinity(0, {max(os.sched_getaffinity(0))})

    with tempfile.TemporaryDirectory() as work:
        Path(work, "large.kup").write_text(large_playbook())
        for command in COMMANDS:
            rounds = [cpu_seconds(binaries, command, work) for _ in range(ROUNDS)]
            old, new = (statistics.median(times) for times in zip(*rounds, strict=True))
            print(f"{old:5.2f} s {new:5.2f} s {new / old:5.2f}  kup {command}")


if __name__ == "__main__":
    main()
