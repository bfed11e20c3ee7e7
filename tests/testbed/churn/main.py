"""main.py KUP FOLDER ADDRESS TOKEN: plans and runs the drains of a cluster that changes, as an operator would. churn.sh starts it."""

import json
import os
import re
import shlex
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path

import manifests
from api import Api, Json, later
from kubelets import Kubelets
from manifests import NAMESPACE, WITH_DATA, WITH_SCRATCH, WORKERS
from observer import Observer

PLAYBOOK = str(Path(__file__).with_name("workers.kup"))
DEPLOYMENTS = f"/apis/apps/v1/namespaces/{NAMESPACE}/deployments"

# The time limit for a command or a wait, in seconds. Only a broken run reaches it.
LIMIT = 300

# The applications that change after the review, so that the forecast cannot know their numbers.
CHANGING = {"web", "gateway", "search"}


def expect(is_true: object, problem: str) -> None:
    if not is_true:
        sys.exit(f"wrong: {problem}")


def wait_until(what: str, is_so: Callable[[], object]) -> None:
    deadline = time.monotonic() + LIMIT
    while not is_so():
        expect(time.monotonic() < deadline, f"after {LIMIT} s, it is not true that {what}")
        time.sleep(0.1)


class Kup:
    def __init__(self, program: str, folder: Path) -> None:
        self.program = program
        self.folder = folder

        # kup needs no ssh if the control plane has no nodes. These nodes have no machines, so it must not try.
        ssh = folder / "ssh"
        ssh.write_text("#!/bin/sh\nexit 255\n")
        ssh.chmod(0o755)
        self.env = {
            "PATH": f"{folder}:{os.environ['PATH']}",
            "HOME": str(folder),
            "USER": "tester",
            "KUBECONFIG": str(folder / "kubeconfig"),
        }

    def enter(self, words: list[str], code: int) -> subprocess.CompletedProcess[str]:
        ran = subprocess.run(
            [self.program, *words],
            cwd=self.folder,
            env=self.env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=LIMIT,
            check=False,
        )
        with (self.folder / "kup.log").open("a") as log:
            log.write(f"$ kup {shlex.join(words)}\n{ran.stdout}{ran.stderr}\n")
        expect(ran.returncode == code, f"`kup {shlex.join(words)}` ends with {ran.returncode}:\n{ran.stdout}{ran.stderr}")
        return ran


def next_command(ran: subprocess.CompletedProcess[str]) -> list[str]:
    commands = re.findall(r"^next: kup (.*)", ran.stderr, re.MULTILINE)
    expect(len(commands) == 1, f"kup does not propose one command:\n{ran.stderr}")
    return shlex.split(commands[0])


def create_cluster(api: Api) -> tuple[Kubelets, Observer]:
    api.create({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}})
    for name in WORKERS:
        api.create(manifests.node(name))
    kubelets = Kubelets(api, WORKERS)
    observer = Observer(api)

    # A controller removes the taint of each new node.
    wait_until("the nodes take pods", lambda: "not-ready" not in json.dumps(api.send("GET", "/api/v1/nodes")))
    wanted = {"reindex": 1}
    for manifest in manifests.applications():
        api.create(manifest)
        if "replicas" in manifest["spec"]:
            wanted[manifest["metadata"]["name"]] = manifest["spec"]["replicas"]

    wait_until("all pods are Ready", lambda: all(observer.ready()[app] == pods for app, pods in wanted.items()))
    return kubelets, observer


def start_builds(api: Api) -> None:
    while True:
        api.create(manifests.build())
        time.sleep(2)


def check_first_plan(ran: subprocess.CompletedProcess[str]) -> None:
    text = ran.stdout + ran.stderr
    verdict = "\n".join(section for section in ran.stdout.split("\n\n") if section.startswith("Checks"))
    expect(verdict, f"the plan has no verdict:\n{text}")
    points = re.findall(r"^ +! .*", verdict, re.MULTILINE)
    points += re.findall(r"^(?:blocked|warning|risk|fails now): .*", text, re.MULTILINE)
    print(f"the first plan has {len(points)} points:", *points, sep="\n")
    expect(0 < len(points) <= 10, f"the first plan has {len(points)} points:\n{text}")
    expect("will pause" not in text, f"the plan predicts a pause:\n{text}")

    for app, path in WITH_DATA.items():
        expect(f"shop/{app}: {path}" in text, f"the plan does not show the data of {app}:\n{text}")
    for app in [*WITH_SCRATCH, "db", "vault"]:
        # The details on stdout list each application. The finding names only those that may have data.
        expect(f"shop/{app}: /" not in ran.stderr, f"the temporary files of {app} stand out:\n{text}")
    expect(re.search(r"shop/reindex: .*running for", text), f"the plan does not list the Job with its age:\n{text}")


def change_during_the_run(api: Api, kubelets: Kubelets, observer: Observer) -> set[str]:
    """Changes applications at the cordons of the run. Returns the set that collects the cordoned nodes."""
    cordoned: set[str] = set()
    job = observer.pod_of("reindex")

    def follow(_: str, node: Json) -> None:
        name = node["metadata"]["name"]
        if not node["spec"].get("unschedulable") or name in cordoned:
            return
        cordoned.add(name)

        if len(cordoned) == 1:
            api.send("PATCH", f"{DEPLOYMENTS}/gateway", {"spec": {"replicas": 3}})
        elif len(cordoned) == 2:
            # A rollout and a scale-down meet a drain. Each of the gateway's pods can now be on the next node.
            roll_out(api, "app:3")
            api.send("PATCH", f"{DEPLOYMENTS}/search", {"spec": {"replicas": 2}})
            observer.lowest["gateway"] = observer.ready()["gateway"]
        if name == job["spec"]["nodeName"]:
            later(3, lambda: kubelets.report(job, "Succeeded"))

    api.watch("/api/v1/nodes", follow)
    return cordoned


def roll_out(api: Api, image: str) -> None:
    pods = {"spec": {"containers": [{"name": "main", "image": image}]}}
    api.send("PATCH", f"{DEPLOYMENTS}/web", {"spec": {"template": pods}})


def check_the_run(observer: Observer, before: dict[str, int], plan: Json) -> None:
    for app in ["build", "report", "reindex"]:
        expect(app not in observer.evicted, f"a pod of {app} was evicted before it had finished")
        before.pop(app, None)

    forecast = {impact["application"]: impact for impact in plan["applications"]}
    for app, pods in before.items():
        lowest = observer.lowest[app]
        must_stay_up = pods > 1 or app in ["gateway", "activator"]
        expect(lowest > 0 or not must_stay_up, f"{app} has lost its last ready pod")

        impact = forecast.get(f"shop/{app}", {"at_worst": pods, "at_best": pods})
        is_forecast = impact["at_worst"] <= lowest <= impact["at_best"]
        expect(is_forecast or app in CHANGING, f"{app} had {lowest} of {pods} ready pods, and the forecast was {impact}")
    print(f"the promise held for {len(before)} applications, and the forecast for the {len(before) - len(CHANGING)} that did not change")


def main(program: str, folder: str, address: str, token: str) -> None:
    api = Api(address, token)
    kup = Kup(program, Path(folder))
    kubelets, observer = create_cluster(api)
    later(0, lambda: start_builds(api))
    wait_until("a build runs", lambda: observer.ready()["build"])

    first = kup.enter(["plan", PLAYBOOK], 4)
    check_first_plan(first)
    second = [*next_command(first), "--set", "job_wait=1m"]
    plan = json.loads(kup.enter([*second, "--json"], 0).stdout)
    approved = next_command(kup.enter(second, 0))

    # The approved command meets a rollout, and other builds.
    before = dict(observer.ready())
    observer.begin()
    roll_out(api, "app:2")
    cordoned = change_during_the_run(api, kubelets, observer)
    began = time.monotonic()
    kup.enter([*approved, "--yes"], 0)
    print(f"the run took {time.monotonic() - began:.0f} s")

    expect(cordoned == set(WORKERS), f"kup has drained only {cordoned}")
    check_the_run(observer, before, plan)


def fail(problem: threading.ExceptHookArgs) -> None:
    """Ends the test if a thread has failed, because its checks would then pass without seeing anything."""
    print(f"wrong: {problem.exc_value!r}", file=sys.stderr, flush=True)
    os.kill(os.getpid(), signal.SIGTERM)


if __name__ == "__main__":
    # The exception of `exit` also ends a kup that is running.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    threading.excepthook = fail
    main(*sys.argv[1:])
