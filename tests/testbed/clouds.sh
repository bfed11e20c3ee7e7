#!/usr/bin/env bash
# clouds.sh [PROVIDER [ROW]]: upgrades a cluster with the real `aws`, `gcloud` or `az`. The provider is played, and it replaces the
# nodes of a real control plane. It needs root, the programs of tests/scripts/get-tools.sh and of `tests/scripts/get-tools.sh clouds`, and a built kup.
#   PROVIDER    eks, gke or aks; otherwise all
#   ROW         plain, crash, budget or kill; otherwise all
#   KUP=PATH    the kup to test, instead of the last build of tests/run.sh
set -euo pipefail
cd "$(dirname "$0")/../.."
here=$PWD/tests/testbed
. tests/setup.sh
cache=$KUP_CACHE
kup=${KUP:-$built_kup}
ip=127.0.0.1
say() { printf '== [%4ds] %s\n' "$SECONDS" "$*" >&2; }
die() { say "ERROR: $*"; exit 1; }

declare -A commands=([eks]=aws-2/bin/aws [gke]=gcloud/bin/gcloud [aks]=az/bin/az)
[[ $# -le 2 && ${1:-eks} =~ ^(eks|gke|aks)$ && ${2:-plain} =~ ^(plain|crash|budget|kill)$ ]] ||
  die "usage: clouds.sh [eks|gke|aks [plain|crash|budget|kill]]"
[ -x "$kup" ] || die "$kup is missing; tests/run.sh builds it"

# Each row gets its own namespace and its own control plane.
if [ $# -lt 2 ]; then
  failed=()
  for provider in ${1:-eks gke aks}; do
    for row in plain crash budget kill; do
      "$here/clouds.sh" "$provider" "$row" || failed+=("$provider/$row")
    done
  done
  [ ${#failed[@]} = 0 ] || die "these rows have failed: ${failed[*]}"
  say "all rows have passed"
  exit 0
fi

command=$cache/tools/${commands[$1]}
[ -x "$command" ] || die "$command is missing; \`tests/scripts/get-tools.sh clouds\` installs it"

# shellcheck source=tests/testbed/loopback.sh
. "$here/loopback.sh"
isolate "$here/clouds.sh" "$@"

controllers=,daemonset-controller,pod-garbage-collector-controller
# shellcheck source=tests/testbed/control-plane.sh
. "$here/control-plane.sh"

say "$1 $2"
code=0
PYTHONPATH=$here/churn python3 -B "$here/clouds/rows.py" "$(realpath "$kup")" "$dir" "$ip" "$token" "$command" "$1" "$2" || code=$?
stayed_inside
[ $code = 0 ] || die "$1 $2 has failed; the reasons are printed above"
say "$1 $2 has passed"
