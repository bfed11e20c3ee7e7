"""HTTP clients that record when a URL was down. They share no code with kup."""

import json
import subprocess
import time
from datetime import datetime
from typing import Self

from cluster import HERE, Cluster


class Clients:
    """Requests each URL on a new connection, without retries, while the `with` block lasts. A request fails after 2 s."""

    def __init__(self, cluster: Cluster, urls: dict[str, str], interval: float = 0.1) -> None:
        self.cluster, self.urls, self.interval = cluster, urls, interval
        self.results: dict[str, dict] = {}

    def __enter__(self) -> Self:
        probe = [HERE / "op", f"{self.cluster.vars['LAB']}/bin/labsrv", "probe", "-for", "2h", "-every", f"{self.interval}s", "-url"]
        self.running = {name: subprocess.Popen([*probe, url], env=self.cluster.env, stdout=subprocess.PIPE) for name, url in self.urls.items()}
        time.sleep(1)
        return self

    def __exit__(self, *_: object) -> None:
        for client in self.running.values():
            client.terminate()
        self.results = {name: json.loads(client.communicate()[0]) for name, client in self.running.items()}
        with open(self.cluster.folder / "clients.jsonl", "a") as log:
            print(json.dumps(self.results), file=log)

    def outages(self, name: str) -> list[tuple[float, float]]:
        """Returns the start and end of each outage. Failures less than a second apart belong to the same one."""
        return [(timestamp(one["from"]), timestamp(one["to"]) + self.interval) for one in self.results[name]["outages"] or []]

    def figures(self, name: str) -> dict:
        longest = max((end - start for start, end in self.outages(name)), default=0)
        return {"requests": self.results[name]["requests"], "failed": self.results[name]["failed"], "longest_outage": round(longest, 1)}


def timestamp(text: str) -> float:
    return datetime.fromisoformat(text).timestamp()
