#!/usr/bin/env bash
# churn.sh: drains all workers of a real control plane while its applications change, and checks the promise and the forecast.
# It needs the programs of tests/scripts/get-tools.sh, and a built kup.
#   KUP=PATH    the kup to test, instead of the last build of tests/run.sh
set -euo pipefail
cd "$(dirname "$0")/../.."
here=$PWD/tests/testbed
. tests/setup.sh
cache=$KUP_CACHE
kup=${KUP:-$built_kup}
ip=127.0.7.2 # an address of its own, so that the usual ports are free
say() { printf '== [%4ds] %s\n' "$SECONDS" "$*" >&2; }
die() { say "ERROR: $*"; exit 1; }

[ -x "$kup" ] || die "$kup is missing; tests/run.sh builds it"

controllers=,job-controller,cronjob-controller,persistentvolume-binder-controller
# shellcheck source=tests/testbed/control-plane.sh
. "$here/control-plane.sh"

say "draining the workers"
python3 -B "$here/churn/main.py" "$(realpath "$kup")" "$dir" "$ip" "$token" || die "the test has failed; the reasons are printed above"
say "done"
