"""A small client for the API server of the test."""

import http.client
import json
import ssl
import threading
from collections.abc import Callable
from typing import Any

Json = dict[str, Any]


class Api:
    def __init__(self, address: str, token: str) -> None:
        self.address = address
        self.token = token
        # The server has made its own certificate a moment ago.
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self.tls.check_hostname = False
        self.tls.verify_mode = ssl.CERT_NONE

    def _ask(self, method: str, path: str, body: Json | None) -> http.client.HTTPResponse:
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind, "Connection": "close"}
        connection = http.client.HTTPSConnection(self.address, 6443, context=self.tls)
        connection.request(method, path, None if body is None else json.dumps(body), headers)
        return connection.getresponse()

    def send(self, method: str, path: str, body: Json | None = None, may_be_gone: bool = False) -> Json:
        with self._ask(method, path, body) as response:
            answer: Json = json.load(response)

        # An object that has a new UID gets 409 or 422.
        is_gone = response.status in (404, 409, 422)
        if response.status >= 400 and not (may_be_gone and is_gone):
            raise RuntimeError(f"{method} {path}: {answer.get('message')}")
        return answer

    def create(self, manifest: Json) -> Json:
        version = manifest["apiVersion"]
        path = "/api/v1" if version == "v1" else f"/apis/{version}"
        if "namespace" in manifest["metadata"]:
            path += f"/namespaces/{manifest['metadata']['namespace']}"
        return self.send("POST", f"{path}/{manifest['kind'].lower()}s", manifest)

    def evict(self, pod: Json) -> bool:
        """Asks for the eviction of a pod. Returns false if a budget refuses it."""
        namespace, name = pod["metadata"]["namespace"], pod["metadata"]["name"]
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"namespace": namespace, "name": name}}
        with self._ask("POST", f"/api/v1/namespaces/{namespace}/pods/{name}/eviction", eviction) as response:
            if response.status not in (201, 404, 429):
                raise RuntimeError(f"the eviction of {name}: {response.read().decode()}")
            return response.status != 429

    def watch(self, path: str, handle: Callable[[str, Json], None], first: str = "") -> None:
        """Calls a function with the type and the object of each event, in a thread of its own. It begins after the version `first`."""

        def follow() -> None:
            # The server ends the watch of a slow client. The next one continues after the last event, so none is lost.
            since = first
            while True:
                for line in self._ask("GET", f"{path}?watch=true&resourceVersion={since}", None):
                    event = json.loads(line)
                    if event.get("type", "ERROR") == "ERROR":
                        raise RuntimeError(f"the watch of {path} has failed: {event}")
                    since = event["object"]["metadata"]["resourceVersion"]
                    handle(event["type"], event["object"])

        threading.Thread(target=follow, daemon=True).start()


def later(seconds: float, work: Callable[[], object]) -> None:
    timer = threading.Timer(seconds, work)
    timer.daemon = True
    timer.start()
