#!/usr/bin/env python3
"""packaging/image.py KUP FILE: writes a container image with the program KUP, without a container engine.

FILE is an OCI layout with the index of `docker save`, so docker, podman and skopeo can read it. The image has ssh,
busybox and the certificates of this machine, which needs the packages openssh-client, busybox-static and
ca-certificates.
"""
import gzip
import hashlib
import io
import json
import pathlib
import platform
import re
import shutil
import subprocess
import sys
import tarfile
import time

CERTIFICATES = "/etc/ssl/certs/ca-certificates.crt"
TEXTS = {
    "etc/passwd": "root:x:0:0:root:/root:/bin/sh\n",
    "etc/group": "root:x:0:\n",
    "etc/nsswitch.conf": "hosts: files dns\n",
}


def program(name):
    """Returns the path of a program on this machine."""
    return shutil.which(name) or sys.exit(f"`{name}` not found: install it first")


def libraries(path):
    """Returns the shared libraries of a program. A static program has none."""
    found = subprocess.run(["ldd", path], capture_output=True, text=True).stdout
    if "not found" in found:
        sys.exit(f"{path} needs a library that is missing:\n{found}")
    return re.findall(r"(/\S+) \(0x", found)


def read(path):
    with open(path, "rb") as file:
        return file.read()


def add(archive, name, content=b"", **fields):
    """Adds a file with the mode 644, or something else that `fields` describe."""
    entry = tarfile.TarInfo(name)
    entry.size = len(content)
    for field, value in fields.items():
        setattr(entry, field, value)
    archive.addfile(entry, io.BytesIO(content))


def layer(kup):
    """Returns the files of the image as a tar archive."""
    busybox = program("busybox")
    programs = {"usr/bin/kup": kup, "usr/bin/ssh": program("ssh"), "bin/busybox": busybox}
    needed = {library.lstrip("/"): library for path in programs.values() for library in libraries(path)}
    links = set(subprocess.check_output([busybox, "--list-full"], text=True).split()) - set(programs)
    certificates = CERTIFICATES.lstrip("/")
    files = [*TEXTS, certificates, *programs, *needed, *links]
    folders = {str(folder) for name in files for folder in pathlib.PurePath(name).parents} - {"."}
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        # Without these entries, older versions of Docker create folders that only root can read.
        for name in sorted(folders):
            add(archive, name, type=tarfile.DIRTYPE, mode=0o755)
        add(archive, "root", type=tarfile.DIRTYPE, mode=0o700)
        add(archive, "tmp", type=tarfile.DIRTYPE, mode=0o1777)
        for name, content in TEXTS.items():
            add(archive, name, content.encode())
        add(archive, certificates, read(CERTIFICATES))
        for name, path in (programs | needed).items():
            add(archive, name, read(path), mode=0o755)
        for name in sorted(links):
            add(archive, name, type=tarfile.SYMTYPE, linkname="/bin/busybox")
    return output.getvalue()


def blob(archive, kind, content):
    """Adds a part of the image, and returns its descriptor and its path."""
    digest = hashlib.sha256(content).hexdigest()
    path = f"blobs/sha256/{digest}"
    add(archive, path, content)
    media_type = f"application/vnd.oci.image.{kind}"
    return {"mediaType": media_type, "digest": f"sha256:{digest}", "size": len(content)}, path


def text(value):
    return json.dumps(value).encode()


def main(kup, file):
    files = layer(kup)
    version = subprocess.check_output([kup, "--version"], text=True).split()[1]
    config = {
        "created": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "architecture": {"x86_64": "amd64", "aarch64": "arm64"}[platform.machine()],
        "os": "linux",
        "config": {
            "Entrypoint": ["/usr/bin/kup"],
            "Env": ["PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"],
            "Labels": {"org.opencontainers.image.version": version},
        },
        "rootfs": {"type": "layers", "diff_ids": ["sha256:" + hashlib.sha256(files).hexdigest()]},
    }
    names = {"io.containerd.image.name": "docker.io/library/kup:latest", "org.opencontainers.image.ref.name": "latest"}
    with tarfile.open(file, "w") as archive:
        layer_blob, layer_path = blob(archive, "layer.v1.tar+gzip", gzip.compress(files, 6, mtime=0))
        config_blob, config_path = blob(archive, "config.v1+json", text(config))
        manifest = {
            "schemaVersion": 2,
            "mediaType": "application/vnd.oci.image.manifest.v1+json",
            "config": config_blob,
            "layers": [layer_blob],
        }
        manifest_blob, _ = blob(archive, "manifest.v1+json", text(manifest))
        index = {"schemaVersion": 2, "manifests": [manifest_blob | {"annotations": names}]}
        add(archive, "index.json", text(index))
        add(archive, "oci-layout", text({"imageLayoutVersion": "1.0.0"}))
        # Docker before version 25 reads only this file.
        docker = {"Config": config_path, "RepoTags": ["kup:latest"], "Layers": [layer_path]}
        add(archive, "manifest.json", text([docker]))


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
