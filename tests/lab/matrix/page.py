#!/usr/bin/env python3
"""page.py [--check]: writes the measured parts of the pages from results.jsonl, or only checks them.

The README gets the headline, docs/requirements.md the figures for users, and tests/lab/RESULTS.md the single runs."""

import collections
import json
import math
import re
import statistics
import sys
from pathlib import Path

RESULTS = Path(__file__).resolve().parent / "results.jsonl"
ROOT = RESULTS.parents[3]
PART = re.compile(r"(<!-- measured[^\n]*-->\n).*?(<!-- end of measured -->)", re.S)
LAYOUTS = {"kubeadm": "kubeadm", "smooth": "kubeadm with the flags of `smooth`", "keepalived": "kubeadm with keepalived", "ipv6": "kubeadm with IPv6 first", "tutorial": "kubeadm as from a tutorial", "calico": "kubeadm with Calico, kube-vip and MetalLB", "external-etcd": "kubeadm with external etcd", "rpm": "kubeadm with RPM packages", "hard-way": "self-built", "kubespray": "layout of Kubespray"}
DEFAULTS = "default settings"

# These rows do not show that kup upgrades a cluster.
NO_WHOLE_UPGRADE = ("by-hand", "then-by-hand", "way-back", "worker-back", "config", "runtime-files", "leader-moves", "private-registry", "runbook", "hidden-faults", "rollout", "pull-ahead", "bad-calico")

# The rows in which something breaks, each with its situation and what it checks.
WAYS_OUT = {
    "bad-server": ("The new kubelet of a control plane node does not start.", "At the pause, it runs its old kubelet, and etcd has {pause[healthy_members]} healthy members. The longest time between two answers of the API was {pause[longest_api_gap]} s."),
    "bad-worker": ("The new kubelet of a worker does not start.", "It goes back alone, and the other nodes stay upgraded."),
    "refused-runtime": ("The new containerd cannot use the configuration of a worker.", "The run pauses after the downloads, and names the setting. No node has changed."),
    "bad-runtime": ("The new containerd of a worker starts without its CRI plugin.", "The pause quotes its error, and the worker goes back alone."),
    "private-registry": ("containerd 2 ignores the CA of a registry, or cannot pull its sandbox image.", "The run pauses after the downloads, and names the setting or the image. No node has changed."),
    "ubuntu-runtime": ("Ubuntu's containerd 2.2 fails on a control plane node, and no repository has 1.7.", "At the pause, 1.7 runs again. After the repair, new pods can open {limit[open_files]} files, as before."),
    "runbook": ("A runbook without undos is rolled back, and kup is killed in each direction.", "The files, packages, services and objects are as before, and the nodes have booted with the old file."),
    "bad-single-node": ("The new kubelet of a single node does not start.", "At the pause, it runs its old kubelet and its applications."),
    "same-command": ("A worker breaks, and a person enters the same command twice more.", "It continues the run, and the worker can still go back alone."),
    "begun-by-hand": ("A person has interrupted `kubeadm upgrade apply`.", "`kup upgrade` finishes the upgrade."),
    "downgraded-by-hand": ("During `kup pause`, a finished worker is downgraded by hand.", "A repeated command leaves the run paused. `kup resume` upgrades the worker again."),
    "old-proxy": ("A person has upgraded all but kube-proxy.", "`kup upgrade` upgrades it, and drains no node."),
    "logs": ("kup is killed during kubeadm. Then kubeadm and the kubelet fail on a worker.", "`kup logs` has kubeadm's whole output, and both causes."),
    "killed-drain": ("kup is killed between two rounds of a drain.", "A database that starts in 90 s keeps {database[lowest_ready]} of its 2 pods ready."),
    "power-loss": ("A worker loses power for 60 s during its turn.", "The run ends without a person."),
    "lost-journal": ("A run is aborted while a control plane node is out of service, and its journal is deleted.", "`std/validate` fails, and `std/release` returns everything."),
}

# The same for the rows on other kinds of clusters.
OTHER_CLUSTERS = {
    "single-node": ("a single node, with a local volume", "The upgrade ends, and the data are there."),
    "single-node-runtime": ("the same, and Docker's containerd goes from 1.7 to 2.2", "The data, the configuration and the limit of open files are as before."),
    "own-repository": ("a repository with an address of its own, which has only the new version", "The upgrade ends, and a worker goes back."),
    "two-servers": ("two nodes with etcd, one with a kubelet that fails", "At the pause, the API accepts a write. After the repair, the upgrade ends."),
    "commands": ("a plan that lists its commands", "The run sends no other kind of command. Of the list, it leaves out only the download of images that the nodes have."),
    "ipv6": ("IPv6 as the first family", "The upgrade ends."),
    "broken-failover": ("keepalived whose failover is broken", "kup gives the address back, and pauses. The API was away for {pause[longest_api_gap]} s."),
    "tutorial": ("flannel, the real crictl, a sudo password and no root login, needrestart, unattended-upgrades, a balancer that checks `/healthz`", "The upgrade ends without any `--accept`."),
    "first-try": ("the same, with names that do not resolve; only the README's command is typed, in a terminal of 80 by 24", "The upgrade ends. Commands: {terminal[command_count]}. Rows on the screen: {terminal[rows]}."),
    "own-steps": ("keepalived, `patches`, a newer CoreDNS and no kube-proxy; `balancer_wait=5s`; kup is killed during a handover", "The node has its address again after {guard[seconds]} s. The resumed upgrade keeps the user's changes. The longest time between two answers of the API was {upgrade[longest_api_gap]} s. Then `members=own` with `turn_off=handover`, and `omitted=remove` work."),
}

# The same for the rows about the test of a node.
NODE_TESTS = {
    "node-test": "A healthy node is rebooted: with the Pod Security level `restricted`, with a policy that refuses the test pod, and with kills of kup.",
    "node-faults": "Faults begin in a reboot. kup must stop at the first node.",
    "upgrade-faults": "Faults stop one `kup upgrade`, one after another. It must end after the last repair.",
    "gpu": "The GPUs of a node are late or broken, from a device plugin and through DRA. It must come last, and stay cordoned without them.",
}


def minor(version: str) -> int:
    return int(version.split(".")[1])


def systems_of(results: list[dict], of_each_row: bool) -> str:
    """Returns the cgroups and the runtimes of these runs, or else their other systems."""
    found = {system for result in results for system in result["systems"]}
    return ", ".join(sorted(system for system in found if system.startswith(("cgroups", "containerd")) == of_each_row))


def upgrades(passed: list[dict]) -> list[str]:
    """Returns a table with each kind of upgrade that has passed, and each hop of kubeadm that has not."""
    rows, runs = {}, collections.defaultdict(list)
    for result in passed:
        if result["from"] != result["to"] and result.get("row") not in (*NO_WHOLE_UPGRADE, *WAYS_OUT, *OTHER_CLUSTERS, *NODE_TESTS):
            command = result["command"]
            key = (list(LAYOUTS).index(result["layout"]), minor(result["from"]), minor(result["to"]))
            runs[key].append(result)
            if key not in rows or not ("fault" in result or "figures" in result):
                rows[key] = f"yes: `{command}`"
    for old in range(32, 37):
        rows.setdefault((0, old, old + 1), "no")
    lines = ["| cluster | upgrade | nodes | passed, with this command of `tests/lab` |", "| --- | --- | --- | --- |"]
    for (layout, old, new), proof in sorted(rows.items()):
        upgrade = f"a patch of v1.{old}" if old == new else f"v1.{old} to v1.{new}"
        lines.append(f"| {list(LAYOUTS.values())[layout]} | {upgrade} | {systems_of(runs[layout, old, new], True)} | {proof} |")
    return lines


def upper_bound(failed: int, runs: int) -> int:
    """Returns the lowest rate of failures, in percent, with which so few failures have a chance below 5% (Clopper and Pearson)."""
    chance = lambda rate: sum(math.comb(runs, count) * rate**count * (1 - rate) ** (runs - count) for count in range(failed + 1))
    return next((percent for percent in range(100) if chance(percent / 100) < 0.05), 100)


def fault_of(run: dict) -> str:
    """Returns the row of a run in the table of faults."""
    if "fault" in run:
        return run["fault"]["kind"]
    if run["row"] == "kills":
        return "killed kup, ten times"
    return "none, but a very slow worker" if "OWN_KERNEL" in run["command"] else "none"


def share(runs: list[dict], part: str, whole: str) -> str:
    total = sum(run.get(whole, 0) for run in runs)
    return f"{sum(run.get(part, 0) for run in runs):,} of {total:,}" if total else "not measured"


def faults(results: list[dict]) -> list[str]:
    """Returns the sums of all upgrades that the matrix has counted, for each kind of fault."""
    runs = [result for result in results if result.get("row") in ("hop", "hops", "etcd", "kills")]
    lines = [
        "### Upgrades with faults",
        "",
        "Each run upgrades a new cluster to a later minor version. With `matrix/run hop FROM TO --fault SEED`, a fault begins at a random moment, and lasts 45 seconds.",
        "",
        "| fault | upgrades | failed | needed `kup resume` | failed web requests | lost objects |",
        "| --- | --- | --- | --- | --- | --- |",
    ]
    for fault in sorted({fault_of(run) for run in runs}, key=lambda fault: (not fault.startswith("none"), fault)):
        own = [run for run in runs if fault_of(run) == fault]
        # The drain of the only worker stops every service.
        served = [run for run in own if not run["nodes"].endswith(("+0", "+1"))]
        counts = f"{len(own)} | {sum(not run['passed'] for run in own)} | {sum(bool(run['pauses']) for run in own)}"
        lines.append(f"| {fault} | {counts} | {share(served, 'failed_requests', 'requests')} | {share(own, 'lost_objects', 'objects')} |")
    failed = sum(not run["passed"] for run in runs)
    return [
        *lines,
        "",
        "Web requests count only on clusters with several workers. A request also counts as failed if it takes more than two seconds. "
        "An object is lost if the API has confirmed it during the upgrade, and does not have it afterwards.",
        "",
        f"{failed} of {len(runs)} upgrades failed. These are too few runs for an exact rate. They show with 95% confidence that less than {upper_bound(failed, len(runs))}% of such upgrades fail. The lab lists [the cause of each failure](../tests/lab/RESULTS.md#runs-that-failed).",
        "",
    ]


def failures(results: list[dict]) -> list[str]:
    """Returns each run that has failed. The field `cause` is added by hand."""
    lines = ["## Runs that failed", "", "| command | fault | cause |", "| --- | --- | --- |"]
    for run in results:
        if not run["passed"]:
            fault = run["fault"]["kind"] if "fault" in run else "none"
            lines.append(f"| `{run['command']}` | {fault} | {run.get('cause') or 'not known yet: ' + run['problem']} |")
    return [*lines, ""]


def leader_moves(passed: list[dict]) -> list[str]:
    """Returns what a new leader of etcd has cost in the last run of the row `leader-moves`."""
    runs = [run for run in passed if run.get("row") == "leader-moves"]
    if not runs:
        return []

    run = runs[-1]
    moves = run["figures"]["moves"]
    text = (
        "Each upgrade gives etcd a new leader at least once, and etcd can drop a write in this moment. "
        f"Without kup, {moves['with_slow_request']} of {moves['all']} such moves delayed a request by more than 2 s, "
        f"and the longest took {run['longest_api_request']} s: `{run['command']}`."
    )
    return [text, ""]


def applications(passed: list[dict]) -> list[str]:
    """Returns what the clients of real applications saw in the last run of the row `applications`."""
    runs = [result for result in passed if result.get("row") == "applications"]
    if not runs:
        return []
    run = runs[-1]
    upgrade, reboot = run["figures"]["upgrade"], run["figures"]["reboot"]
    both = lambda text: f"| {text.format(**upgrade)} | {text.format(**reboot)} |"
    seconds = lambda name: "| {kup} s and {clients} s | |".format(**upgrade["failed_seconds"][name])
    return [
        "### What applications saw",
        "",
        f"Clients of real applications saw this on {run['nodes']} nodes, with `{run['command']}`:",
        "",
        "| | `std/kubeadm-minor` | `std/node-reboot` |",
        "| --- | --- | --- |",
        "| fewest ready pods of a database with two pods, which starts in 90 s and has no budget " + both("{lowest_ready}"),
        "| acknowledged writes that CloudNativePG lost, with three instances on local volumes " + both("{lost_writes} of {writes:,}"),
        "| longest pause between two writes " + both("{longest_pause} s"),
        "| failed DNS queries | {failed_dns_queries} of {dns_queries:,} | |".format(**upgrade),
        "| outage of the only API server, as kup and as the clients measured it " + seconds("API"),
        "| the same for a web service with one replica " + seconds("url"),
        "",
    ]


def ways_out(passed: list[dict]) -> list[str]:
    """Returns the last run of each row in which something breaks."""
    runs = {run["row"]: run for run in passed if run.get("row") in WAYS_OUT and "--only" not in run["command"]}
    if not runs:
        return []
    lines = ["## After a failure", "", "These runs used only commands that kup had printed:", ""]
    lines += ["| situation | result | command in `tests/lab` |", "| --- | --- | --- |"]
    for row, (situation, result) in WAYS_OUT.items():
        if row in runs:
            lines.append(f"| {situation} | {result.format(**runs[row].get('figures', {}))} | `{runs[row]['command']}` |")
    return [*lines, ""]


def whole_node(passed: list[dict]) -> list[str]:
    """Compares one run for Kubernetes and the runtime with two runs."""
    ways = {"whole-node": "one run with `container_runtime=auto`", "separate-runs": "`std/containerd`, then `std/kubeadm-minor`"}
    runs = {run["row"]: run for run in passed if run.get("row") in ways}
    if not runs:
        return []

    lines = ["### Kubernetes, containerd and etcd together", ""]
    lines += ["Each cluster got a patch of etcd, the next minor version of Kubernetes, and containerd 2.3 instead of 1.6. Each time is from one run:", ""]
    lines += ["| way | nodes | seconds | drains | failed web requests | failed API requests | command in `tests/lab` |", "| --- | --- | --- | --- | --- | --- | --- |"]
    for row, name in ways.items():
        if run := runs.get(row):
            work = "{seconds} | {drains}".format(**run["figures"]["upgrade"])
            failed = share([run], "failed_requests", "requests") + " | " + share([run], "failed_api_requests", "api_requests")
            lines.append(f"| {name} | {run['nodes']} | {work} | {failed} | `{run['command']}` |")
    return [*lines, ""]


def other_clusters(results: list[dict]) -> list[str]:
    """Returns the last run on each other kind of cluster, also if it has failed."""
    runs = {run["row"]: run for run in results if run.get("row") in OTHER_CLUSTERS}
    lines = ["## Other kinds of clusters", "", "kup had its default settings, unless a row names others. The clients of the API did not retry.", ""]
    lines += ["| cluster | nodes | result | failed API requests | command in `tests/lab` |", "| --- | --- | --- | --- | --- |"]
    for row, (cluster, result) in OTHER_CLUSTERS.items():
        if run := runs.get(row):
            result = result.format(**run.get("figures", {})) if run["passed"] else "It [failed](#runs-that-failed)."
            lines.append(f"| {cluster} | {run['nodes']} | {result} | {share([run], 'failed_api_requests', 'api_requests')} | `{run['command']}` |")
        else:
            lines.append(f"| {cluster} | | It has not run yet. | | |")
    return [*lines, ""]


def node_tests(results: list[dict]) -> list[str]:
    """Returns the last run of each row about the test of a node, also if it has failed."""
    runs = {run["row"]: run for run in results if run.get("row") in NODE_TESTS}
    lines = ["## The test of a node", "", "| situation | result | command in `tests/lab` |", "| --- | --- | --- |"]
    for row, situation in NODE_TESTS.items():
        if run := runs.get(row):
            passed = "The selected parts passed." if "--only" in run["command"] else "It passed."
            lines.append(f"| {situation} | {passed if run['passed'] else 'It [failed](#runs-that-failed).'} | `{run['command']}` |")
        else:
            lines.append(f"| {situation} | It has not run yet. | |")
    return [*lines, ""]


def planted_faults(results: list[dict]) -> list[str]:
    """Returns what kup did in the last run with each planted fault."""
    runs = [run for run in results if run.get("row") in ("node-faults", "upgrade-faults")]
    last = {(run["row"], name): seen for run in runs for name, seen in run.get("figures", {}).items()}
    if not last:
        return []
    lines = ["| row | fault | found by the test of the node | failed web requests | message of kup |", "| --- | --- | --- | --- | --- |"]
    for (row, name), seen in sorted(last.items()):
        found = f"yes, on {seen['node']}" if seen["found"] else "no"
        message = " ".join((seen["message"] or "").split()).replace("|", "\\|")
        lines.append(f"| {row} | {name} | {found} | {share([seen], 'failed_requests', 'requests')} | {message} |")
    return [*lines, ""]


def hidden_faults(passed: list[dict]) -> list[str]:
    """Returns where kup stopped for each hidden fault, where it rightly did not stop, and what an early image pull saves."""
    names = {
        "expired-certificate": "A webhook's pods are Ready, but its certificate has expired.",
        "deleted-image": "The image of a single pod was deleted from its registry.",
        "aggregated-api": "An aggregated API fails with the new version.",
        "operator": "An operator crash-loops with the new version.",
    }
    upgrades = [run for run in passed if run["from"] != run["to"]]
    stops = {name: seen["step"] for run in upgrades if run.get("row") == "hidden-faults" for name, seen in run["figures"].items()}
    sizes = sorted({run["nodes"] for run in upgrades if run.get("row") == "rollout"})
    pulls = [run["figures"]["downtime"] for run in passed if run.get("row") == "pull-ahead"]

    lines = []
    if stops:
        lines += ["kup stopped for these faults before it drained a worker (`matrix/run hidden-faults`):", "", "| fault | stopped at |", "| --- | --- |"]
        lines += [*(f"| {names[name]} | `{step}` |" for name, step in stops.items()), ""]
    if sizes:
        text = "With healthy add-ons and rollouts during the upgrade, kup did not stop on {} nodes. Every pod had its sidecar, although the injector had one replica (`matrix/run rollout`)."
        lines += [text.format(", ".join(sizes)), ""]
    if pulls:
        text = "Pulling a {megabytes} MB image at {megabits} Mbit/s before the eviction cut a single pod's downtime from {without_pull} s to {with_pull} s (`matrix/run pull-ahead`)."
        lines += [text.format(**pulls[-1]), ""]
    return ["### Hidden faults", "", *lines] if lines else []


def load_balancers(results: list[dict]) -> list[str]:
    """Returns what the clients of MetalLB's Services saw in the last run of each scenario, also if it has failed."""
    phases = {
        ("calico-upgrade", "run"): "an upgrade that also updates Calico",
        ("calico-reboot", "run"): "a reboot of all nodes",
        ("blocked-vxlan", "run"): "a worker boots with VXLAN blocked, until kup pauses",
        ("blocked-vxlan", "pause"): "during that pause",
        ("bad-calico", "run"): "a Calico manifest breaks the pod network, until kup pauses before the first worker",
        ("bad-calico", "restored"): "after the printed `kup rollback --step`",
        ("bad-calico", "resume"): "the rest of that upgrade, with the corrected manifest",
    }
    runs = {run.get("row"): run for run in results}
    lines = [
        "### What clients of LoadBalancer Services saw",
        "",
        "These runs had [Calico, kube-vip and MetalLB](#calico-kube-vip-and-metallb), and one Service for each `externalTrafficPolicy`. "
        "The table shows their failed requests and longest outage. MetalLB's own failover was measured on the same cluster, by cutting a node's link.",
        "",
        "| situation | nodes | `Cluster` | `Local` | MetalLB's failover | scenario of `matrix/run` |",
        "| --- | --- | --- | --- | --- | --- |",
    ]
    for (row, phase), situation in phases.items():
        if (run := runs.get(row)) and (run["passed"] or phase == "run"):
            cells = "[the run failed](../tests/lab/RESULTS.md#runs-that-failed) | |"
            if run["passed"]:
                seen = ["{failed:,} of {requests:,}; {longest_outage} s".format(**service) for service in run["figures"][phase].values()]
                cells = " | ".join([*seen, f"{run['figures']['failover']['seconds']} s"])
            lines.append(f"| {situation} | {run['nodes']} | {cells} | `{row}` |")
    return [*lines, ""]


def audit_policy(passed: list[dict]) -> list[str]:
    """Returns how available the API servers were in the last run of the scenario `audit-policy`."""
    runs = [run for run in passed if run.get("row") == "audit-policy"]
    if not runs:
        return []

    lines = ["### A custom playbook and its rollback", ""]
    lines += [f"A playbook added an audit policy to three API servers, and changed nothing in its second run (`{runs[-1]['command']}`):", ""]
    lines += ["| | seconds | fewest ready API servers | longest outage of the API endpoint |", "| --- | --- | --- | --- |"]
    for phase, seen in runs[-1]["figures"].items():
        lines.append("| {} | {seconds} | {fewest_ready} | {longest_outage} s |".format(phase, **seen))
    return [*lines, ""]


def frozen_member(passed: list[dict]) -> list[str]:
    """Returns the last comparison of a frozen member before and after an upgrade."""
    runs = [run for run in passed if "frozen" in run]
    if not runs:
        return []
    before, after = (f"{seen['answered']:,} answers and {seen['failed']} failures" for seen in runs[-1]["frozen"].values())
    return [f"While a member of etcd was frozen for 60 s, six clients got {before} before an upgrade, and {after} after it: `{runs[-1]['command']}`.", ""]


def timed_runs(passed: list[dict]) -> list[dict]:
    """Returns the upgrades of three control plane nodes without a fault, whose time and requests were measured."""
    is_plain = lambda run: run.get("row") in ("hop", "by-hand") and "fault" not in run and run["nodes"].startswith("3+")
    return [run for run in passed if is_plain(run) and "control_plane_seconds" in run and "api_requests" in run]


def series(run: dict) -> tuple:
    """Returns what runs must share to be compared. The load of the machine differs between releases, also for the runs by hand."""
    return [int(number) for number in re.findall(r"\d+", kup_of(run))], minor(run["to"]), run["from"], run["to"], run["nodes"]


def compared(passed: list[dict]) -> dict[str, list[dict]]:
    """Returns the runs of each way to upgrade, for the newest series that has runs by hand and with kup. By hand comes first."""
    runs = timed_runs(passed)
    with_kup = [series(run) for run in runs if run["row"] == "hop"]
    newest = max(series(run) for run in runs if run["row"] == "by-hand" and series(run) in with_kup)

    ways = collections.defaultdict(list)
    for run in sorted(runs, key=lambda run: (run["row"] != "by-hand", list(LAYOUTS).index(run["layout"]))):
        if series(run) == newest:
            ways[way(run)].append(run)
    return ways


def median_seconds(runs: list[dict]) -> float:
    return statistics.median(run["control_plane_seconds"] for run in runs)


def control_plane(passed: list[dict]) -> list[str]:
    """Returns the time of the control plane and what API clients saw."""
    ways = compared(passed)
    by_hand = next(iter(ways.values()))
    lines = [
        "### What clients of the API saw",
        "",
        f"Three control plane nodes were upgraded from {by_hand[0]['from']} to {by_hand[0]['to']}, while clients read and wrote through the API without retries:",
        "",
        "| upgrade | seconds for the control plane, in each run | median time, if by hand is 1 | failed requests, in each run | longest request | command in `tests/lab` |",
        "| --- | --- | --- | --- | --- | --- |",
    ]
    for name, own in ways.items():
        seconds = ", ".join(str(run["control_plane_seconds"]) for run in own)
        failed = ", ".join(str(run["failed_api_requests"]) for run in own)
        requests, longest = sum(run["api_requests"] for run in own), max(run["longest_api_request"] for run in own)
        ratio = median_seconds(own) / median_seconds(by_hand)
        lines.append(f"| {name} | {seconds} | {ratio:.2f} | {failed}, of {requests:,} in all | {longest} s | `{own[-1]['command']}` |")

    if not any(DEFAULTS in name for name in ways):
        lines += ["", "The default settings of kup are not measured in this way yet."]
    return [*lines, ""]


def failed_share(runs: list[dict]) -> str:
    failed = sum(run["failed_api_requests"] for run in runs)
    requests = sum(run["api_requests"] for run in runs)
    if not failed:
        return "none"
    percent = f"{failed / requests:.2%}"
    return "less than 0.01%" if percent == "0.00%" else percent


def headline(results: list[dict]) -> list[str]:
    """Compares the newest kup with the upgrade by hand, on the same kind of cluster, and with its defaults if they were measured."""
    by_hand, *others = compared([result for result in results if result["passed"]]).values()
    alike = [runs for runs in others if runs[0]["layout"] == by_hand[0]["layout"]]
    runs = max(alike, key=lambda runs: (DEFAULTS in way(runs[0]), len(runs)))

    kup, settings = way(runs[0]).split(", ", 1)
    saved = 1 - median_seconds(runs) / median_seconds(by_hand)
    time = f"{abs(saved):.0%} {'less' if saved >= 0 else 'more'} time"
    return [
        f"On three real control plane nodes, {kup} ({settings}) needed {time} than the commands of the Kubernetes documentation. "
        f"Clients used the API without retries, and {failed_share(runs)} of their requests failed, instead of {failed_share(by_hand)}.",
        "",
    ]


def profile(runs: list[dict]) -> list[str]:
    """Returns where the time of a node goes, in the last run on a cluster that has the flags."""
    runs = [run for run in runs if run["layout"] == "smooth" and run.get("verb_seconds")]
    if not runs:
        return []
    seconds = collections.Counter()
    for verb, total in runs[-1]["verb_seconds"].items():
        seconds[re.sub("-(plan|apply|node)$", "", verb).replace("-", " ")] += total / 3
    parts = ", ".join(f"`{verb}` {each:.0f} s" for verb, each in seconds.most_common(5))
    return [f"With kup {kup_of(runs[-1])}, on a cluster that has the flags of `smooth`, these steps took the longest on an average node: {parts}.", ""]


def kup_of(run: dict) -> str:
    """The timed runs of 0.4.0 do not name their kup."""
    return run.get("kup", "0.4.0")


def way(run: dict) -> str:
    """Describes how a run has upgraded the control plane."""
    if run["row"] == "by-hand":
        return "by hand, as in the Kubernetes documentation"
    parts = ["a cluster that has the flags" if run["layout"] == "smooth" else "`smooth=true`" if "--smooth" in run["command"] else DEFAULTS]
    parts += ["with `api_leave`"] * ("--balancer" in run["command"]) + ["with keepalived"] * (run["layout"] == "keepalived")
    return f"kup {kup_of(run)}, " + ", ".join(parts)


def overview(results: list[dict]) -> list[str]:
    """Returns how much has run, and which playbooks."""
    passed = [result for result in results if result["passed"]]
    most_nodes = max(sum(map(int, result["nodes"].split("+"))) for result in passed)
    ran = {playbook for result in passed for playbook in result["playbooks"]}
    shipped = {f"std/{file.stem}" for file in (ROOT / "playbooks").glob("*.kup")}
    names = lambda playbooks: ", ".join(f"`{playbook}`" for playbook in sorted(playbooks))
    return [
        f"The lab has recorded {len(results)} runs, and {len(passed)} of them have passed. **The largest cluster had {most_nodes} nodes.**",
        "",
        f"- These playbooks have passed: {names(ran)}.",
        f"- These have no recorded run: {names(shipped - ran)}.",
        "",
    ]


def figures(results: list[dict]) -> list[str]:
    passed = [result for result in results if result["passed"]]
    lines = overview(results) + control_plane(passed) + leader_moves(passed) + applications(passed) + load_balancers(results)
    return lines + hidden_faults(passed) + audit_policy(passed) + whole_node(passed) + faults(results)


def all_rows(results: list[dict]) -> list[str]:
    """Returns how often each row has run. Runs of other scripts have no row."""
    lines = ["## All rows", "", "| row | passed | last command |", "| --- | --- | --- |"]
    for row in sorted({run["row"] for run in results if "row" in run}):
        runs = [run for run in results if run.get("row") == row]
        lines.append(f"| {row} | {sum(run['passed'] for run in runs)} of {len(runs)} | `{runs[-1]['command']}` |")
    return [*lines, ""]


def single_runs(results: list[dict]) -> list[str]:
    passed = [result for result in results if result["passed"]]
    lines = ["## Upgrades", "", f"The nodes had these systems: {systems_of(passed, False)}.", "", *upgrades(passed), ""]
    lines += profile(timed_runs(passed)) + frozen_member(passed)
    lines += other_clusters(results) + ways_out(passed) + node_tests(results) + planted_faults(results)
    return lines + failures(results) + all_rows(results)


# Each page with its measured part.
PAGES = {"README.md": headline, "docs/requirements.md": figures, "tests/lab/RESULTS.md": single_runs}


def text(page: str) -> str:
    results = [json.loads(line) for line in RESULTS.read_text().splitlines()]
    measured = "\n".join(PAGES[page](results))
    new, count = PART.subn(lambda part: part[1] + measured + part[2], (ROOT / page).read_text())
    assert count == 1, f"{page} has no part that begins with <!-- measured -->"
    return new


def write() -> None:
    for page in PAGES:
        (ROOT / page).write_text(text(page))


if __name__ == "__main__":
    if sys.argv[1:] != ["--check"]:
        write()
    elif outdated := [page for page in PAGES if text(page) != (ROOT / page).read_text()]:
        sys.exit(f"the results of the lab differ from {', '.join(outdated)}: run tests/lab/matrix/page.py")
