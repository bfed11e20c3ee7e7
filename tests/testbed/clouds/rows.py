"""rows.py KUP FOLDER ADDRESS TOKEN COMMAND PROVIDER ROW: runs one row of the bench for clouds. clouds.sh starts it."""

import json
import signal
import sys
import threading
import time
from collections import Counter
from pathlib import Path

from aks import Aks
from api import Api
from bench import Bench
from eks import ADDONS, Eks
from gke import Gke
from kubelets import START
from kup_commands import BLOCKED, DONE, PAUSED, Command
from main import expect, fail, wait_until
from manifests import NAMESPACE, budget, template, workload
from provider import GROUPS, Provider

# In seconds: more than the time between two of kup's questions to a provider.
POLL = 25

BUDGETS = f"/apis/policy/v1/namespaces/{NAMESPACE}/poddisruptionbudgets"

# What the plan must say about a budget that blocks, and the cause that a failed operation must show.
BUDGET_RULES = {Eks: "EKS gives up", Gke: "GKE deletes its pods", Aks: "AKS gives up"}
BUDGET_CAUSES = {Eks: "PodEvictionFailure", Aks: "failed when evicting pod ledger-"}


def expect_text(said: str, text: str, problem: str) -> None:
    expect(text in " ".join(said.split()), f"{problem}:\n{said}")


def last_screen(said: str) -> str:
    """Returns what kup prints after the events of a run. The plan and the events name applications too."""
    return said[said.rindex(" - finished ") :]


def expect_one_request_each(bench: Bench) -> None:
    requests = Counter(bench.provider.requested)
    expect(set(requests.values()) == {1}, f"kup has asked for an upgrade more than once: {requests}")


def plain(bench: Bench) -> None:
    """The database starts so slowly that the provider is done first. A cache has one pod, with data in an emptyDir."""
    bench.deploy(workload("Deployment", template("cache", "/data"), 1))
    bench.nodes.start_time = lambda app, node: 2 * POLL if app == "db" and bench.provider.is_new(node) else START

    expect_text(bench.plan().ends_with(BLOCKED), "shop/cache", "the plan does not ask about the emptyDir")
    answer = ("--set", "emptydir=delete")
    said = bench.plan(*answer).ends_with(DONE)
    expect_text(said, "shop/cache", "the plan does not name the application that stops")
    expect("cannot find this resource" not in said, f"the rehearsal of the plan has stopped:\n{said}")
    lines = bench.plan(*answer, "--json").ends_with(DONE).splitlines()
    plan = json.loads(next(line for line in lines if line.startswith("{")))
    expect(not bench.provider.requested, "a plan has started an upgrade")

    bench.check_end(bench.run(*answer))
    expect_one_request_each(bench)

    forecast = {impact["application"]: impact["at_worst"] for impact in plan["applications"]}
    for app, replicas in bench.wanted.items():
        lowest, at_worst = bench.observer.lowest[app], forecast.get(f"shop/{app}", replicas)
        expect(lowest >= at_worst, f"{app} had {lowest} ready pods, and the forecast was {at_worst} at worst")
    if isinstance(bench.provider, Eks):
        for addon, (_, default) in ADDONS.items():
            expect(bench.provider.versions[addon] == default, f"the add-on {addon} is not upgraded")


def crash(bench: Bench) -> None:
    """The database crashes on the new nodes of each group, until the operator repairs it there."""
    repaired: set[str] = set()
    provider = bench.provider
    bench.nodes.crashes = lambda app, node: app == "db" and provider.is_new(node) and provider.made[node][0] not in repaired

    # The first pause holds back the second group. The second one holds back the end.
    command = bench.run("--set", "recovery_timeout=20s")
    for groups in (1, 2):
        command.wait()
        bench.check_promise()
        said = command.ends_with(PAUSED)
        expect(len(bench.begun) == groups, f"kup has paused after {len(bench.begun)} groups, not {groups}:\n{said}")
        expect(bench.lacking() == ["db"], f"{bench.lacking()} lack pods at the pause")
        expect_text(last_screen(said), "shop/db", "the pause does not name the database")
        for claim in ("Upgraded", "All workloads are fully available"):
            expect(claim not in said, f"kup says `{claim}` while db lacks a pod:\n{said}")

        repaired.add(bench.begun[-1][0])
        command = bench.resume()

    bench.check_end(command)
    expect_one_request_each(bench)


def blocking_budget(bench: Bench) -> None:
    """A budget allows no eviction. The plan must find it. Then it appears too late for all checks, and meets the provider's rule."""
    provider = bench.provider
    bench.deploy(workload("Deployment", template("ledger", nodeSelector={provider.label: "back"}), 1))
    # Its outage must be long enough for a measurement.
    bench.nodes.start_time = lambda app, _: POLL if app == "ledger" else START
    add_budget(bench)

    said = bench.plan().ends_with(BLOCKED)
    expect_text(said, "shop/ledger", "the plan does not name the budget")
    expect_text(said, BUDGET_RULES[type(provider)], "the plan does not say what the provider does with the budget")
    bench.run().ends_with(BLOCKED)
    expect(not provider.requested, "a blocked run has started an upgrade")
    bench.api.send("DELETE", f"{BUDGETS}/ledger")

    def add_budget_once(group: str) -> None:
        bench.note_start(group)
        if group == "back" and provider.requested.count(group) == 1:
            add_budget(bench)

    provider.before_group = add_budget_once
    if provider.forces:
        check_forced_drain(bench, bench.run())
    else:
        check_failed_drain(bench, bench.run())


def add_budget(bench: Bench) -> None:
    bench.api.create(budget("ledger", minAvailable=1))
    wait_until("the budget has a status", lambda: bench.api.send("GET", f"{BUDGETS}/ledger")["status"]["currentHealthy"])


def check_forced_drain(bench: Bench, command: Command) -> None:
    said = bench.check_end(command)
    expect(bench.observer.lowest["ledger"] == 0, "the provider has not deleted the protected pod")
    expect_text(last_screen(said), "shop/ledger", "the last screen hides the outage of ledger")
    expect_one_request_each(bench)


def check_failed_drain(bench: Bench, command: Command) -> None:
    said = command.ends_with(PAUSED)
    expect(bench.observer.lowest["ledger"] == 1, "ledger has lost the pod that its budget protects")
    expect(bench.provider.requested[-1] == "back", f"kup has continued after the failure: {bench.provider.requested}")
    expect_text(last_screen(said), BUDGET_CAUSES[type(bench.provider)], "the pause does not show the provider's cause")
    expect_one_request_each(bench)

    bench.api.send("DELETE", f"{BUDGETS}/ledger")
    bench.check_end(bench.resume())


def kill(bench: Bench) -> None:
    """kup is killed after the first node of the first group. The provider's operation lasts until the next kup has seen it."""
    has_replaced = threading.Event()
    may_continue = threading.Event()

    def hold(_: str) -> None:
        has_replaced.set()
        may_continue.wait()

    bench.provider.after_node = hold
    first = bench.run()
    wait_until("the provider has replaced a node", lambda: has_replaced.is_set() or first.has_ended())
    expect(not first.has_ended(), f"kup has ended before the first group:\n{first.output()}")
    first.process.kill()
    first.wait()

    # A command of the killed kup may still be running. Its calls must not count as those of the next one.
    time.sleep(POLL / 2)
    calls = bench.provider.calls
    second = bench.resume()
    wait_until("kup asks the provider", lambda: bench.provider.calls > calls or second.has_ended())
    time.sleep(POLL)
    expect(not second.has_ended(), f"kup does not follow the running operation:\n{second.output()}")
    may_continue.set()

    second.wait()
    expect_one_request_each(bench)
    bench.check_end(second)
    expect(len(bench.begun) == len(GROUPS), f"the provider has begun these groups: {bench.begun}")


PROVIDERS: dict[str, type[Provider]] = {"eks": Eks, "gke": Gke, "aks": Aks}
ROWS = {"plain": plain, "crash": crash, "budget": blocking_budget, "kill": kill}


def main(program: str, folder: str, address: str, token: str, command: str, provider: str, row: str) -> None:
    bench = Bench(Api(address, token), PROVIDERS[provider], program, Path(command), Path(folder))
    ROWS[row](bench)
    counts = [f"{app} {bench.observer.lowest[app]} of {replicas}" for app, replicas in bench.wanted.items()]
    print(f"the fewest ready pods: {', '.join(counts)}")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    threading.excepthook = fail
    main(*sys.argv[1:])
