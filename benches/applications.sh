#!/usr/bin/env bash
# benches/applications.sh KUP [REPLICAS]: upgrades 3+50 simulated nodes with 200 workloads, whose pods start in 20 s. Prints the
# simulated time, and how many workloads have lost their last ready pod. Further arguments go to `kup run`.
set -euo pipefail
kup=${1:?give the path of kup}
replicas=${2:-3}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
{
  printf 'version = "v1.33.4"\ncontrol_plane = 3\n\n[[pool]]\nname = "w"\ncount = 50\n'
  for app in $(seq 200); do
    printf '\n[[workload]]\nname = "app%03d"\nreplicas = %d\nstartup = "20s"\n' "$app" "$replicas"
  done
} > "$work/shape.toml"
"$kup" run std/kubeadm-minor --sim "$work/shape.toml" --set target=v1.34.2 --state-dir "$work" --yes "${@:3}" 2>&1 |
  grep -a '^run .* done: '
"$kup" status --state-dir "$work" --json | grep -o '"lowest":0' | wc -l | sed 's/$/ workloads have lost their last ready pod/' || true
