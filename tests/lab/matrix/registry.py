"""A real image registry on its own host in the lab network. It needs the Debian packages docker-registry and skopeo."""

import json
import shutil
import subprocess
from functools import partial
from typing import Self

from cluster import HERE, Cluster
from container_runtime import CONFIGURATION
from node_test import wait_until

PLAIN_HTTP = '[plugins."io.containerd.grpc.v1.cri".registry.mirrors."{0}"]\nendpoint = ["http://{0}"]\n'


class Registry:
    """Runs while the `with` block lasts."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.host = "r" + cluster.vars["CLUSTER"]
        self.address = cluster.call("bash", "-c", f". {HERE}/env.sh; node_ip {self.host}").strip() + ":5000"
        self.on_host = ["nsenter", f"--net=/run/netns/kup-{self.host}"]
        self.storage = cluster.folder / "registry"

    def __enter__(self) -> Self:
        cluster = self.cluster
        for node in cluster.planes + cluster.workers:
            if self.address not in cluster.on(node, f"cat {CONFIGURATION}"):
                cluster.on(node, f"cat >> {CONFIGURATION} && systemctl restart containerd", text=PLAIN_HTTP.format(self.address))
        cluster.call(HERE / "net.sh", "detach", self.host)
        cluster.call(HERE / "net.sh", "attach", self.host)
        # The registry of an earlier scenario had another MAC address.
        for node in cluster.planes + cluster.workers:
            cluster.on(node, f"ip neigh flush to {self.address.split(':')[0]}")

        storage = {"filesystem": {"rootdirectory": str(self.storage)}, "delete": {"enabled": True}}
        configuration = cluster.folder / "registry.json"
        configuration.write_text(json.dumps({"version": "0.1", "storage": storage, "http": {"addr": self.address}}))
        with open(cluster.folder / "registry.log", "w") as log:
            self.server = subprocess.Popen([*self.on_host, "docker-registry", "serve", configuration], stdout=log, stderr=log)
        ping = partial(cluster.call, *self.on_host, "curl", "-sfm2", f"http://{self.address}/v2/", check=False)
        assert wait_until(ping, 30), f"the registry does not answer; see {log.name}"
        return self

    def __exit__(self, *_: object) -> None:
        self.server.terminate()
        self.server.wait()
        self.cluster.call(HERE / "net.sh", "detach", self.host)
        shutil.rmtree(self.storage, ignore_errors=True)

    def image(self, name: str) -> str:
        return f"{self.address}/{name}:1"

    def push(self, name: str, binary: str, *layers: str) -> str:
        """Pushes an image that runs a binary of the lab, and returns its reference. `layers` are as for images.py."""
        image, archive = self.image(name), self.cluster.folder / "image.tar"
        entrypoint = f"bin:{self.cluster.vars['LAB']}/bin/{binary}:/{name}"
        self.cluster.call("python3", HERE / "images.py", archive, f"{image}={','.join([*layers, entrypoint])}")
        self.cluster.call(*self.on_host, "skopeo", "copy", "--dest-tls-verify=false", f"docker-archive:{archive}", f"docker://{image}")
        archive.unlink()
        return image

    def delete(self, name: str) -> None:
        self.cluster.call(*self.on_host, "skopeo", "delete", "--tls-verify=false", f"docker://{self.image(name)}")

    def limit(self, megabits: int) -> None:
        """Limits the bandwidth of all pulls together."""
        self.cluster.call(*self.on_host, *f"tc qdisc replace dev eth0 root tbf rate {megabits}mbit burst 1mb latency 100ms".split())
