"""Counts the ready pods of each application with a watch of its own. It uses nothing that kup says."""

import threading
from collections import Counter

from api import Api, Json


def app_of(pod: Json) -> str:
    """Returns the application of a pod. A test pod of kup has none."""
    return str(pod["metadata"]["labels"].get("app", ""))


def has_condition(pod: Json, kind: str) -> bool:
    return any(one["type"] == kind and one["status"] == "True" for one in pod["status"].get("conditions", []))


class Observer:
    def __init__(self, api: Api) -> None:
        self.lock = threading.Lock()
        self.pods: dict[str, Json] = {}
        # The fewest ready pods of each application, since `begin`.
        self.lowest: dict[str, int] = {}
        # The applications of which a pod was evicted before it had finished.
        self.evicted: set[str] = set()
        api.watch("/api/v1/pods", self.follow)

    def ready(self) -> Counter[str]:
        with self.lock:
            pods = [pod for pod in self.pods.values() if "deletionTimestamp" not in pod["metadata"]]
        return Counter(app_of(pod) for pod in pods if has_condition(pod, "Ready"))

    def pod_of(self, app: str) -> Json:
        with self.lock:
            return next(pod for pod in self.pods.values() if app_of(pod) == app)

    def begin(self) -> None:
        self.lowest = dict(self.ready())

    def follow(self, event: str, pod: Json) -> None:
        with self.lock:
            if event == "DELETED":
                del self.pods[pod["metadata"]["uid"]]
            else:
                self.pods[pod["metadata"]["uid"]] = pod

        app = app_of(pod)
        if has_condition(pod, "DisruptionTarget") and pod["status"]["phase"] != "Succeeded":
            self.evicted.add(app)
        if app in self.lowest:
            self.lowest[app] = min(self.lowest[app], self.ready()[app])
