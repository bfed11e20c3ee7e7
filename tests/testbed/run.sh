#!/usr/bin/env bash
# run.sh: compares the forecast of drains with real drains on a real API server, and prints a table of both.
# Takes about 15 minutes on two cores. It needs the programs of tests/scripts/get-tools.sh, and the first run builds kwok.
#   KUP_SEEDS=20    the number of random clusters, instead of 200
#   KUP_SEED=7      only this cluster
set -euo pipefail
cd "$(dirname "$0")/../.."
here=$PWD/tests/testbed
. tests/setup.sh
cache=$KUP_CACHE
kwok=0.8.0
ip=127.0.7.1 # an address of its own, so that the usual ports are free
say() { printf '== [%4ds] %s\n' "$SECONDS" "$*" >&2; }
die() { say "ERROR: $*"; exit 1; }

[ "$(uname -s)" = Linux ] || die "the address $ip exists only on Linux"
for program in cargo curl go ssh-keygen; do command -v "$program" > /dev/null || die "$program is missing"; done

say "building kwok and the test"
tests/lab/go.sh install "$cache/tools/kwok-$kwok/kwok" "sigs.k8s.io/kwok/cmd/kwok@v$kwok" \
  || die "kwok $kwok cannot be built; this needs Go 1.27, or a Go that may download it (GOTOOLCHAIN=auto)"
compare=(cargo test "${test_build[@]}" --test testbed)
"${compare[@]}" --no-run || die "the test cannot be compiled"

# shellcheck source=tests/testbed/control-plane.sh
. "$here/control-plane.sh"
folders[kwok]=kwok-$kwok
start kwok --kubeconfig="$dir/kubeconfig" --config="$here/stages.yaml" --manage-all-nodes --node-lease-duration-seconds=40 \
  --cidr=10.244.0.0/16 --node-ip=$ip --server-address=$ip:10247
sleep 3
for name in kube-controller-manager kube-scheduler kwok; do runs $name; done

say "comparing forecasts with drains"
KUP_TESTBED=$dir/kubeconfig "${compare[@]}" -- --nocapture || die "the comparison has failed; the reasons are printed above"
say "done"
