"""upgrade.py KUP FOLDER ADDRESS TOKEN PWSH: lets the upgrade of a Windows worker fail, rolls it back, and then completes it.
windows.sh starts it."""

import signal
import sys
import threading
from pathlib import Path

from api import Api
from kup_commands import DONE, PAUSED, Terminal
from main import expect, fail, wait_until
from manifests import NAMESPACE, template, workload
from nodes import Nodes
from observer import Observer
from worker import CONFIG, NAME, NEW, OLD, OLD_CONFIG, PROGRAMS, Worker, program

# The kinds of scripts that kup writes, each with a text that only it has.
KINDS = {
    "a cmdlet": "(Get-FileHash ",
    "a method": "[IO.File]::Replace((d ",
    "a program": "$LASTEXITCODE",
    "reading a file": "ReadAllBytes",
    "the first part of a file": "'Create'",
    "the last part of a file": "the file is incomplete",
}


def create_cluster(api: Api) -> Observer:
    settings = f"apiVersion: kubeadm.k8s.io/v1beta4\nkind: ClusterConfiguration\nkubernetesVersion: {NEW}\n"
    metadata = {"namespace": "kube-system", "name": "kubeadm-config"}
    api.create({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"ClusterConfiguration": settings}})

    observer = Observer(api)
    api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})
    api.create(workload("Deployment", template("iis", nodeSelector={"kubernetes.io/os": "windows"}), 1))
    wait_until("the pod is Ready", lambda: observer.ready()["iis"])
    return observer


def is_cordoned(api: Api) -> bool:
    return bool(api.send("GET", f"/api/v1/nodes/{NAME}")["spec"].get("unschedulable"))


def check_programs(worker: Worker, ending: str, version: str) -> None:
    for name in ("kubeadm", "kubelet"):
        expect(worker.file(f"{PROGRAMS}\\{name}{ending}").read_bytes() == program(name, version), f"{name}{ending} is not {version}")


def check_in_service(worker: Worker, observer: Observer, version: str) -> None:
    check_programs(worker, ".exe", version)
    expect(worker.service() == f"Running {version}", f"the service is {worker.service()}")
    expect(not is_cordoned(worker.api), "the node is still cordoned")
    wait_until("the pod is Ready again", lambda: observer.ready()["iis"])


def main(kup: str, folder: str, address: str, token: str, pwsh: str) -> None:
    api = Api(address, token)
    worker = Worker(api, Nodes(api, Path(folder)), Path(folder), pwsh)
    observer = create_cluster(api)
    terminal = Terminal(kup, Path(folder), {"KUBECONFIG": f"{folder}/kubeconfig"})
    options = ("--ssh-config", str(worker.ssh_config), "--yes")
    run = ("run", "std/windows-workers", "--set", f"target={NEW}", "--set", f"from={worker.publish()}", *options)

    crash = worker.root / f"crashes-{NEW}"
    crash.touch()
    said = terminal.kup(*run).ends_with(PAUSED)
    expect(f"the kubelet on {NAME} is crash-looping: Paused" in said, f"kup does not name the cause:\n{said}")
    expect(worker.service() == f"Running {OLD}", f"after the undo, the service is {worker.service()}")
    expect(worker.file(f"{PROGRAMS}\\kubelet.kup.exe").read_bytes() == program("kubelet", NEW), "the undo has not moved the new kubelet")
    expect(worker.file(CONFIG).read_bytes() != OLD_CONFIG, "kubeadm has not written the configuration")
    print("a kubelet that does not start is undone, and the run pauses", flush=True)

    terminal.kup("rollback", *options).ends_with(DONE)
    check_in_service(worker, observer, OLD)
    expect(worker.file(CONFIG).read_bytes() == OLD_CONFIG, "the configuration is not the old one")
    print("the rollback restores kubeadm and the configuration", flush=True)

    crash.unlink()
    terminal.kup(*run).ends_with(DONE)
    check_in_service(worker, observer, NEW)
    check_programs(worker, ".previous.exe", OLD)
    expect(NEW in worker.file(CONFIG).read_text(), "the new kubeadm has not written the configuration")
    print("the second run upgrades the worker", flush=True)

    scripts = (worker.root / "scripts.log").read_text().splitlines()
    for kind, text in KINDS.items():
        expect(any(text in script for script in scripts), f"no script for {kind} has run")
    print(f"PowerShell has run {len(scripts)} scripts")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    threading.excepthook = fail
    main(*sys.argv[1:])
