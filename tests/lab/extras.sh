#!/usr/bin/env bash
# extras.sh containerd     builds containerd 2 as a Debian package, in an apt repository of its own
#           kernel         the same, and unpacks User-mode Linux
#           k3s VERSION    builds k3s, with the layout of its release page
# Only some clusters need these parts. Each one is built once.
set -euo pipefail
. "$(dirname "$0")/env.sh"
. "$HERE/apt.sh"
W=$(mktemp -d -p "$LAB"); trap 'rm -rf "$W"' EXIT

containerd() {
  local module=github.com/containerd/containerd/v2 out=$LAB/repo/containerd c
  [ ! -e "$out/Release.key" ] || return 0
  mkdir -p "$W/root"/{usr/bin,lib/systemd/system}
  for c in containerd containerd-shim-runc-v2 ctr; do
    GOFLAGS=-tags=no_btrfs,no_devmapper,no_zfs LINK="-X $module/version.Version=$CONTAINERD" \
      "$HERE/go.sh" module "$W/root/usr/bin/$c" "./cmd/$c" "$module@v$CONTAINERD"
  done
  cp "$LAB/rootfs.base/lib/systemd/system/containerd.service" "$W/root/lib/systemd/system/"
  pack containerd "$CONTAINERD-1" runc "container runtime" "$W/root" "$out/amd64"
  index "$out"
}

kernel() {
  containerd
  [ -e "$LAB/uml" ] || ( cd "$W" && apt-get -qq -o APT::Sandbox::User=root download user-mode-linux && dpkg -x ./*.deb uml && mv uml "$LAB/" )
}

# The Go module proxy has one commit of k3s. So all versions have the same code, and only report another version.
k3s() {
  local module=github.com/k3s-io/k3s out=$LAB/repo/k3s/v$1 link package source
  source=$module@v1.35.1-0.20260211145931-c5b158798933
  [ ! -e "$out/sha256sum-amd64.txt" ] || return 0
  link="-X $module/pkg/version.Version=v$1 -X $module/pkg/version.UpstreamGolang=$(go env GOVERSION)"
  for package in component-base client-go/pkg; do link+=" -X k8s.io/$package/version.gitVersion=v$1"; done
  GOFLAGS=-tags=ctrd,no_stage,no_cri_dockerd,providerless LINK=$link \
    "$HERE/go.sh" module "$out/k3s" ./cmd/server "$source"
  # A release has the rights of its controllers built in.
  cat "$(go env GOMODCACHE)/$source"/manifests/ccm.yaml <(echo ---) "$(go env GOMODCACHE)/$source"/manifests/rolebindings.yaml > "$out/rights.yaml"
  ( cd "$out" && sha256sum k3s > sha256sum-amd64.txt )
}

case ${1:-} in
  containerd | kernel | k3s) "$@";;
  *) die "usage: extras.sh containerd|kernel|k3s VERSION";;
esac
