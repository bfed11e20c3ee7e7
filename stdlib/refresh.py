#!/usr/bin/env python3
"""Asks the programs of Kubernetes what they accept, records the answers, and adds them to the dated tables.

    stdlib/refresh.py v1.36.8/bin v1.37.3/bin   # records these releases, the oldest first, and updates the tables
    stdlib/refresh.py                           # only updates the tables from the recordings

Each folder has kubeadm, kubelet, kube-apiserver, kube-controller-manager and kube-scheduler of one release, for example
from https://dl.k8s.io/release/v1.37.3/bin/linux/amd64/. No question needs root or the network, and none starts a server.

The script adds image tags to versions.toml, and removed flags and feature gates to removed_flags.toml. It removes no flag
and no gate: the test `tools::recorded` names those that disagree with a recording. It needs Python 3.15.
It cannot find a name that no help has ever shown, such as a gate that is deprecated from its start: add it by hand.
"""

import argparse
import dataclasses
import datetime
import itertools
import json
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterable
from pathlib import Path
from typing import Any

import tomllib

COMPONENTS = ["kubelet", "kube-apiserver", "kube-controller-manager", "kube-scheduler"]
GATE_IN_HELP = r"(\w+)=true\|false \("
MISSING_FILE = "/nonexistent/kup"

Table = dict[str, Any]


@dataclasses.dataclass
class Recording:
    """The answers of one release."""

    version: str
    images: list[str]
    kubeadm_gates: list[str]
    gates: list[str]
    locked_on: list[str]
    locked_off: list[str]
    # The phases by the command of `kubeadm upgrade`, and the flags by the component.
    phases: dict[str, list[str]]
    flags: dict[str, list[str]]

    def write(self, folder: Path) -> None:
        text = "# What the programs of this release accept. stdlib/refresh.py has written this file: do not edit it.\n"
        for key, value in dataclasses.asdict(self).items():
            if isinstance(value, dict):
                text += f"\n[{key}]\n" + "".join(toml_list(name, names) for name, names in value.items())
            elif isinstance(value, list):
                text += toml_list(key, value)
            else:
                text += f'{key} = "{value}"\n'
        (folder / f"{self.version}.toml").write_text(text)


def toml_list(key: str, names: Iterable[str]) -> str:
    words = " ".join(f'"{name}",' for name in sorted(names))
    lines = textwrap.fill(words, 140, initial_indent="  ", subsequent_indent="  ", break_on_hyphens=False)
    return f"{key} = [\n{lines}\n]\n" if words else f"{key} = []\n"


def minor_of(version: str) -> int:
    return int(version.split(".")[1])


def order_of(recording: Recording) -> tuple[list[int], bool, str]:
    release, _, candidate = recording.version.partition("-")
    return [int(number) for number in release[1:].split(".")], not candidate, candidate


def read_recordings(folder: Path) -> list[Recording]:
    return sorted((Recording(**tomllib.loads(path.read_text())) for path in folder.glob("*.toml")), key=order_of)


def answer(program: Path, *args: str) -> str:
    """Returns the output of a command that must succeed."""
    return subprocess.run([program, *args], stdout=subprocess.PIPE, text=True, check=True, timeout=300).stdout


def complaint(program: Path, *args: str) -> str:
    """Returns the errors of a command that may fail."""
    return subprocess.run([program, *args], capture_output=True, text=True, check=False, timeout=300).stderr


def ask_flags(program: Path, expected: set[str]) -> list[str]:
    """Returns the flags of a program. Its help hides deprecated ones, so it must parse each other expected flag."""
    shown = set(re.findall(r"^(?:  -\w, | {6})--([\w.-]+)", answer(program, "--help"), re.MULTILINE))
    hidden = {name for name in expected - shown if "unknown flag" not in complaint(program, f"--{name}=0", "--help")}
    return sorted(shown | hidden)


def ask_gates(scheduler: Path, names: set[str], value: str) -> tuple[set[str], set[str]]:
    """Returns the gates that are unknown, and those that cannot have this value. The components share their gates.

    The help hides stable gates. But the scheduler sets its gates before it reads its configuration, and exits without one.
    """
    unknown: set[str] = set()
    locked: set[str] = set()
    while True:
        gates = ",".join(f"{name}={value}" for name in sorted(names - unknown - locked))
        said = complaint(scheduler, f"--feature-gates={gates}", "--secure-port=0", f"--config={MISSING_FILE}")
        more_unknown = re.findall(r"unrecognized feature gate: (\w+)", said)
        more_locked = re.findall(r"cannot set feature gate (\w+) to \w+, feature is locked", said)
        unknown.update(more_unknown)
        locked.update(more_locked)
        if more_unknown or more_locked:
            continue
        # It compares the gates with each other only after it has accepted each of them.
        if MISSING_FILE not in said and "depends on" not in said:
            sys.exit(f"{scheduler} gives an answer that this script does not know:\n{said[-1000:]}")
        return unknown, locked


def ask_phases(kubeadm: Path, command: str) -> list[str]:
    listing = "".join(answer(kubeadm, "upgrade", command, "--help").split("```")[1:2])
    phases = []
    parent = ""
    for name in re.findall(r"^ *(\S+)", listing, re.MULTILINE):
        if name.startswith("/"):
            phases.append(parent + name)
        else:
            parent = name
            phases.append(name)
    return phases


def names_in(rows: Iterable[Table], component: str | None = None) -> set[str]:
    return {name for row in rows if row.get("component") == component for name in row["names"]}


def record(folder: Path, earlier: list[Recording], table: Table) -> Recording:
    """Asks the programs in a folder. They also get the names that the table or the minor version before them has."""
    kubeadm = folder / "kubeadm"
    scheduler = folder / "kube-scheduler"
    version = answer(kubeadm, "version", "-o", "short").strip()
    minor = minor_of(version)
    before = [recording for recording in earlier if minor_of(recording.version) < minor][-1:]

    flags = {}
    for component in COMPONENTS:
        expected = names_in((row for row in table["flag"] if minor_of(row["removed"]) >= minor), component)
        flags[component] = ask_flags(folder / component, expected.union(*(old.flags[component] for old in before)))

    gates = set(re.findall(GATE_IN_HELP, answer(scheduler, "--help"))) - {"AllAlpha", "AllBeta"}
    gates |= names_in(row for row in table["gates"] if minor_of(row["removed"]) in (minor, minor + 1))
    removed = names_in(row for row in table["gates"] if minor_of(row["removed"]) < minor)
    gates |= names_in(row for row in table["locked"] if minor_of(row["since"]) <= minor) - removed
    gates.update(*(old.gates for old in before))
    unknown, locked_off = ask_gates(scheduler, gates, "true")
    _, locked_on = ask_gates(scheduler, gates - unknown, "false")

    return Recording(
        version=version,
        images=answer(kubeadm, "config", "images", "list", "--kubernetes-version", version).split(),
        kubeadm_gates=re.findall(GATE_IN_HELP, answer(kubeadm, "init", "--help")),
        gates=sorted(gates - unknown),
        locked_on=sorted(locked_on),
        locked_off=sorted(locked_off),
        phases={command: ask_phases(kubeadm, command) for command in ["apply", "node"]},
        flags=flags,
    )


def with_images(text: str, recordings: list[Recording]) -> str:
    """Returns the table of minor releases with the tags of each recording."""
    for minor, group in itertools.groupby(recordings, lambda recording: minor_of(recording.version)):
        listed = ""
        for recording in group:
            tags = dict(image.rsplit("/", 1)[1].split(":") for image in recording.images)
            fields = "".join(f', {name} = "{tags[name]}"' for name in ["etcd", "coredns", "pause"])
            listed += f'  {{ version = "{recording.version}"{fields} }},\n'
        row = rf'^(minor = "v1\.{minor}"\n.*?)(?:^listed = \[\n.*?^\]\n)?(?=^source)'
        text, found = re.subn(row, rf"\1listed = [\n{listed}]\n", text, count=1, flags=re.DOTALL | re.MULTILINE)
        if not found:
            sys.exit(f"versions.toml has no v1.{minor}: add its row with the dates on https://kubernetes.io/releases/")
    return text


def with_names(text: str, kind: str, names: set[str], **fields: str | bool) -> str:
    """Returns the table of flags with those of the names that it lacks, in the row that begins with the fields."""
    component = str(fields["component"]) if "component" in fields else None
    new = names - names_in(tomllib.loads(text)[kind], component)
    if not new:
        return text
    print(kind, *fields.values(), "gets", ", ".join(sorted(new)))
    head = f"[[{kind}]]\n" + "".join(f"{key} = {json.dumps(value)}\n" for key, value in fields.items())
    row = re.search(re.escape(head) + r"(names = \[.*?\]\n)", text, re.DOTALL)
    if row:
        return text.replace(row.group(0), head + toml_list("names", new.union(tomllib.loads(row.group(1))["names"])))
    end_of_last = (text + "\n").index("\n\n", text.rindex(f"[[{kind}]]")) + 1
    return f"{text[:end_of_last]}\n{head}{toml_list('names', new)}{text[end_of_last:]}"


def with_removals(text: str, recordings: list[Recording]) -> str:
    """Returns the table of flags with all that each recording has removed or locked."""
    for old, new in itertools.pairwise(recordings):
        minor = f"v1.{minor_of(new.version)}"
        source = f"the programs of {old.version} and {new.version}"
        for component in COMPONENTS:
            gone = set(old.flags[component]) - set(new.flags[component])
            text = with_names(text, "flag", gone, component=component, removed=minor, source=source)
        text = with_names(text, "gates", set(old.gates) - set(new.gates), removed=minor)
        text = with_names(text, "gates", set(old.kubeadm_gates) - set(new.kubeadm_gates), component="kubeadm", removed=minor)
    for recording in recordings:
        minor = f"v1.{minor_of(recording.version)}"
        text = with_names(text, "locked", set(recording.locked_on), since=minor, value=True)
        text = with_names(text, "locked", set(recording.locked_off), since=minor, value=False)
    return text


def update(path: Path, text: str) -> None:
    """Writes a table with the date of today, if it has changed."""
    if text != path.read_text():
        today = datetime.datetime.now(datetime.UTC).date()
        path.write_text(re.sub(r'^known_until = ".*?"', f'known_until = "{today}"', text, flags=re.MULTILINE))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", nargs="*", type=Path, help="folders with the programs of one release each")
    parser.add_argument("--stdlib", type=Path, default=Path(__file__).parent, help="the folder with recorded/ and src/")
    args = parser.parse_args()
    recorded = args.stdlib / "recorded"
    versions = args.stdlib / "src/release/versions.toml"
    flags = args.stdlib / "src/preflight/removed_flags.toml"
    for folder in args.programs:
        record(folder.resolve(), read_recordings(recorded), tomllib.loads(flags.read_text())).write(recorded)
    recordings = read_recordings(recorded)
    update(versions, with_images(versions.read_text(), recordings))
    update(flags, with_removals(flags.read_text(), recordings))


if __name__ == "__main__":
    main()
