#!/usr/bin/env bash
# shapes.sh [TEXT]: compares the plan with the real scheduler, for each shape of pods whose name contains the text.
# It needs the programs of tests/scripts/get-tools.sh, and a built kup.
#   KUP=PATH    the kup to test, instead of the last build of tests/run.sh
set -euo pipefail
cd "$(dirname "$0")/../.."
here=$PWD/tests/testbed
. tests/setup.sh
cache=$KUP_CACHE
kup=${KUP:-$built_kup}
ip=127.0.7.9 # an address of its own, so that the usual ports are free
say() { printf '== [%4ds] %s\n' "$SECONDS" "$*" >&2; }
die() { say "ERROR: $*"; exit 1; }

[ -x "$kup" ] || die "$kup is missing; tests/run.sh builds it"

controllers=,daemonset-controller,garbage-collector-controller,resourceclaim-controller,persistentvolume-binder-controller
profiles='
- schedulerName: default-scheduler
  pluginConfig: [{ name: NodeResourcesFit, args: { ignoredResources: [nvidia.com/gpumem] } }]
- schedulerName: overcommit
  plugins: { multiPoint: { disabled: [{ name: NodeResourcesFit }] } }'
# shellcheck source=tests/testbed/control-plane.sh
. "$here/control-plane.sh"

say "comparing plans with the scheduler"
python3 -B "$here/churn/shapes.py" "$(realpath "$kup")" "$dir" "$ip" "$token" "${1:-}" || die "the test has failed; the reasons are printed above"
say "done"
