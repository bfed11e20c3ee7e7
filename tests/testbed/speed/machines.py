"""Stands in for the kubelets of many nodes, on which each application has its own time to start."""

import http.client
import json
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from api import Api, Json, later
from kubelets import LEASES, STOP, Kubelets, now, path_of


class QuickApi(Api):
    """Keeps one connection for each thread. With thousands of pods, new ones would take most of the time."""

    own = threading.local()

    def send(self, method: str, path: str, body: Json | None = None, may_be_gone: bool = False) -> Json:
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind}
        # The server closes a connection that is idle for long.
        if time.monotonic() > getattr(self.own, "usable_until", 0):
            self.own.connection = http.client.HTTPSConnection(self.address, 6443, context=self.tls)
        self.own.connection.request(method, path, None if body is None else json.dumps(body), headers)
        response = self.own.connection.getresponse()
        answer: Json = json.load(response)
        self.own.usable_until = time.monotonic() + 30

        if response.status >= 400 and not (may_be_gone and response.status in (404, 409, 422)):
            raise RuntimeError(f"{method} {path}: {answer.get('message')}")
        return answer


class Machines(Kubelets):
    def __init__(self, api: Api, nodes: list[str], starts: dict[str, float]) -> None:
        self.starts = starts
        self.threads = ThreadPoolExecutor(4)
        super().__init__(api, nodes)

    def renew_leases(self) -> None:
        while True:
            for node in self.nodes:
                self.api.send("PATCH", f"{LEASES}/{node}", {"spec": {"renewTime": now(".%f")}})
            time.sleep(10)

    def follow(self, event: str, pod: Json) -> None:
        uid = pod["metadata"]["uid"]
        if event == "DELETED" or "nodeName" not in pod["spec"] or uid in self.stopped:
            return

        if "deletionTimestamp" in pod["metadata"]:
            self.stopped.add(uid)
            options = {"gracePeriodSeconds": 0, "preconditions": {"uid": uid}}
            later(STOP, lambda: self.threads.submit(self.api.send, "DELETE", path_of(pod), options, True).result())
        elif uid not in self.started and pod["status"]["phase"] == "Pending":
            self.started.add(uid)
            start = self.starts[pod["metadata"]["labels"]["app"]]
            later(start, lambda: self.threads.submit(self.report, pod, "Running").result())
