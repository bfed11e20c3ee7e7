#!/usr/bin/env bash
# go.sh k8s VERSION OUTDIR CMD...               commands of Kubernetes
#       etcd VERSION OUTDIR [server]            etcd, and without "server" etcdctl and etcdutl
#       prometheus MODULE_VERSION OUTFILE       Prometheus without service discovery
#       flannel VERSION OUTFILE                 flanneld
#       command OUTFILE MODULE@VERSION NAME     the command cmd/NAME of a module; LINK has further flags for the linker
#       install OUTFILE PACKAGE@VERSION         one command with `go install`; LINK has further flags for the linker
# Builds commands, unless they exist. `go install` refuses the others, because their modules have `replace` or
# `exclude` lines, so a small module of ours depends on them. Kubernetes and etcd binaries of the right version are
# copied from $KUBEBUILDER_ASSETS if they are there.
set -euo pipefail
kind=$1; shift
work=$(mktemp -d); trap 'chmod -R u+w "$work"; rm -rf "$work"' EXIT
# The compiler is faster without debug data and with fewer garbage collections.
compile() { GOGC=800 nice -n 10 go "$1" -trimpath -gcflags=all=-dwarf=false "${@:2}"; }
build() { compile build -mod=mod "$@"; }
asset() { # asset NAME VERSION OUTFILE: copies a binary from KUBEBUILDER_ASSETS if it has this version
  local a=${KUBEBUILDER_ASSETS:-}/$1
  [ -n "${KUBEBUILDER_ASSETS:-}" ] && [ -x "$a" ] || return 1
  { "$a" --version 2>/dev/null || "$a" version 2>/dev/null || true; } | grep -qwF "$2" || return 1
  mkdir -p "$(dirname "$3")"; cp "$a" "$3"
}
case $kind in
k8s)
  v=$1 out=$2; shift 2
  todo=()
  for c in "$@"; do [ -x "$out/$c" ] || asset "$c" "v$v" "$out/$c" || todo+=("$c"); done
  [ ${#todo[@]} -gt 0 ] || exit 0
  cd "$work"
  # The staging modules of k8s.io/kubernetes are replaced by the published ones.
  mod=$(go mod download -json "k8s.io/kubernetes@v$v" | sed -n 's/.*"GoMod": "\(.*\)",/\1/p')
  {
    echo "module lab"
    grep -E '^(go|godebug) ' "$mod"
    echo "require k8s.io/kubernetes v$v"
    sed -n 's#^\t\(k8s.io/[a-z-]*\) => ./staging/.*#replace \1 => \1 v0.'"${v#1.}"'#p' "$mod"
  } > go.mod
  mkdir -p "$out"
  ld="-s -w"
  for pkg in k8s.io/component-base/version k8s.io/client-go/pkg/version; do
    ld="$ld -X $pkg.gitVersion=v$v -X $pkg.gitMajor=1 -X $pkg.gitMinor=$(echo "$v" | cut -d. -f2) -X $pkg.gitTreeState=clean -X $pkg.buildDate=2026-01-01T00:00:00Z"
  done
  for c in "${todo[@]}"; do build -ldflags "$ld" -o "$out/$c.tmp" "k8s.io/kubernetes/cmd/$c"; mv "$out/$c.tmp" "$out/$c"; done
  ;;
etcd)
  # The proxy has no etcdutl 3.5.24, which etcdctl 3.5 needs too. So only the server of this version can be built.
  v=$1 out=$2 what=${3:-all}
  mods=(server); [ "$what" = server ] || mods+=(etcdctl etcdutl)
  todo=()
  for m in "${mods[@]}"; do n=${m/server/etcd}; [ -x "$out/$n" ] || asset "$n" "$v" "$out/$n" || todo+=("$m"); done
  [ ${#todo[@]} -gt 0 ] || exit 0
  cd "$work"
  gov=$(go env GOVERSION | sed 's/^go//')
  { echo "module lab"; echo "go ${gov%.*}"; for m in "${todo[@]}"; do echo "require go.etcd.io/etcd/$m/v3 v$v"; done; } > go.mod
  mkdir -p "$out"
  for m in "${todo[@]}"; do build -ldflags "-s -w" -o "$out/${m/server/etcd}" "go.etcd.io/etcd/$m/v3"; done
  ;;
prometheus)
  v=$1 out=$2
  [ -x "$out" ] && exit 0
  cd "$work"
  go mod init lab
  go mod edit -require "github.com/prometheus/prometheus@v$v"
  mkdir -p "$(dirname "$out")"
  build -tags remove_all_sd -ldflags "-s -w" -o "$out" github.com/prometheus/prometheus/cmd/prometheus
  ;;
flannel)
  # Not each proxy has the release of this library that flannel names. Only its backend for one cloud uses it.
  v=$1 out=$2 module=github.com/flannel-io/flannel
  [ -x "$out" ] && exit 0
  cd "$work"
  go mod init lab
  go mod edit -require "$module@v$v" -require github.com/tencentcloud/tencentcloud-sdk-go/tencentcloud/common@v1.3.218
  build -ldflags "-s -w -X $module/pkg/version.Version=v$v" -o "$out" "$module"
  ;;
command)
  out=$1 module=$2
  [ -x "$out" ] && exit 0
  cd "$work"
  go mod init lab
  go mod edit -require "$module"
  build -ldflags "-s -w ${LINK:-}" -o "$out" "${module%@*}/cmd/$3"
  ;;
install)
  out=$1 package=$2
  [ -x "$out" ] && exit 0
  GOBIN=$work compile install -ldflags "-s -w ${LINK:-}" "$package"
  mkdir -p "$(dirname "$out")"
  mv "$work"/* "$out"
  ;;
*) echo "usage: go.sh k8s|etcd|prometheus|flannel|command|install ..." >&2; exit 2;;
esac
