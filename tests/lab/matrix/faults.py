"""One fault at a random moment of a run."""

import random
import shlex
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from cluster import HERE, Cluster

KINDS = ["power loss", "lost connection", "full disk", "dead mirror", "killed kup"]
# How long a fault lasts, in seconds.
DURATION = 45


class Fault:
    """The seed selects the kind, a step of the run, and a delay after the start of this step. The node of this step is hit."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        dice = random.Random(seed)
        self.cluster, self.kind = cluster, KINDS[seed % len(KINDS)]
        self.nodes = cluster.planes + cluster.workers
        # An upgrade begins work in at least six steps on each node.
        self.steps_left, self.delay = dice.randint(1, 6 * len(self.nodes)), dice.uniform(0, 5)
        self.step, self.hitting = None, None

    def see(self, event: dict, kup: subprocess.Popen) -> None:
        nodes = [part for part in event.get("step", "").split("/") if part in self.nodes]
        if event.get("type") != "work_began" or not nodes:
            return
        self.steps_left -= 1
        if self.steps_left == 0:
            self.step = event["step"]
            self.hitting = ThreadPoolExecutor().submit(self.hit, nodes[0], kup)

    def hit(self, node: str, kup: subprocess.Popen) -> None:
        time.sleep(self.delay)
        print(f"fault: {self.kind} at {self.step}", flush=True)
        if self.kind == "killed kup":
            assert kup.poll() is None, "kup has ended already"
            return kup.kill()
        if self.kind == "power loss":
            self.cluster.call(HERE / "node.sh", "kill", node)
            time.sleep(DURATION)
            self.cluster.call(HERE / "node.sh", "start", node)
            return time.sleep(30)
        ssh = "INPUT -p tcp --dport 22 -j REJECT --reject-with tcp-reset"
        # The load balancer connects from the mirror's address, so a rule without the port would also cut off the API server.
        mirror = f"OUTPUT -d {self.cluster.vars['REPO']} -p tcp --dport 80 -j REJECT"
        begin, end = {
            "lost connection": (f"iptables -I {ssh} && {{ pkill -KILL -f 'sshd(-session)?:[ ]root'; true; }}", f"iptables -D {ssh}"),
            "dead mirror": (f"iptables -I {mirror}", f"iptables -D {mirror}"),
            "full disk": ("fallocate -l $(df --output=avail -B1 / | tail -1) /full; ! head -c 100M /dev/zero >> /full", "rm /full"),
        }[self.kind]
        # The node ends the fault itself, also if this script is stopped.
        script = f"sleep 0.5; {begin} && touch /run/fault; sleep {DURATION}; {end}"
        self.cluster.on(node, "systemd-run --quiet sh -c " + shlex.quote(script.replace("$", "$$")))
        time.sleep(DURATION + 5)
        self.cluster.on(node, "test -e /run/fault")

    def wait(self) -> bool:
        """Waits until the fault is over. Returns whether it has happened."""
        return self.problem() is None

    def problem(self) -> object:
        return self.hitting.exception() if self.hitting else "the run has ended before it"
