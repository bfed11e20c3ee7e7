"""The row `gpu`: a node with GPUs comes last, and stays cordoned while its devices are missing."""

import json
import time
from concurrent.futures import ThreadPoolExecutor

from cluster import HERE, Cluster
from control_plane import PAUSED
from node_faults import is_cordoned
from node_test import REBOOT_LIMIT, expect_done, is_step, start_reboot, wait_until
from own_steps import Problems
from way_out import node_object

NODE, OTHER = "w1", "w2"
SWITCH = "/var/lib/gpu-plugin"
# For how many seconds the devices are missing. The late plugin has the same delay.
MISSING = {"late": 45, "broken": 60}


class Plugin:
    """Offers the devices through the device plugin of the lab."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    def has_devices(self) -> bool:
        return node_object(self.cluster, NODE)["status"]["allocatable"].get("example.com/gpu", "0") != "0"

    def install(self) -> None:
        self.cluster.call(HERE / "extras.sh", "gpu")
        self.cluster.on(NODE, f"ctr -n k8s.io images import /srv/gpu-plugin.tar && rm -f {SWITCH}/*")
        self.cluster.kubectl("apply", "-f", HERE / "matrix/gpu-plugin.yaml")

    def spoil(self, state: str) -> None:
        self.cluster.on(NODE, f"touch {SWITCH}/{state}")

    def repair(self, state: str) -> None:
        self.cluster.on(NODE, f"rm {SWITCH}/{state}")
        if state == "broken":
            # A new pod does not wait for the back-off of the old one.
            self.cluster.kubectl("-n", "gpu-operator", "delete", "pods", "--all", "--timeout=1m")

    def remove(self) -> None:
        self.cluster.kubectl("delete", "-f", HERE / "matrix/gpu-plugin.yaml", "--ignore-not-found", "--timeout=2m")
        # With its checkpoint, the kubelet would report the devices as unhealthy for five minutes.
        self.cluster.on(NODE, "systemctl stop kubelet; rm -f /var/lib/kubelet/device-plugins/*checkpoint; systemctl start kubelet")
        assert wait_until(lambda: not self.has_devices(), 60), f"{NODE} keeps the devices of the plugin"
        # The node can be NotReady for a moment after the start of its kubelet.
        time.sleep(10)
        self.cluster.kubectl("wait", "--for=condition=Ready", f"node/{NODE}", "--timeout=1m")


class Slice:
    """Offers the devices through DRA. The row creates the ResourceSlice in place of a driver."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster

    def has_devices(self) -> bool:
        return bool(self.cluster.kubectl("get", "resourceslice", "gpus", "--ignore-not-found", "-o", "name"))

    def install(self) -> None:
        spec = {"driver": "gpu.example.com", "nodeName": NODE, "devices": [{"name": "gpu-0"}, {"name": "gpu-1"}]}
        spec["pool"] = {"name": NODE, "generation": 1, "resourceSliceCount": 1}
        gpus = {"apiVersion": "resource.k8s.io/v1", "kind": "ResourceSlice", "metadata": {"name": "gpus"}, "spec": spec}
        self.cluster.kubectl("apply", "-f", "-", text=json.dumps(gpus))

    def spoil(self, _: str) -> None:
        """The kubelet removes the slices of its node at its start."""

    def repair(self, _: str) -> None:
        self.install()

    def remove(self) -> None:
        self.cluster.kubectl("delete", "resourceslice", "gpus", "--ignore-not-found")


def reboot_without_devices(trial, name: str, source: Plugin | Slice, problems: Problems) -> None:
    cluster, state, first = trial.cluster, name.split("-")[1], len(trial.events)
    assert wait_until(source.has_devices, 120), f"{NODE} gets no devices"
    source.spoil(state)
    # One run shows the order, so the other one saves a reboot.
    nodes = [NODE, OTHER] if state == "late" else [NODE]
    cordons: list[bool] = []

    def are_back() -> bool:
        # In this order, an uncordon after the return of the devices never counts as too early.
        cordoned = is_cordoned(cluster, NODE)
        if source.has_devices():
            return True
        cordons.append(cordoned)
        return False

    with ThreadPoolExecutor(1) as thread:
        run = thread.submit(start_reboot, trial, *nodes)
        wait_until(lambda: run.done() or not source.has_devices(), REBOOT_LIMIT)
        gone_at = time.monotonic()
        wait_until(are_back, MISSING[state])
        source.repair(state)
        problems.expect(wait_until(are_back, 120), f"{name}: the devices do not come back")
        seconds = round(time.monotonic() - gone_at)
        code = run.result()

    events = trial.events[first:]
    order = [event["node"] for event in events if is_step(event, "step_done", "reboot")]
    waits = {event["action"] for event in events if event.get("type") == "step_waiting" and event["node"] == NODE}
    trial.figures[name] = {"missing_seconds": seconds, "order": order, "waited_in": sorted(waits)}
    problems.expect(order == nodes[::-1], f"{name}: the order of the reboots is {order}")
    problems.expect(seconds >= MISSING[state] / 2, f"{name}: the devices were missing for only {seconds} s")
    problems.expect(all(cordons), f"{name}: {NODE} was not cordoned while its devices were missing")

    # kup may pause for a broken driver, but it must wait for a late one.
    if code == PAUSED and state == "broken":
        trial.pauses.append(f"the devices are missing in {name}")
        code = trial.kup("resume", "--yes")
    expect_done(trial, code)
    assert not is_cordoned(cluster, NODE), f"{NODE} is still cordoned at the end"


def gpu(trial) -> None:
    """w1 has GPUs that are late or broken after a reboot, from a device plugin and through DRA"""
    problems, trial.limit = Problems(), REBOOT_LIMIT
    names = trial.selected(["plugin-late", "plugin-broken", "dra-late", "dra-broken"])
    for kind, source in {"plugin": Plugin(trial.cluster), "dra": Slice(trial.cluster)}.items():
        if own := [name for name in names if name.startswith(kind)]:
            with problems.part(kind):
                source.install()
                for name in own:
                    with problems.part(name):
                        reboot_without_devices(trial, name, source, problems)
            with problems.part(f"after {kind}"):
                source.remove()
    assert not problems.texts, "; ".join(problems.texts)
