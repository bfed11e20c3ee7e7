#!/usr/bin/env python3
"""check-stack.py DIRECTORY: lists the files and images that LAYOUT=calico needs and this directory lacks."""

import json
import re
import sys
import tarfile
from pathlib import Path

FILES = {
    "calico.yaml": "manifests/calico-vxlan.yaml of a Calico release",
    "calico-next.yaml": "the same file of a later release",
    "calico.tar": "the images of both manifests, from `docker save`",
    "metallb.yaml": "config/manifests/metallb-native.yaml of a MetalLB release",
    "metallb.tar": "its images, from `docker save`",
    "kube-vip.tar": "one release of ghcr.io/kube-vip/kube-vip, from `docker save`",
}


def images_in(archive: Path) -> set[str]:
    try:
        with tarfile.open(archive, "r:") as tar:
            return {tag for image in json.load(tar.extractfile("manifest.json")) for tag in image["RepoTags"] or []}
    except (tarfile.TarError, KeyError, ValueError):
        sys.exit(f"{archive} is not an uncompressed archive from `docker save`")


def missing_images(stack: Path) -> list[str]:
    missing = []
    for manifest, archive in [("calico.yaml", "calico.tar"), ("calico-next.yaml", "calico.tar"), ("metallb.yaml", "metallb.tar")]:
        needed = set(re.findall(r"^[ -]+image: (?:docker\.io/)?(\S+)", (stack / manifest).read_text(), re.MULTILINE))
        present = {image.removeprefix("docker.io/") for image in images_in(stack / archive)}
        missing += [f"{image} in {archive}, for {manifest}" for image in sorted(needed - present)]
    if not any(image.startswith("ghcr.io/kube-vip/kube-vip:") for image in images_in(stack / "kube-vip.tar")):
        missing.append("ghcr.io/kube-vip/kube-vip in kube-vip.tar")
    return missing


stack = Path(sys.argv[1])
missing = [f"{name}: {content}" for name, content in FILES.items() if not (stack / name).is_file()] or missing_images(stack)
if missing:
    sys.exit("\n  ".join([f"LAYOUT=calico needs these in {stack} (STACK=DIRECTORY selects another directory):", *missing]))
