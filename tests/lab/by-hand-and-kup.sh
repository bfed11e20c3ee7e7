#!/usr/bin/env bash
# by-hand-and-kup.sh OLD NEW: upgrades two new clusters by hand and two with kup's defaults, and prints the ratio of the
# total times. Fails if kup takes more than 0.9 times as long. Takes an hour, and needs an otherwise idle machine.
set -euo pipefail
[ $# = 2 ] || { echo "usage: by-hand-and-kup.sh OLD NEW" >&2; exit 2; }
matrix=$(dirname "$0")/matrix
export WORKERS=${WORKERS-w1}

for _ in 1 2; do
  "$matrix/run" by-hand "$1" "$2"
  "$matrix/run" hop "$1" "$2"
done

ratio=$(tail -n 4 "$matrix/results.jsonl" | jq --slurp '
  def total(row): map(select(.row == row) | .seconds) | add;
  total("hop") / total("by-hand")')
echo "kup took $ratio times as long"
jq --exit-status '. <= 0.9' <<< "$ratio" > /dev/null
