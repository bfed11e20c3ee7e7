#!/usr/bin/env python3
"""api_clients.py CLIENTS RATE KUBECONFIG LOG STOP_FILE: reads and writes ConfigMaps without retries, until STOP_FILE exists.

Each client sends RATE requests a second, and every second one is a write. Every fourth client opens a new connection for
each request, and the others keep theirs. LOG gets the requests that fail or are slow. The totals are printed as JSON."""

import base64
import http.client
import itertools
import json
import re
import select
import ssl
import statistics
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

SLOW, TIMEOUT = 1, 10
# A request that takes longer than this counts as downtime, as it does for the web service.
STALLED = 2


def setting(kubeconfig: str, name: str) -> str:
    return re.search(name + r": (\S+)", kubeconfig)[1]


def tls(kubeconfig: str) -> ssl.SSLContext:
    authority, certificate, key = (
        base64.b64decode(setting(kubeconfig, name + "-data")) for name in ["certificate-authority", "client-certificate", "client-key"]
    )
    context = ssl.create_default_context(cadata=authority.decode())
    with tempfile.NamedTemporaryFile() as file:
        file.write(certificate + key)
        file.flush()
        context.load_cert_chain(file.name)
    return context


def send(connection: http.client.HTTPSConnection, name: str, turn: int) -> str | None:
    """Sends one request, and returns its problem."""
    path = "/api/v1/namespaces/default/configmaps/" + name
    # Like a real client, this one notices that the server has closed an idle connection.
    if connection.sock and select.select([connection.sock], [], [], 0)[0]:
        connection.close()
    try:
        if turn % 2 == 0:
            body = json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"turn": str(turn)}})
            connection.request("PATCH", path + "?fieldManager=lab", body, {"Content-Type": "application/apply-patch+yaml"})
        else:
            connection.request("GET", path)
        answer = connection.getresponse()
        text = answer.read().decode()
    except (OSError, http.client.HTTPException) as error:
        connection.close()
        return type(error).__name__
    return f"{answer.status} {text[:200]}" if answer.status >= 300 else None


def client(number: int, rate: int, kubeconfig: str, log: Path, stop: Path) -> list[tuple[float, bool]]:
    """Returns the duration of each request, and whether it has failed."""
    server = setting(kubeconfig, "server").removeprefix("https://")
    connection = http.client.HTTPSConnection(server, context=tls(kubeconfig), timeout=TIMEOUT)
    kind, requests = "long-lived" if number % 4 else "new", []
    for turn in itertools.takewhile(lambda _: not stop.exists(), itertools.count()):
        began = time.time()
        problem = send(connection, f"client-{number}", turn)
        took = time.time() - began
        requests.append((took, problem is not None))
        if problem or took > SLOW:
            entry = {"at": round(began, 2), "connection": kind, "write": turn % 2 == 0, "seconds": round(took, 2), "problem": problem}
            with log.open("a") as file:
                print(json.dumps(entry), file=file)
        if kind == "new":
            connection.close()
        time.sleep(max(0, 1 / rate - took))
    return requests


def downtime(requests: list[tuple[float, bool]], rate: int) -> float:
    """Returns one client's seconds without an API. A failed or stalled request counts until the next one starts."""
    return sum(max(took, 1 / rate) for took, has_failed in requests if has_failed or took > STALLED)


def main() -> None:
    clients = int(sys.argv[1])
    rate = int(sys.argv[2])
    kubeconfig, log, stop = (Path(word) for word in sys.argv[3:])
    with ThreadPoolExecutor(clients) as pool:
        results = list(pool.map(lambda number: client(number, rate, kubeconfig.read_text(), log, stop), range(clients)))

    times, failures = zip(*itertools.chain.from_iterable(results), strict=True)
    totals = {
        "api_requests": len(times),
        "failed_api_requests": sum(failures),
        "longest_api_request": round(max(times), 1),
        "api_down_seconds": round(statistics.mean(downtime(requests, rate) for requests in results), 1),
    }
    print(json.dumps(totals))


if __name__ == "__main__":
    main()
