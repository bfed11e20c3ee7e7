#!/usr/bin/env bash
# speed.sh: measures kup on a real control plane without machines. It needs the programs of tests/scripts/get-tools.sh, and a built kup.
#   speed.sh time kup|script [address]   how long the drains of nine nodes take; `address` gives the load balancer one
#   speed.sh requests NODES              the requests of a plan and of a run, with 20 pods on each node
#   KUP=PATH      the kup to measure, instead of the last build of tests/run.sh; `requests` takes several, separated by spaces
#   KUP_SEED=2    another cluster; it also selects the address, so that several can run at the same time
set -euo pipefail
cd "$(dirname "$0")/../.."
here=$PWD/tests/testbed
. tests/setup.sh
cache=$KUP_CACHE
seed=${KUP_SEED:-1}
ip=127.0.8.$seed
say() { printf '== [%4ds] %s\n' "$SECONDS" "$*" >&2; }
die() { say "ERROR: $*"; exit 1; }

[[ ${1:-} =~ ^(time|requests)$ && $# -ge 2 ]] || die "usage: speed.sh time kup|script [address], or speed.sh requests NODES"
read -ra programs <<< "${KUP:-$built_kup}"
for kup in "${programs[@]}"; do [ -x "$kup" ] || die "$kup is missing; tests/run.sh builds it"; done
mapfile -t programs < <(realpath "${programs[@]}")

controllers=,persistentvolume-binder-controller
# shellcheck source=tests/testbed/control-plane.sh
. "$here/control-plane.sh"

export PYTHONPATH=$here/churn
if [ "$1" = time ]; then
  python3 -B "$here/speed/nine_nodes.py" "$dir" "$ip" "$token" "$seed" "${programs[0]}" "${@:2}"
else
  python3 -B "$here/speed/large_cluster.py" "$dir" "$ip" "$token" "${pids[kube-controller-manager]}" "$2" "${programs[@]}"
fi
