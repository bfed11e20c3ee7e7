"""clients.py SETTINGS: uses the applications of the lab until its input ends, then prints what it saw as JSON.
It runs in the network of the lab, and shares no code with kup, so that it can check kup's own figures."""

import itertools
import json
import socket
import ssl
import subprocess
import sys
import threading
import time
import urllib.request
from concurrent.futures import ThreadPoolExecutor

INTERVAL, TIMEOUT = 0.2, 2
# The header of a DNS query with one question, and the question for the address of a name.
DNS_QUERY = b"\x00\x01\x01\x00\x00\x01" + bytes(6) + b"\x0akubernetes\x07default\x03svc\x07cluster\x05local\x00\x00\x01\x00\x01"

settings = json.loads(sys.argv[1])
tls = ssl.create_default_context(cafile="cacert")
tls.load_cert_chain("cert", "key")
direct = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))
stop = threading.Event()
numbers = itertools.count(1)


def get(url):
    with direct.open(url, timeout=TIMEOUT) as answer:
        return answer.read()


def ready_pods():
    """Returns the number of ready pods of the database, by a request that also proves that the API works."""
    pods = json.loads(get(settings["api"] + "/api/v1/namespaces/default/pods?labelSelector=app%3Ddb"))["items"]
    conditions = (pod["status"].get("conditions", []) for pod in pods if "deletionTimestamp" not in pod["metadata"])
    return sum(any(one["type"] == "Ready" and one["status"] == "True" for one in own) for own in conditions)


def resolve():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as dns:
        dns.settimeout(TIMEOUT)
        dns.sendto(DNS_QUERY, (settings["dns"], 30053))
        answer = dns.recv(512)
    if answer[3] & 15 or answer[6:8] == bytes(2):
        raise OSError("the answer has no address")


def write():
    """Returns the number of a row that the database has acknowledged."""
    number = next(numbers)
    subprocess.run([*settings["psql"], f"insert into writes values ({number})"], capture_output=True, timeout=10, check=True)
    return number


def attempt(request):
    """Returns when a request began and ended, whether it worked, and its result."""
    began = time.time()
    try:
        result = request()
    except (OSError, subprocess.SubprocessError):
        return began, time.time(), False, None
    return began, time.time(), True, result


def repeat(request, at_once):
    """Sends a request again and again. With `at_once` above 1, a slow one does not delay the next."""
    attempts = []
    with ThreadPoolExecutor(at_once) as pool:
        while not stop.wait(INTERVAL):
            attempts.append(pool.submit(attempt, request))
            if at_once == 1:
                attempts[-1].result()
    return [one.result() for one in attempts]


clients = {"API": (ready_pods, 12), "url": (lambda: len(get(settings["url"])), 12), "dns": (resolve, 12), "writes": (write, 1)}
with ThreadPoolExecutor(len(clients)) as threads:
    running = {name: threads.submit(repeat, *client) for name, client in clients.items()}
    sys.stdin.read()
    stop.set()
json.dump({name: client.result() for name, client in running.items()}, sys.stdout)
