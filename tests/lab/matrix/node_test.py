"""The row `node-test`, and what all rows record about the test of a node."""

import json
import subprocess
import threading
import time
from collections.abc import Callable

from cluster import HERE, Cluster
from control_plane import KILLED, verb_of
from own_steps import Problems, in_system

LOCKED = 7
LABEL = "kup.dev/node-test"
LEVEL = "pod-security.kubernetes.io/enforce"
# The most seconds for the test of a healthy node.
LONGEST_TEST = 5
# The most seconds for one command that reboots nodes. Without a limit, a broken node holds kup for up to 45 minutes.
REBOOT_LIMIT = 600


def is_step(event: dict, event_type: str, verb: str) -> bool:
    return event.get("type") == event_type and verb_of(event.get("step") or "") == verb


def seconds_of_tests(events: list[dict]) -> list[float]:
    """Returns how long each step `try node` took, if it has passed without a pause or a kill."""
    began: dict[str, int | None] = {}
    seconds = []
    for event in events:
        if event.get("type") == "run_started":
            began = {}
        elif event.get("type") == "run_resumed":
            began = dict.fromkeys(began)
        elif is_step(event, "attempt_started", "try-node"):
            began.setdefault(event["step"], event["at"])
        elif is_step(event, "step_done", "try-node") and (start := began.pop(event["step"], None)) is not None:
            seconds.append((event["at"] - start) / 1000)
    return seconds


def texts_of_tests(events: list[dict], field: str) -> list[str]:
    """Returns the `differences` or the `untested` of all tests."""
    return [text for event in events if event.get("type") == "node_tested" for text in event.get(field, [])]


def summary_of_tests(events: list[dict]) -> dict:
    """Returns the figures for the result of a row, or nothing if kup has tested no node."""
    if not any(event.get("type") == "node_tested" for event in events):
        return {}
    differences = texts_of_tests(events, "differences")
    return {
        "differences": len(differences),
        "difference_texts": differences,
        "untested": sorted(set(texts_of_tests(events, "untested"))),
        "longest_seconds": max(seconds_of_tests(events), default=None),
    }


def wait_until(is_met: Callable[[], object], seconds: int) -> bool:
    limit = time.monotonic() + seconds
    while not is_met():
        if time.monotonic() > limit:
            return False
        time.sleep(1)
    return True


def reboot_words(*nodes: str) -> list[str]:
    return ["std/node-reboot", "--set=always=true", "--set=which=" + ",".join(nodes)]


def start_reboot(trial, *nodes: str) -> int:
    return trial.kup("run", *reboot_words(*nodes), "--yes")


def abort_and_release(trial) -> None:
    """Ends the last run, and returns its nodes to service."""

    def enter(*words: str) -> int:
        # The lock of a killed kup lasts for a minute.
        limit = time.monotonic() + 150
        while (code := trial.kup(*words, "--yes")) == LOCKED and time.monotonic() < limit:
            time.sleep(10)
        return code

    enter("abort", "--why", "this part of the row is over")
    code = enter("run", "std/release")
    assert code == 0, f"std/release ends with {code}"


def expect_done(trial, code: int) -> None:
    """Expects that a reboot has ended well. Otherwise it ends the run, so that the next part can start."""
    if code != 0:
        causes = json.dumps(trial.status().get("causes"))
        abort_and_release(trial)
        raise AssertionError(f"the run ends with {code}: {causes}")
    trial.passed.append("std/node-reboot")


def pods_of_tests(cluster: Cluster) -> list[str]:
    return in_system(cluster, "get", "pods", "--selector", LABEL, "-o", "name").split()


def expect_no_pod(cluster: Cluster) -> None:
    # The kubelet needs a moment to end a pod that kup has deleted.
    assert wait_until(lambda: not pods_of_tests(cluster), 10), f"these pods stay: {pods_of_tests(cluster)}"


def restricted(trial, problems: Problems) -> None:
    cluster, node, first = trial.cluster, trial.cluster.workers[0], len(trial.events)
    # This level refuses new pods of CoreDNS, so the drain must not find one. The pod of kube-proxy outlasts a reboot.
    cluster.kubectl("drain", node, "--pod-selector=k8s-app=kube-dns", "--timeout=2m")
    in_system(cluster, "rollout", "status", "deployment/coredns", "--timeout=2m")
    cluster.kubectl("uncordon", node)

    cluster.kubectl("label", "--overwrite", "namespace", "kube-system", LEVEL + "=restricted")
    try:
        code = start_reboot(trial, node)
    finally:
        cluster.kubectl("label", "namespace", "kube-system", LEVEL + "-")

    events = trial.events[first:]
    untested = texts_of_tests(events, "untested")
    problems.expect(not untested, f"restricted: kup has not tested {untested}")
    expect_done(trial, code)
    assert seconds_of_tests(events), "the run has no step `try node`"
    expect_no_pod(cluster)


def refused(trial, problems: Problems) -> None:
    cluster, words, policy = trial.cluster, reboot_words(trial.cluster.workers[0]), HERE / "matrix/refuse-test-pod.yaml"

    def is_admitted() -> bool:
        pod = ["run", "trial", "--image=none", f"--labels={LABEL}=trial", "--dry-run=server"]
        return bool(cluster.call(HERE / "op", "kubectl", "-n", "kube-system", *pod, check=False))

    cluster.kubectl("apply", "-f", policy)
    try:
        assert wait_until(lambda: not is_admitted(), 30), "the policy does not refuse the pod"
        warnings = json.dumps(json.loads(cluster.kup("plan", *words).communicate()[0]).get("warnings"))
        problems.expect("cannot test" in warnings, f"refused: the plan warns only of {warnings}")
        kup = cluster.kup("run", *words, "--yes", as_text=True)
        screen = kup.communicate()[0]
    finally:
        cluster.kubectl("delete", "-f", policy)
        wait_until(is_admitted, 30)

    print(screen, flush=True)
    (cluster.folder / "refused.txt").write_text(screen)
    # The plan and the steps can have the same words, so only the text after the last step of the node counts.
    problems.expect("did not test" in screen.rpartition("uncordon")[2], "refused: the last screen does not say what is not tested")
    first = len(trial.events)
    trial.kup("show")
    problems.expect(texts_of_tests(trial.events[first:], "untested"), "refused: no event has `untested`")
    expect_done(trial, kup.returncode)


class KillAtPod:
    """Kills kup when the API reports a test pod. It uses a watch, because this pod exists for only two seconds."""

    def __init__(self, cluster: Cluster, after_reboot: bool) -> None:
        self.after_reboot = after_reboot
        self.kup: subprocess.Popen | None = None
        command = [HERE / "op", "kubectl", "-n", "kube-system", "get", "pods", "--selector", LABEL, "--watch", "-o", "name"]
        self.watch = subprocess.Popen(command, env=cluster.env, stdout=subprocess.PIPE)
        threading.Thread(target=self.kill, daemon=True).start()

    def see(self, event: dict, kup: subprocess.Popen) -> None:
        if not self.after_reboot or is_step(event, "step_done", "reboot"):
            self.kup = kup

    def kill(self) -> None:
        for _ in self.watch.stdout:
            if self.kup:
                self.kup.kill()


def kill_in_test(trial, problems: Problems, after_reboot: bool) -> None:
    cluster = trial.cluster
    # A pod of an earlier part would cause the kill at the wrong moment.
    in_system(cluster, "delete", "pods", "--selector", LABEL, "--timeout=1m")
    killer = trial.watcher = KillAtPod(cluster, after_reboot)
    try:
        code = start_reboot(trial, cluster.workers[0])
    finally:
        trial.watcher = None
        killer.watch.terminate()
        killer.watch.wait()

    if code != KILLED:
        expect_done(trial, code)
        raise AssertionError("the run has ended, and no test pod was seen")
    trial.pauses.append("kup was killed")
    problems.expect(pods_of_tests(cluster), f"no pod exists after the kill in the {'second' if after_reboot else 'first'} test")


def kill_and_resume(trial, problems: Problems, after_reboot: bool) -> None:
    kill_in_test(trial, problems, after_reboot)
    expect_done(trial, trial.kup("resume", "--yes"))
    expect_no_pod(trial.cluster)


def kill_and_release(trial, problems: Problems) -> None:
    kill_in_test(trial, problems, after_reboot=False)
    abort_and_release(trial)
    trial.passed.append("std/release")
    expect_no_pod(trial.cluster)


PARTS = {
    "restricted": restricted,
    "refused": refused,
    "kill-first": lambda trial, problems: kill_and_resume(trial, problems, after_reboot=False),
    "kill-second": lambda trial, problems: kill_and_resume(trial, problems, after_reboot=True),
    "kill-release": kill_and_release,
    "validate": lambda trial, _: trial.run("std/validate"),
}


def node_test(trial) -> None:
    """the test of a healthy node: with Pod Security, with a policy that refuses the pod, and with kills of kup"""
    problems, trial.limit = Problems(), REBOOT_LIMIT
    for name in trial.selected(PARTS):
        with problems.part(name):
            PARTS[name](trial, problems)

    seconds = seconds_of_tests(trial.events)
    problems.expect(max(seconds, default=0) <= LONGEST_TEST, f"the steps `try node` took {seconds} s")
    assert not problems.texts, "; ".join(problems.texts)
