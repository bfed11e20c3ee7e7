#!/usr/bin/env bash
# extras.sh containerd     builds containerd 2 as a Debian package, in an apt repository
#           kernel         the same, and unpacks User-mode Linux
#           vendors        packs containerd 1.7 and 2.2 as Ubuntu and Docker do, in repositories from which 1.7 has gone
#           company VERSION  a repository of Kubernetes with an address of its own, which has only this version
#           agents         a repository with a small service and its library, from which an older service has gone
#           etcd RELEASE   builds the image of another etcd as a file, for `ctr images import`
#           gpu            builds the image of tools/gpu-plugin as a file, which the nodes see as /srv/gpu-plugin.tar
#           addons         builds tools/addons: two webhooks, an aggregated API and an operator
#           keepalived     downloads the packages of keepalived that the nodes lack
#           tutorial       builds flannel and the real crictl, and downloads needrestart and unattended-upgrades
# Only some clusters need these parts. Each one is built once.
set -euo pipefail
. "$(dirname "$0")/env.sh"
. "$HERE/apt.sh"
W=$(mktemp -d -p "$LAB"); trap 'rm -rf "$W"' EXIT

# pack_containerd NAME VERSION OUTDIR: packs containerd as its vendors do. `containerd` is the package of Debian or Ubuntu, and
# `containerd.io` is that of Docker. Both restart the service, and have no limit of open files in their unit from 2.0 on.
pack_containerd() {
  local name=$1 release=${2%%-*} root=$W/$1-$2 module=github.com/containerd/containerd link c
  [[ $release = 1.* ]] || module+=/v2
  link="-X $module/version.Version=$release"
  [ "$name" = containerd ] || link="-X $module/version.Version=v$release -X $module/version.Package=$name"

  mkdir -p "$root"/{DEBIAN,usr/bin,lib/systemd/system}
  for c in containerd containerd-shim-runc-v2 ctr; do
    GOFLAGS=-tags=no_aufs,no_btrfs,no_devmapper,no_zfs LINK=$link "$HERE/go.sh" command "$root/usr/bin/$c" "$module@v$release" "$c"
  done
  cp "$LAB/rootfs.base/lib/systemd/system/containerd.service" "$root/lib/systemd/system/"
  [[ $release = 1.* ]] || sed -i /^LimitNOFILE=/d "$root/lib/systemd/system/containerd.service"
  printf '#!/bin/sh\nset -e\nsystemctl daemon-reload\nsystemctl enable containerd\nsystemctl restart containerd || true\n' > "$root/DEBIAN/postinst"
  chmod 755 "$root/DEBIAN/postinst"

  if [ "$name" = containerd.io ]; then
    mkdir -p "$root/etc/containerd"
    echo 'disabled_plugins = ["cri"]' > "$root/etc/containerd/config.toml"
    echo /etc/containerd/config.toml > "$root/DEBIAN/conffiles"
  fi
  pack "$name" "$2" runc "container runtime" "$root" "$3"
}

containerd() {
  [ ! -e "$LAB/repo/containerd/Release.key" ] || return 0
  pack_containerd containerd "$CONTAINERD-1" "$LAB/repo/containerd/amd64"
  index "$LAB/repo/containerd"
}

vendor() { # vendor NAME PACKAGE OLD NEW: the index of the repository has only the new version
  local out=$LAB/repo/$1
  [ ! -e "$out/Release.key" ] || return 0
  pack_containerd "$2" "$3" "$out/gone"
  pack_containerd "$2" "$4" "$out/amd64"
  index "$out"
}

vendors() {
  vendor ubuntu containerd 1.7.28-0ubuntu1~24.04.2 2.2.1-0ubuntu1~24.04.3
  vendor docker containerd.io 1.7.28-1~debian.12~bookworm 2.2.1-1~debian.12~bookworm
}

company() {
  local out=$LAB/repo/company-$1
  [ ! -e "$out/Release.key" ] || return 0
  mkdir -p "$out/amd64"
  ln -f "$LAB/repo/core:/stable:/v${1%.*}"/deb/amd64/kube{adm,ctl,let}_"$1"-*.deb "$out/amd64/"
  index "$out"
}

agent() { # agent NAME DEPENDS OUTDIR
  mkdir -p "$W/$1/lib/systemd/system"
  printf '[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n' > "$W/$1/lib/systemd/system/$1.service"
  pack "$1" 1.0-1 "$2" "a service that does nothing" "$W/$1" "$3"
}

agents() {
  local out=$LAB/repo/agents
  [ ! -e "$out/Release.key" ] || return 0
  agent old-agent "" "$out/gone"
  agent new-agent agent-library "$out/amd64"
  pack agent-library 1.0-1 "" "a dependency" "$W/library" "$out/amd64"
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

addons() {
  (cd "$HERE/tools/addons" && CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags "-s -w" -o "$LAB/bin/addons" .)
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
  addons | agents | company | containerd | etcd | gpu | kernel | keepalived | tutorial | vendors) "$@";;
  *) die "usage: extras.sh addons|agents|company VERSION|containerd|etcd RELEASE|gpu|kernel|keepalived|tutorial|vendors";;
esac
