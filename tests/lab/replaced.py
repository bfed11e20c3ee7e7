#!/usr/bin/env python3
"""Checks that kup's list of what an upgrade replaces is complete.

replaced.py FILE NODE...    The first call saves the state of these nodes and of kube-system in FILE. The second call, after the
                            upgrade, fails for each change that stdlib/src/kubeadm/edits/replaced.toml lacks.
"""

import fnmatch
import json
import subprocess
import sys
from pathlib import Path

import tomllib

LAB = Path(__file__).resolve().parent
LIST = tomllib.loads((LAB / "../../stdlib/src/kubeadm/edits/replaced.toml").read_text())

KINDS = "clusterrolebindings,clusterroles,configmaps,daemonsets,deployments,rolebindings,roles,secrets,serviceaccounts,services"
FILES = "{ find /etc /opt /usr/lib/systemd /usr/local -xdev -type f; find /var/lib/kubelet -maxdepth 1 -type f; }"

# What kup changes on purpose, and what the running cluster rewrites by itself.
NOT_BY_THE_UPGRADE = [
    "/etc/apt/sources.list.d/kubernetes.list",
    "/etc/yum.repos.d/kubernetes.repo",
    "/var/lib/kubelet/*_state",
    "/var/lib/kubelet/*.before-kup",
]


def on(node, command):
    shell = '. "$0/env.sh"; on "$@"'
    return subprocess.run(["bash", "-c", shell, LAB, node, command], check=True, capture_output=True, text=True).stdout


def files(node):
    lines = on(node, f"{FILES} | xargs -d '\\n' sha256sum").splitlines()
    return {path: digest for digest, path in (line.split("  ", 1) for line in lines)}


def objects():
    listed = subprocess.check_output([LAB / "op", "kubectl", "-n", "kube-system", "get", KINDS, "-o", "json"])
    found = {}
    for item in json.loads(listed)["items"]:
        metadata = item.pop("metadata")
        item.pop("status", None)
        root = "/api" if item["apiVersion"] == "v1" else "/apis"
        namespace = "/namespaces/kube-system" if "namespace" in metadata else ""
        path = f"{root}/{item['apiVersion']}{namespace}/{item['kind'].lower()}s/{metadata['name']}"
        # The API server reconciles its default roles, and only ever adds to them.
        if metadata.get("labels", {}).get("kubernetes.io/bootstrapping") != "rbac-defaults" and "aggregationRule" not in item:
            found[path] = [item, metadata.get("labels"), metadata.get("annotations")]
    return found


def listed_paths(node):
    paths = NOT_BY_THE_UPGRADE + [path for other in LIST["other"] for path in other["paths"]]
    paths += [f"{directory}/*" for directory in LIST["upgraded_directories"]] + [item["path"] for item in LIST["object"]]
    if node != "kube-system":
        packages = " ".join(LIST["packages"])
        paths += on(node, f"dpkg -L {packages} 2> /dev/null; rpm -ql {packages} 2> /dev/null; true").splitlines()
    return paths


def main(saved, *nodes):
    now = {node: files(node) for node in nodes} | {"kube-system": objects()}
    if not Path(saved).exists():
        Path(saved).write_text(json.dumps(now))
        return

    unlisted = []
    for place, before in json.loads(Path(saved).read_text()).items():
        # Something new has overwritten nothing.
        changed = [path for path in before if before[path] != now[place].get(path)]
        known = listed_paths(place)
        print(f"{place}: {len(changed)} of {len(before)} changed")
        unlisted += [f"{place}: {path}" for path in changed if not any(fnmatch.fnmatch(path, one) for one in known)]
    if unlisted:
        sys.exit("the upgrade has changed what the list lacks:\n" + "\n".join(unlisted))


if __name__ == "__main__":
    main(*sys.argv[1:])
