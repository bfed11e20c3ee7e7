#!/usr/bin/env bash
# extras.sh containerd     builds containerd 2 as a Debian package, in an apt repository that also has the old one
#           kernel         the same, and unpacks User-mode Linux
#           etcd RELEASE   builds the image of another etcd as a file, for `ctr images import`
#           gpu            builds the image of tools/gpu-plugin as a file, which the nodes see as /srv/gpu-plugin.tar
#           keepalived     downloads the packages of keepalived that the nodes lack
#           tutorial       builds flannel and the real crictl, and downloads needrestart and unattended-upgrades
# Only some clusters need these parts. Each one is built once.
set -euo pipefail
. "$(dirname "$0")/env.sh"
. "$HERE/apt.sh"
W=$(mktemp -d -p "$LAB"); trap 'rm -rf "$W"' EXIT

containerd() {
  local module=github.com/containerd/containerd/v2 out=$LAB/repo/containerd c old
  [ ! -e "$out/Release.key" ] || return 0
  mkdir -p "$W/root"/{usr/bin,lib/systemd/system}
  for c in containerd containerd-shim-runc-v2 ctr; do
    GOFLAGS=-tags=no_btrfs,no_devmapper,no_zfs LINK="-X $module/version.Version=$CONTAINERD" \
      "$HERE/go.sh" install "$W/root/usr/bin/$c" "$module/cmd/$c@v$CONTAINERD"
  done
  cp "$LAB/rootfs.base/lib/systemd/system/containerd.service" "$W/root/lib/systemd/system/"
  pack containerd "$CONTAINERD-1" runc "container runtime" "$W/root" "$out/amd64"
  # A rollback needs the old package, and the nodes cannot reach Debian.
  old=$(dpkg-query --admindir "$LAB/rootfs.base/var/lib/dpkg" --show --showformat '${Version}' containerd)
  (cd "$out/amd64" && apt-get -qq -o APT::Sandbox::User=root download "containerd=$old")
  index "$out"
}

kernel() {
  containerd
  [ -e "$LAB/uml" ] || ( cd "$W" && apt-get -qq -o APT::Sandbox::User=root download user-mode-linux && dpkg -x ./*.deb uml && mv uml "$LAB/" )
}

etcd() {
  local out=$LAB/repo/etcd/$1 tools=$LAB/bin/etcd-3.6.5 b=/usr/local/bin
  [ ! -e "$out/image.tar" ] || return 0
  "$HERE/go.sh" etcd "$1" "$LAB/bin/etcd-$1" server
  python3 "$HERE/images.py" "$W/image.tar" \
    "registry.k8s.io/etcd:$1-0=base:$LAB/cache/imgbare,bin:$tools/etcdctl:$b/etcdctl,bin:$tools/etcdutl:$b/etcdutl,bin:$LAB/bin/etcd-$1/etcd:$b/etcd"
  mkdir -p "$out"
  mv "$W/image.tar" "$out/"
}

gpu() {
  [ ! -e "$LAB/shared/gpu-plugin.tar" ] || return 0
  (cd "$HERE/tools/gpu-plugin" && CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags "-s -w" -o "$LAB/bin/gpu-plugin" .)
  mkdir -p "$LAB/shared"
  python3 "$HERE/images.py" "$LAB/shared/gpu-plugin.tar" "localhost/gpu-plugin:1=bin:$LAB/bin/gpu-plugin:/gpu-plugin"
}

download() { # download FOLDER PACKAGE...: downloads these packages, with the dependencies that the nodes lack
  [ ! -e "$LAB/$1" ] || return 0
  mkdir -p "$W/debs/partial"
  apt-get -qq -o APT::Sandbox::User=root -o "Dir::State::status=$LAB/rootfs.base/var/lib/dpkg/status" -o "Dir::Cache::archives=$W/debs" \
    install --download-only --no-install-recommends "${@:2}"
  mv "$W/debs" "$LAB/$1"
}

keepalived() { download keepalived keepalived; }

tutorial() {
  download tutorial needrestart unattended-upgrades
  "$HERE/go.sh" flannel "$FLANNEL" "$LAB/bin/flanneld-$FLANNEL"
  LINK="-X sigs.k8s.io/cri-tools/pkg/version.Version=v$CRICTL" \
    "$HERE/go.sh" install "$LAB/bin/crictl-$CRICTL" "sigs.k8s.io/cri-tools/cmd/crictl@v$CRICTL"
}

case ${1:-} in
  containerd | etcd | gpu | kernel | keepalived | tutorial) "$@";;
  *) die "usage: extras.sh containerd|etcd RELEASE|gpu|kernel|keepalived|tutorial";;
esac
