#!/usr/bin/env bash
# benches/when-blocks.sh KUP [BLOCKS...]: prints the CPU time of a plan with this many `when X.changed` blocks, on 1+2 simulated nodes.
set -euo pipefail
kup=${1:?give the path of kup}
shift
[ $# -gt 0 ] || set -- 10 100
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

for blocks in "$@"; do
  {
    printf 'playbook "Many handlers"\nstage configure { each node in workers {\n'
    for number in $(seq "$blocks"); do
      printf 'let edit%d = write file "/etc/app%d.conf" text="new"\n' "$number" "$number"
      printf 'when edit%d.changed { restart service "app%d" }\n' "$number" "$number"
    done
    printf '} }\n'
  } > "$work/many.kup"
  TIMEFORMAT="$blocks blocks: %U s"
  time "$kup" plan "$work/many.kup" --sim 1+2@v1.36.8 --state-dir "$work" > /dev/null 2>&1
done
