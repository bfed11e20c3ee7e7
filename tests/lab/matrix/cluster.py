"""A cluster of the lab, with kup and with the probes that measure a run."""

import base64
import json
import os
import re
import subprocess
import threading
from pathlib import Path

HERE = Path(__file__).resolve().parent.parent


class Cluster:
    """Starts a cluster with these settings of env.sh. With IS_UP, it runs already. `with` stops it, unless KUP_LAB_KEEP is set."""

    def __init__(self, kup: Path, **settings: str) -> None:
        self.program = kup
        self.env = {**os.environ, **settings}
        names = ["CPS", "WORKERS", "LB", "REPO", "LAB", "CLUSTER", "SSH_CONFIG", "ADMIN_CONF", "PROBE_STOP", "LAYOUT", "ETCDS"]
        names += ["API", "RUN", "CONTAINERD", "CRICTL", "WEB", "WEB_LOCAL", "P"]
        line = f'. {HERE}/env.sh; printf "%s\\n" ' + " ".join(f'"${name}"' for name in names)
        self.vars = dict(zip(names, self.call("bash", "-c", line).splitlines()))
        self.planes, self.workers = self.vars["CPS"].split(), self.vars["WORKERS"].split()
        self.folder = Path(self.vars["LAB"], "log", "matrix-" + self.vars["CLUSTER"])

    def __enter__(self) -> "Cluster":
        self.call("rm", "-rf", self.folder)
        self.folder.mkdir(parents=True)
        if "IS_UP" not in self.env:
            self.call(HERE / "down.sh")
            self.call(HERE / "up.sh")
        return self

    def __exit__(self, *_: object) -> None:
        if "KUP_LAB_KEEP" not in self.env:
            self.call(HERE / "down.sh")

    def call(self, *command: object, text: str = "", check: bool = True) -> str:
        done = subprocess.run([str(word) for word in command], env=self.env, input=text, text=True, stdout=subprocess.PIPE, check=check)
        return done.stdout

    def kubectl(self, *words: str, text: str = "") -> str:
        return self.call(HERE / "op", "kubectl", *words, text=text)

    def on(self, node: str, line: str, text: str = "", check: bool = True) -> str:
        """Runs a command line on a node. Only a node with its own kernel needs ssh for this."""
        return self.call(HERE / "node.sh", "shell", node, "bash", "-c", line, text=text, check=check)

    def nodes(self) -> list[dict]:
        return json.loads(self.kubectl("get", "nodes", "-o", "json"))["items"]

    def kup(self, *words: str, as_text: bool = False) -> subprocess.Popen:
        """Starts kup, which prints JSON. With `as_text`, the pipe has all that a person would see."""
        options = [] if as_text else ["--json"]
        access = {"--ssh-config": self.vars["SSH_CONFIG"], "--state-dir": "state"}
        if Path(self.vars["RUN"], "sudo-password").exists():
            access |= {"--ssh-config": f"{self.vars['RUN']}/ssh_config", "--sudo-password": f"file({self.vars['RUN']}/sudo-password)"}
        # A command that kup has printed has these already.
        for name, value in access.items():
            options += [] if name in words else [name, value]
        if words[0] == "run" and self.vars["ETCDS"]:
            (self.folder / "hosts.toml").write_text("".join(f'[[host]]\nname = "{name}"\nroles = ["etcd"]\n' for name in self.vars["ETCDS"].split()))
            options += ["--hosts", "hosts.toml"]
        command = [HERE / "op", self.program, *words, *options]
        pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT if as_text else None}
        return subprocess.Popen(command, env=self.env, cwd=self.folder, text=True, **pipes)

    def systems(self) -> list[str]:
        """Returns the names of what the nodes run on, as the nodes report them."""
        found = set()
        for node in self.nodes():
            info = node["status"]["nodeInfo"]
            cgroups = "v2" if "cgroup2" in self.on(node["metadata"]["name"], "stat -fc %T /sys/fs/cgroup") else "v1"
            runtime = re.sub(r"(.*)://v?(\d+\.\d+).*", r"\1 \2", info["containerRuntimeVersion"])
            found |= {re.sub(r" GNU/Linux| \(.*", "", info["osImage"]), info["architecture"], runtime, "cgroups " + cgroups}
        return sorted(found)


class Probes:
    """Sends 20 requests a second to the web service, reads and writes through the API, and creates an object every two seconds."""

    def __init__(self, cluster: Cluster, api_clients: int, rate: int) -> None:
        self.cluster, self.created, self.stop = cluster, [], threading.Event()
        Path(cluster.vars["PROBE_STOP"]).unlink(missing_ok=True)
        web = [HERE / "probe.sh", "web", "10000", cluster.folder / "web.json"]
        self.web = subprocess.Popen(web, env=cluster.env, stdout=subprocess.PIPE) if cluster.workers else None
        clients = [HERE / "matrix/api_clients.py", str(api_clients), str(rate), cluster.vars["ADMIN_CONF"], cluster.folder / "api.jsonl", cluster.vars["PROBE_STOP"]]
        self.api = subprocess.Popen([HERE / "op", *clients], env=cluster.env, stdout=subprocess.PIPE)
        self.writer = threading.Thread(target=self.write, daemon=True)
        self.writer.start()

    def write(self) -> None:
        config, files = Path(self.cluster.vars["ADMIN_CONF"]).read_text(), []
        for option, key in [("cacert", "certificate-authority"), ("cert", "client-certificate"), ("key", "client-key")]:
            path = self.cluster.folder / option
            path.write_bytes(base64.b64decode(re.search(key + r"-data: ([\w+/=]+)", config)[1]))
            files += [f"--{option}", path]
        url = f"https://{self.cluster.vars['LB']}:6443/api/v1/namespaces/default/configmaps"
        body = json.dumps({"metadata": {"generateName": "written-"}})
        while not self.stop.wait(2):
            answer = self.cluster.call(HERE / "op", "curl", "-sfm5", *files, "--json", body, url, check=False)
            self.created += re.findall(r'"name": ?"(written-\w+)"', answer)

    def end(self) -> dict[str, int]:
        """Stops all of them. An object is lost if the API has confirmed it and does not have it."""
        self.stop.set()
        self.writer.join()
        Path(self.cluster.vars["PROBE_STOP"]).touch()
        web = json.loads(self.web.communicate()[0]) if self.web else {"requests": 0, "failed": 0}
        kept = self.cluster.kubectl("get", "configmaps", "-o", "jsonpath={.items[*].metadata.name}").split()
        lost = set(self.created) - set(kept)
        totals = {"requests": web["requests"], "failed_requests": web["failed"], "objects": len(self.created), "lost_objects": len(lost)}
        return totals | json.loads(self.api.communicate()[0])
