#!/usr/bin/env bash
# by-hand-and-kup.sh OLD NEW: upgrades three new clusters by hand, and three with the default settings of kup, as rows of the
# matrix. Fails unless kup needs at most 0.75 of the time for the control plane, no request takes more than 2 s, and a frozen
# member of etcd does no more harm afterwards. Takes 90 minutes, and needs a machine that does nothing else.
set -euo pipefail
[ $# = 2 ] || { echo "usage: by-hand-and-kup.sh OLD NEW" >&2; exit 2; }
matrix=$(dirname "$0")/matrix
export WORKERS=${WORKERS-w1}

for _ in 1 2 3; do
  "$matrix/run" by-hand "$1" "$2"
  "$matrix/run" hop "$1" "$2" --frozen
done

figures=$(tail -n 6 "$matrix/results.jsonl" | jq --slurp '
  def runs(row): map(select(.row == row));
  def ratio(field): (runs("hop") | map(field) | sort[1]) / (runs("by-hand") | map(field) | sort[1]);
  {control_plane: ratio(.control_plane_seconds), all_nodes: ratio(.seconds), longest_request: (runs("hop") | map(.longest_api_request) | max)}')
echo "$figures"
jq --exit-status '.control_plane <= 0.75 and .longest_request <= 2' <<< "$figures" > /dev/null
