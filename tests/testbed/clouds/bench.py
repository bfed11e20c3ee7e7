"""Puts the parts of a managed cluster together, and judges what must hold in each row."""

import json
from pathlib import Path

from api import Api, Json
from front import Front
from kup_commands import DONE, Command, Terminal
from main import expect, wait_until
from manifests import NAMESPACE, budget, manifest, template, workload
from nodes import Nodes
from observer import Observer
from provider import CONTROL_PLANE, GROUPS, Provider
from serving import certificate


def applications(group_label: str) -> list[Json]:
    # The database has one pod in each group, and no budget. So only kup protects it.
    rule = {"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": group_label}
    db = template("db", affinity={"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [rule]}})
    agent = {"selector": {"matchLabels": {"app": "agent"}}, "template": template("agent")}
    return [
        workload("StatefulSet", db, len(GROUPS), podManagementPolicy="Parallel"),
        workload("Deployment", template("web"), 3),
        budget("web", minAvailable=2),
        manifest("apps/v1", "DaemonSet", "agent", agent),
    ]


class Bench:
    def __init__(self, api: Api, kind: type[Provider], program: str, command: Path, folder: Path) -> None:
        self.api = api
        self.folder = folder
        self.nodes = Nodes(api, folder)
        self.observer = Observer(api)
        self.provider = kind(api, self.nodes, folder)
        self.provider.before_group = self.note_start
        # The replicas of each application.
        self.wanted: dict[str, int] = {}
        # Each group that the provider has begun, with the applications that lacked pods at this time.
        self.begun: list[tuple[str, list[str]]] = []

        (folder / "bin").mkdir()
        (folder / "bin" / command.name).write_text(f'#!/bin/sh\nexec "{command}" "$@"\n')
        (folder / "bin/ssh").write_text(f'#!/bin/sh\necho "$*" >> "{folder}/ssh.log"\nexit 255\n')
        for script in (folder / "bin").iterdir():
            script.chmod(0o755)
        self.terminal = Terminal(program, folder, {"KUBECONFIG": str(self.write_kubeconfig()), **self.provider.log_in(command)})

        api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})
        self.deploy(*applications(self.provider.label))

    def write_kubeconfig(self) -> Path:
        front = Front(self.api, self.folder, lambda: self.provider.git_version(self.provider.versions[CONTROL_PLANE]))
        kubeconfig = {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "prod", "cluster": {"server": front.url, "certificate-authority": str(certificate(self.folder))}}],
            "users": [{"name": "admin", "user": {"token": self.api.token}}],
            "contexts": [{"name": "prod", "context": {"cluster": "prod", "user": "admin"}}],
            "current-context": "prod",
        }
        path = self.folder / "front.kubeconfig"
        path.write_text(json.dumps(kubeconfig))
        return path

    def deploy(self, *manifests: Json) -> None:
        for one in manifests:
            self.api.create(one)
            if "replicas" in one["spec"]:
                self.wanted[one["metadata"]["name"]] = one["spec"]["replicas"]
        wait_until("all pods are Ready", lambda: not self.lacking() and self.observer.ready()["agent"] == len(self.nodes.names))
        self.observer.begin()

    def lacking(self) -> list[str]:
        ready = self.observer.ready()
        return [app for app, replicas in self.wanted.items() if ready[app] < replicas]

    def note_start(self, group: str) -> None:
        self.begun.append((group, self.lacking()))

    def plan(self, *options: str) -> Command:
        return self.terminal.kup("plan", *self.provider.playbook, *options)

    def run(self, *options: str) -> Command:
        return self.terminal.kup("run", *self.provider.playbook, *options, "--yes")

    def resume(self) -> Command:
        return self.terminal.kup("resume", "--yes")

    def check_promise(self) -> None:
        for group, lacking in self.begun:
            expect(not lacking, f"kup has started the group {group} while {lacking} lacked pods")
        expect(self.observer.lowest["db"] >= 1, "db has lost its last ready pod")
        expect(self.observer.lowest["web"] >= 2, "web had fewer ready pods than its budget allows")

    def check_end(self, command: Command) -> str:
        """Waits for the last command of a row, checks that the cluster is upgraded, and returns the output."""
        said = command.ends_with(DONE)
        expect(not self.lacking(), f"kup has ended while {self.lacking()} lacked pods:\n{said}")
        expect("Upgraded" in said, f"kup does not report the upgrade:\n{said}")
        self.check_promise()

        nodes = self.api.send("GET", "/api/v1/nodes")["items"]
        versions = [node["status"]["nodeInfo"]["kubeletVersion"] for node in nodes]
        expect(versions == [self.provider.git_version(self.provider.new)] * sum(GROUPS.values()), f"the nodes have {versions}")
        for group in GROUPS:
            tested = self.nodes.tested.intersection(self.provider.nodes_of(group, self.provider.new))
            expect(tested, f"kup has tested no new node of the group {group}:\n{said}")

        pods = self.api.send("GET", "/api/v1/namespaces/kube-system/pods")["items"]
        expect(not pods, "kup has left a test pod")
        expect(not (self.folder / "ssh.log").exists(), "kup has tried ssh")
        return said
