"""A mock of a Windows worker: its files, its login through the real sshd, and what its kubelet reports."""

import hashlib
import shlex
import subprocess
import time
from pathlib import Path

from api import Api, later
from kubelets import now
from nodes import Nodes

MOCKS = Path(__file__).with_name("mocks")
NAME = "win1"
OLD = "v1.33.5"
NEW = "v1.34.3"

# Each kind of script gets this folder as an argument. It has characters that mean something in PowerShell.
PROGRAMS = "C:\\k it's \u2019 $(exit 9); #@a --%"
CONFIG = "C:\\var\\lib\\kubelet\\config.yaml"

# It is so long that kup writes it in several parts.
OLD_CONFIG = ("kind: KubeletConfiguration\r\n" + "# \"it's\" \u2019 `n $(exit 9) ); exit\r\n" * 40).encode()


def program(name: str, version: str) -> bytes:
    return (MOCKS / f"{name}.exe").read_text().replace("@VERSION@", version).encode()


class Worker:
    def __init__(self, api: Api, nodes: Nodes, folder: Path, pwsh: str) -> None:
        self.api = api
        self.nodes = nodes
        self.root = folder / NAME
        self.create_files()
        self.ssh_config = self.create_login(pwsh)

        nodes.add(NAME, {}, {"operatingSystem": "windows", "kubeletVersion": OLD, "machineID": NAME})
        later(0, self.report)

    def file(self, path: str) -> Path:
        """On Linux, .NET and the programs take a whole path of Windows for the name of a file in the current folder."""
        return self.root / "files" / path

    def create_files(self) -> None:
        (self.root / "files").mkdir(parents=True)
        (self.root / "service").write_text(f"Running {OLD}")
        self.file(CONFIG).write_bytes(OLD_CONFIG)
        self.file(f"{PROGRAMS}\\StartKubelet.ps1").write_text('$cmd = "kubelet.exe --v=2"\r\n')

        # PowerShell itself looks for a path in the drive, so the drive has links to the same files.
        in_drive = self.root / "drive" / PROGRAMS.removeprefix("C:\\")
        in_drive.mkdir(parents=True)
        for name in ("kubeadm", "kubelet"):
            for file in (f"{name}.exe", f"{name}.kup.exe", f"{name}.previous.exe"):
                (in_drive / file).symlink_to(self.file(f"{PROGRAMS}\\{file}"))
            (in_drive / f"{name}.exe").write_bytes(program(name, OLD))
            (in_drive / f"{name}.exe").chmod(0o755)

    def create_login(self, pwsh: str) -> Path:
        """Returns a configuration for ssh, which starts an sshd for each connection."""
        root = self.root
        for key in ("host", "user"):
            subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", root / key], check=True)
        (root / "known").write_text(f"{NAME} {(root / 'host.pub').read_text()}")

        env = {"NODE": root, "HOME": root, "MOCKS": MOCKS, "PWSH": pwsh, "PROGRAMS": PROGRAMS, "PATH": f"{MOCKS}:/usr/bin:/bin"}
        variables = " ".join(shlex.quote(f"{name}={value}") for name, value in env.items())
        (root / "login").write_text(f'#!/bin/sh\nexec env -i {variables} LANG=C.UTF-8 cmd.exe "$SSH_ORIGINAL_COMMAND"\n')
        (root / "login").chmod(0o755)

        server = [f"HostKey {root}/host", f"AuthorizedKeysFile {root}/user.pub", "StrictModes no", f"ForceCommand {root}/login"]
        (root / "sshd_config").write_text("\n".join(server))
        client = [
            "User root",
            f"ProxyCommand /usr/sbin/sshd -i -f {root}/sshd_config",
            f"HostKeyAlias {NAME}",
            f"UserKnownHostsFile {root}/known",
            f"IdentityFile {root}/user",
            "IdentitiesOnly yes",
        ]
        (root / "ssh_config").write_text("\n".join(client))
        return root / "ssh_config"

    def publish(self) -> str:
        """Puts the new release into a folder, and returns its address."""
        releases = self.root / "releases"
        folder = releases / NEW / "bin/windows/amd64"
        folder.mkdir(parents=True, exist_ok=True)
        for name in ("kubeadm", "kubelet"):
            (folder / f"{name}.exe").write_bytes(program(name, NEW))
            (folder / f"{name}.exe.sha256").write_text(hashlib.sha256(program(name, NEW)).hexdigest())
        return releases.as_uri()

    def service(self) -> str:
        """Returns the state of the service, and the version that it runs."""
        return (self.root / "service").read_text()

    def report(self) -> None:
        """Only a running kubelet renews its lease and reports its version."""
        while True:
            state, _, version = self.service().partition(" ")
            if state == "Running":
                self.nodes.silent.discard(NAME)
                ready = {"type": "Ready", "status": "True", "lastHeartbeatTime": now()}
                status = {"nodeInfo": {"kubeletVersion": version}, "conditions": [ready]}
                self.api.send("PATCH", f"/api/v1/nodes/{NAME}/status", {"status": status})
            else:
                self.nodes.silent.add(NAME)
            time.sleep(1)
