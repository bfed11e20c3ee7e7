"""Compares the commands that a plan lists with those that its run has sent to the real cluster."""

import json
import re
from typing import Any

# A place, such as `workers`, and the kind of a command.
Kind = tuple[str, str]


def kind(command: str) -> str:
    """Returns the program of a command with its subcommands, or the method of a request with its resource."""
    first, *rest = [word for word in command.split() if "=" not in word]
    if first.isupper():
        parts = re.sub("^/(api|apis/[^/]+)/[^/]+/(namespaces/[^/]+/)?", "", rest[0]).split("/")
        return f"{first} {'/'.join(parts[::2])}"

    # The arguments of a script are values.
    subcommands = [] if first.startswith("kup-") else [word for word in rest[:2] if re.fullmatch("[a-z]+(-[a-z]+)*", word)]
    return " ".join([first.rsplit("/", 1)[-1], *subcommands])


def listed(trial: Any, playbook: str) -> set[Kind]:
    values = [f"--set={name}={value}" for name, value in trial.upgrade_parameters().items()]
    plan = json.loads(trial.cluster.kup("plan", playbook, *values).communicate()[0])
    return {(place["on"], kind(command)) for place in plan["commands"] for command in place["commands"]}


def sent(trial: Any) -> set[Kind]:
    found = set()
    for event in trial.events:
        if event["type"] == "command_sent":
            of_node = "control plane" if event["node"] in trial.cluster.planes else "workers"
            found.add(({"api": "API", "local": "local"}.get(event["port"], of_node), kind(event["command"])))
    return found


def commands(trial: Any) -> None:
    """std/kubeadm-minor, whose plan must list each kind of command that the run then sends, and no other change"""
    before = listed(trial, "std/kubeadm-minor")
    trial.upgrade("std/kubeadm-minor")
    after = sent(trial)
    print(f"{len(before)} kinds of commands are listed, and {len(after)} were sent")
    assert not after - before, f"the plan does not list {sorted(after - before)}"
    # The nodes of the lab can have the new images already, and those of a rehearsal do not.
    has_pulled = any(event["type"] == "work_found" and event["action"] == "download images" for event in trial.events)
    missing = {(place, name) for place, name in before - after if has_pulled or name != "kup-pull"}
    # Only a workload with one pod needs its images on another node.
    missing.discard(("workers", "crictl pull"))
    assert not missing, f"the run did not send {sorted(missing)}"
