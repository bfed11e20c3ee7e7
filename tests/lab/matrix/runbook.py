"""The row with a user's runbook: packages, services, files, objects and a reboot, forwards and back."""

import subprocess
import time
from typing import Any

from cluster import HERE, Cluster
from control_plane import KILLED
from node_test import LOCKED
from on_change import on_change

# The unit `mode` copies a file at each boot, as a boot loader passes an argument to the kernel.
SET_UP = """set -e
echo 'deb [signed-by=/etc/apt/keyrings/kubernetes-apt-keyring.gpg] http://pkgs.k8s.lab/agents/ /' > /etc/apt/sources.list.d/agents.list
curl -fsS -o /root/old.deb http://pkgs.k8s.lab/agents/gone/old-agent_1.0-1_amd64.deb
dpkg --install /root/old.deb
rm /root/old.deb
echo old > /etc/mode
chmod 640 /etc/mode
cat > /etc/systemd/system/mode.service
systemctl enable --now mode old-agent"""
MODE = "[Service]\nType=oneshot\nExecStart=/bin/cp /etc/mode /run/mode\n[Install]\nWantedBy=multi-user.target\n"

STATE = """dpkg-query -W '-f=${Package} ${Version} ${db:Status-Status}\\n' | grep ' installed$'
systemctl show -p Id,ActiveState,UnitFileState old-agent new-agent
find /etc -printf '%p %y %m %u\\n' | sort
cat /etc/mode /run/mode"""


def state(cluster: Cluster, node: str) -> set[str]:
    """Returns the packages, services, files and objects, one line for each."""
    lines = cluster.on(node, STATE).replace("\nActiveState", " ").replace("\nUnitFileState", " ").splitlines()
    lines.append(cluster.kubectl("get", "node", node, "-o=jsonpath={.metadata.labels} {.spec.unschedulable}"))
    lines.append(cluster.kubectl("get", "namespace", "default", "-o=jsonpath={.metadata.annotations}"))
    lines.append(cluster.kubectl("-n", "kube-system", "get", "deployment", "coredns", "-o=jsonpath={.spec}"))
    return set(lines)


class KillAt:
    """Kills kup shortly after the first event of this type for this verb."""

    def __init__(self, kind: str, action: str, delay: float) -> None:
        self.wanted, self.delay = (kind, action), delay

    def see(self, event: dict, kup: subprocess.Popen, /) -> None:
        if (event.get("type"), event.get("action")) == self.wanted and kup.poll() is None:
            time.sleep(self.delay)
            kup.kill()
            kup.wait()


def killed_once(trial: Any, killer: KillAt, first: list[str], then: list[str]) -> None:
    trial.watcher = killer
    assert trial.kup(*first, "--yes") == KILLED, f"kup was not killed at {killer.wanted}"
    trial.watcher = None
    trial.pauses.append(f"kup was killed in `{first[0]}`, at `{killer.wanted[1]}`")

    # The lock of a killed kup lasts for a minute.
    limit = time.monotonic() + 150
    while (code := trial.kup(*then, "--yes")) == LOCKED and time.monotonic() < limit:
        time.sleep(10)
    assert code == 0, f"`kup {then[0]}` ends with {code}: {trial.status().get('causes')}"


def replace_agent(trial: Any) -> None:
    cluster, node = trial.cluster, trial.cluster.workers[0]
    before = {worker: state(cluster, worker) for worker in cluster.workers}

    killed_once(trial, KillAt("step_waiting", "ensure packages", 0), ["run", str(HERE / "matrix/runbook.kup")], ["resume"])
    cluster.on(node, "containerd config default | cmp - /etc/new-agent/runtime/defaults.toml")
    changed = "\n".join(state(cluster, node) - before[node])
    for part in ["new-agent 1.0-1", "agent-library 1.0-1", "/etc/moved", '"example.com/agent":"new"', "platform", '"revisionHistoryLimit":3']:
        assert part in changed, f"{part} is missing in: {changed}"
    assert cluster.on(node, "cat /run/mode; systemctl show --value -p LimitNOFILE new-agent").split() == ["new", "4096"]

    killed_once(trial, KillAt("undo_started", "reboot", 2), ["rollback"], ["rollback"])
    for worker, old in before.items():
        now = state(cluster, worker)
        assert now == old, f"{worker} has lost {old - now}, and has got {now - old}"
        assert cluster.on(worker, "cat /run/mode").strip() == "old", f"{worker} was not rebooted after the undo"
    trial.passed.append("runbook.kup")


def runbook(trial: Any) -> None:
    """runbooks without undos change packages, services, files and objects, and are rolled back, despite kills and a later edit"""
    cluster, parts = trial.cluster, {"on-change": on_change, "replace-agent": replace_agent}
    cluster.call(HERE / "extras.sh", "agents")
    for worker in cluster.workers:
        cluster.on(worker, SET_UP, text=MODE)
    for name in trial.selected(parts):
        parts[name](trial)
