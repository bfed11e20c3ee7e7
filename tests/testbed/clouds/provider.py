"""What the three played providers share: operations that take time, and that replace nodes through real evictions."""

import json
import threading
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import parse_qsl, urlparse

from api import Api, Json, later
from nodes import Nodes, path_of
from serving import Request, Server

CLUSTER = "prod"
CONTROL_PLANE = "control-plane"

# The number of nodes in each group.
GROUPS = {"front": 2, "back": 1}

# In seconds: how long an operation takes at least, and how long a budget may block a drain. The real limits are 15 to 60 minutes.
OPERATION_TIME = 5
DRAIN_LIMIT = 15


@dataclass
class Operation:
    id: str
    # The control plane, a group or an add-on.
    part: str
    version: str
    is_running: bool = True
    # The pod whose budget has made the operation fail.
    blocked_by: Json | None = None


@dataclass
class Call:
    method: str
    path: list[str]
    query: dict[str, str]
    body: Json


class Refusal(Exception):
    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class Provider(ABC):
    # The versions before and after the upgrade, as the provider writes them.
    old: str
    new: str
    # The label with the group of a node.
    label: str
    # The playbook and its parameters.
    playbook: tuple[str, ...]
    # Whether the provider deletes a pod that a budget protects for too long. Otherwise the operation fails.
    forces = False

    def __init__(self, api: Api, nodes: Nodes, folder: Path) -> None:
        self.api = api
        self.nodes = nodes
        self.folder = folder
        self.lock = threading.Lock()
        self.versions = dict.fromkeys([CONTROL_PLANE, *GROUPS], self.old)
        self.operations: list[Operation] = []
        # The part of each request for an upgrade, also of a refused one.
        self.requested: list[str] = []
        self.calls = 0
        # The group and the version of each node that has ever existed.
        self.made: dict[str, tuple[str, str]] = {}

        # A row replaces these two. They get the group, before its first node and after each node.
        self.before_group: Callable[[str], object] = lambda _: None
        self.after_node: Callable[[str], object] = lambda _: None

        self.url = Server(folder, api.address, 0, self.respond).url
        for group, size in GROUPS.items():
            for _ in range(size):
                self.add_node(group, self.old)

    @abstractmethod
    def answer(self, call: Call) -> Json | None:
        """Returns the answer of the provider's API, or nothing if the bench does not know the call."""

    @abstractmethod
    def refuse(self, request: Request, refusal: Refusal) -> None:
        """Sends an error in the provider's format."""

    @abstractmethod
    def log_in(self, command: Path) -> dict[str, str]:
        """Returns the variables that point the provider's command at this server, and writes its files into the home folder."""

    def git_version(self, version: str) -> str:
        """Returns a version as Kubernetes reports it."""
        return f"v{version}"

    def labels(self, group: str) -> dict[str, str]:
        return {self.label: group}

    def respond(self, request: Request) -> None:
        url = urlparse(request.path)
        content = request.body().decode()
        with (self.folder / "provider.log").open("a") as log:
            log.write(f"{time.strftime('%T')} {request.command} {request.path} {content}\n")

        body = json.loads(content) if content.startswith("{") else {}
        call = Call(request.command, url.path.strip("/").split("/"), dict(parse_qsl(url.query)), body)
        try:
            with self.lock:
                self.calls += 1
                answer = self.answer(call)
        except Refusal as refusal:
            self.refuse(request, refusal)
            return

        # kup may continue without an answer, and the row would then pass without testing this call.
        if answer is None:
            raise NotImplementedError(f"the played provider does not know {request.command} {request.path}")
        request.reply(200, answer)

    def last(self, part: str) -> Operation | None:
        return next((operation for operation in reversed(self.operations) if operation.part == part), None)

    def is_busy(self, part: str) -> bool:
        return any(operation.is_running and operation.part == part for operation in self.operations)

    def operation(self, wanted: str) -> Operation:
        for operation in self.operations:
            if operation.id == wanted:
                return operation
        raise Refusal(404, f"there is no operation {wanted}")

    def begin(self, part: str, version: str, offered: str) -> Operation:
        self.requested.append(part)
        if any(operation.is_running for operation in self.operations):
            raise Refusal(409, "another operation is in progress")
        if version != offered or (part != CONTROL_PLANE and self.versions[CONTROL_PLANE] != self.new):
            raise Refusal(400, f"{part} cannot have the version {version}")

        operation = Operation(f"operation-{len(self.operations) + 1}", part, version)
        self.operations.append(operation)
        calls = self.calls
        later(0, lambda: self.perform(operation, calls))
        return operation

    def perform(self, operation: Operation, calls: int) -> None:
        end = time.monotonic() + OPERATION_TIME
        blocked_by = self.replace_nodes(operation.part) if operation.part in GROUPS else None
        # A real operation takes minutes, so the next call always finds it running. This must also hold on a busy machine.
        while time.monotonic() < end or self.calls == calls:
            time.sleep(0.2)

        with self.lock:
            if not blocked_by:
                self.versions[operation.part] = operation.version
            operation.blocked_by = blocked_by
            operation.is_running = False

    def nodes_of(self, group: str, version: str) -> list[str]:
        return [name for name, made in list(self.made.items()) if made == (group, version) and name in self.nodes.names]

    def is_new(self, node: str) -> bool:
        return self.made[node][1] == self.new

    def add_node(self, group: str, version: str) -> None:
        name = f"{group}-{len(self.made) + 1}"
        self.made[name] = (group, version)
        self.nodes.add(name, self.labels(group), {"kubeletVersion": self.git_version(version)})

    def replace_nodes(self, group: str) -> Json | None:
        """Replaces one node after the other. It does not wait for the new pods. Returns the pod that has blocked a drain."""
        self.before_group(group)
        for old in self.nodes_of(group, self.old):
            # A failed operation has left its new node.
            if len(self.nodes_of(group, self.old) + self.nodes_of(group, self.new)) == GROUPS[group]:
                self.add_node(group, self.new)

            self.api.send("PATCH", f"/api/v1/nodes/{old}", {"spec": {"unschedulable": True}})
            if blocked_by := self.drain(old):
                self.api.send("PATCH", f"/api/v1/nodes/{old}", {"spec": {"unschedulable": False}})
                return blocked_by
            self.nodes.remove(old)
            self.after_node(group)
        return None

    def drain(self, node: str) -> Json | None:
        """Evicts all pods of a node at once. Returns the pod that a budget has protected for too long."""
        deadline = time.monotonic() + DRAIN_LIMIT
        while pods := self.pods_to_evict(node):
            for pod in pods:
                if "deletionTimestamp" in pod["metadata"] or self.api.evict(pod) or time.monotonic() < deadline:
                    continue
                if not self.forces:
                    return pod
                self.api.send("DELETE", path_of(pod), may_be_gone=True)
            time.sleep(1)
        return None

    def pods_to_evict(self, node: str) -> list[Json]:
        pods = self.api.send("GET", f"/api/v1/pods?fieldSelector=spec.nodeName={node}")["items"]
        return [pod for pod in pods if pod["metadata"]["ownerReferences"][0]["kind"] != "DaemonSet"]
