"""The part `on-change` of the scenario `runbook`: a package check, a diff, a restart on change, an undo conflict and secrets."""

import json
import shlex
from typing import Any

from cluster import HERE, Cluster
from node_test import is_step
from package_sources import BLOCKED

PLAYBOOK = str(HERE / "matrix/on-change.kup")
UNDO_FAILED = 6
CONFIG = "/etc/agent.conf"
OLD, NEW, EDIT = "# agent\nTHREADS=2\nLOG=info\n", "# agent\nTHREADS=8\nLOG=info\n", "OWNER=colleague\n"
SET_UP = rf"""set -e
cat > {CONFIG}
chmod 640 {CONFIG}
mkdir -p /etc/systemd/system/old-agent.service.d
printf '[Service]\nEnvironmentFile={CONFIG}\n' > /etc/systemd/system/old-agent.service.d/config.conf
systemctl daemon-reload
systemctl restart old-agent"""

KEY, PIN = "key-7c1f09be", "pin-52ad6e30"
SET_UP_SECRETS = f"""set -e
umask 077
echo {KEY} > /root/agent.key
echo {PIN} > /root/agent.pin
mkdir -p /etc/agent.d
echo old | tee /etc/agent.d/a.conf > /etc/agent.d/b.conf"""


def process(cluster: Cluster, node: str) -> str:
    return cluster.on(node, "systemctl show --value -p MainPID old-agent").strip()


def expect_config(cluster: Cluster, node: str, text: str) -> None:
    """Expects that the file has this text and its original mode, and that the service runs with it."""
    found = cluster.on(node, f"cat {CONFIG}; stat -c %a {CONFIG}")
    assert found == text + "640\n", f"{CONFIG} on {node} is {found!r}"
    environment = cluster.on(node, f"cat /proc/{process(cluster, node)}/environ").split("\0")
    assert set(text.splitlines()[1:]) <= set(environment), f"the agent on {node} runs with {environment}"


def expect_plan(cluster: Cluster, option: str, code: int, part: str) -> None:
    kup = cluster.kup("plan", PLAYBOOK, option, as_text=True)
    screen = kup.communicate()[0]
    print(screen, flush=True)
    assert kup.returncode == code and part in screen, f"`kup plan {option}` exits with {kup.returncode}, and must print {part!r}"


def disturbed_by_run(trial: Any) -> list[str]:
    """Runs the playbook, and returns the workers that it has restarted the agent on, or evicted a pod from."""
    cluster = trial.cluster

    def running(node: str) -> set[str]:
        pods = cluster.kubectl("get", "pods", "--field-selector", f"spec.nodeName={node}", "-o", "name")
        return {process(cluster, node), *pods.split()}

    before = {node: running(node) for node in cluster.workers}
    code = trial.start(PLAYBOOK)
    assert code == 0, f"kup exits with {code}: {trial.status().get('causes')}"
    return [node for node in cluster.workers if before[node] - running(node)]


def secrets_and_patterns(trial: Any) -> None:
    """Runs and rolls back `read secret`, a template with a secret, `sensitive`, and `keeps` with a pattern."""
    cluster = trial.cluster
    for worker in cluster.workers:
        cluster.on(worker, SET_UP_SECRETS)

    def expect_files(listing: str, files: list[str]) -> None:
        for worker in cluster.workers:
            found = cluster.on(worker, f"cd /etc/agent.d && for f in $({listing}); do echo $f $(stat -c %a $f) $(cat $f); done")
            assert found.splitlines() == files, f"/etc/agent.d on {worker} contains {found!r}"

    code = trial.start(str(HERE / "matrix/secrets.kup"))
    assert code == 0, f"kup exits with {code}: {trial.status().get('causes')}"
    expect_files("ls", ["a.conf 600 new", "c.conf 600 old", f"login 600 key={KEY}"])

    run = trial.status()["run"]
    code = trial.kup("rollback", run, "--yes")
    assert code == 0, f"the rollback exits with {code}"
    expect_files("ls -A", ["a.conf 600 old", "b.conf 600 old"])

    files = [path for path in (cluster.folder / "state/runs" / run).rglob("*") if path.is_file()]
    stored = "".join(path.read_text(errors="replace") for path in files)
    assert "(sensitive output)" in stored, "the journal lacks the sensitive step"
    for secret in (KEY, PIN):
        assert secret not in stored + json.dumps(trial.events), f"kup has stored or printed {secret}"
    trial.passed.append("secrets.kup")


def on_change(trial: Any) -> None:
    cluster, node = trial.cluster, trial.cluster.workers[0]
    for worker in cluster.workers:
        cluster.on(worker, SET_UP, text=OLD if worker == node else NEW)

    expect_plan(cluster, "--set=package=new-agnet", BLOCKED, "package@new-agnet")
    expect_plan(cluster, "--set=package=new-agent", 0, "new-agent")
    expect_plan(cluster, "--diff", 0, " # agent\n-THREADS=2\n+THREADS=8\n LOG=info\n")
    expect_config(cluster, node, OLD)

    assert disturbed_by_run(trial) == [node], f"the first run must disturb only {node}"
    run = trial.status()["run"]
    expect_config(cluster, node, NEW)
    first = len(trial.events)
    assert not disturbed_by_run(trial), "the second run has drained a node or restarted an agent"
    assert not any(is_step(event, "work_found", "drain") for event in trial.events[first:]), "the second run has drained an empty node"

    cluster.on(node, f"cat >> {CONFIG}", text=EDIT)
    code = trial.kup("rollback", run, "--yes")
    status = json.loads(cluster.kup("status", run).communicate()[0])
    assert code == UNDO_FAILED and f"{CONFIG} on {node} was edited" in str(status), f"the rollback exits with {code}, and must report the conflict"
    assert cluster.on(node, f"cat {CONFIG}") == NEW + EDIT, "the undo has destroyed a later edit"
    trial.pauses.append("an undo conflict")

    retry = next(command for command in status["next"] if command.startswith("kup retry"))
    code = trial.kup(*shlex.split(retry)[1:])
    assert code == 0, f"`kup retry` exits with {code}"
    assert EDIT in cluster.on(node, "cat /var/lib/kup/backups/*/undone/*/etc/agent.conf"), "the edited file was not saved"
    for worker in cluster.workers:
        expect_config(cluster, worker, OLD if worker == node else NEW)
    trial.expect(trial.old)
    trial.passed.append("on-change.kup")
    secrets_and_patterns(trial)
