#!/usr/bin/env bash
# full-nodes.sh: tests on 1+4 nodes that a drain preempts no database member, and that drains finish behind a slow PDB.
#   1. Three full workers each have a member and a pod with a higher priority. The plan is refused, and an accepted run pauses.
#   2. Four parallel drains share a PDB whose pods need more time in total than `drain_timeout`.
# KUP selects the binary. IS_UP=1 uses a cluster that runs already. $LAB/log/full-nodes has the output.
set -euo pipefail
export CPS=cp1 WORKERS="w1 w2 w3 w4"
# shellcheck source=/dev/null
. "$(dirname "$0")/env.sh"
KUP=${KUP:-$HERE/../../target/release/kup}
OUT=$LAB/log/full-nodes
export KUP_STATE_DIR=$OUT/state

# reboot NAME CODE ARGUMENT...: keeps the output in $OUT/NAME.log, and expects an exit code.
reboot() {
  local code=0 began=$SECONDS
  op "$KUP" run std/node-reboot --set always=true --set which=w1,w2,w3,w4 --ssh-config "$SSH_CONFIG" "${@:3}" --yes \
    > "$OUT/$1.log" 2>&1 < /dev/null || code=$?
  say "$1: exit code $code after $((SECONDS - began)) s"
  [ "$code" = "$2" ] || { tail -n 30 "$OUT/$1.log" >&2; die "the exit code should be $2"; }
}
expect() { grep -qF -- "$2" "$OUT/$1.log" || die "$OUT/$1.log does not contain: $2"; }

# workload KIND NAME REPLICAS POD CONTAINER: POD and CONTAINER are further JSON fields.
workload() {
  jq -n --arg kind "$1" --arg name "$2" --argjson replicas "$3" --argjson pod "$4" --argjson container "$5" '{
    apiVersion: "apps/v1", kind: $kind, metadata: {name: $name},
    spec: {replicas: $replicas, selector: {matchLabels: {app: $name}}, template: {metadata: {labels: {app: $name}},
      spec: ($pod + {containers: [$container + {name: "c", image: "localhost/web:1", args: ["web", "-addr", ":8080", "-drain", "1s"]}]})}}
  }' | op kubectl apply -n shop -f - > /dev/null
  op kubectl -n shop rollout status "$1/$2" > /dev/null
}
budget() { op kubectl -n shop create pdb "$1" --selector "app=$1" --max-unavailable 1 > /dev/null; }

rm -rf "$OUT"
mkdir -p "$OUT"
if [ -z "${IS_UP:-}" ]; then
  trap '"$HERE/down.sh"' EXIT
  "$HERE/up.sh"
fi

op kubectl create namespace shop > /dev/null
op kubectl create priorityclass high --value 1000 > /dev/null
op kubectl label node w1 w2 w3 pool=full > /dev/null
cpus=$(op kubectl get node w1 -o jsonpath='{.status.allocatable.cpu}')
large="{\"resources\": {\"requests\": {\"cpu\": \"$((cpus * 380))m\"}}}"
apart='"affinity": {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution":
  [{"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "db"}}}]}}'
workload StatefulSet db 3 "{\"nodeSelector\": {\"pool\": \"full\"}, $apart}" "$large"
workload Deployment api 3 '{"nodeSelector": {"pool": "full"}, "priorityClassName": "high"}' "$large"
budget db
members() { op kubectl -n shop get pods -l app=db -o jsonpath='{..metadata.uid}'; }
before=$(members)

reboot refused 4
expect refused "shop/api fits only by preempting"
reboot accepted 3 --accept predicted-pause@shop/db --why test
expect accepted "would harm StatefulSet shop/db"
[ "$(members)" = "$before" ] || die "the database has lost a member"
op "$KUP" abort --why test --yes > /dev/null 2>&1 || true
op kubectl -n shop delete statefulset/db deployment/api pdb/db --cascade=foreground > /dev/null

workload Deployment orders 8 '{}' '{"readinessProbe": {"httpGet": {"path": "/healthz", "port": 8080}, "initialDelaySeconds": 15, "periodSeconds": 1}}'
budget orders
reboot slow 0 --set batch=4 --set canary=0 --set drain_timeout=40s
expect slow "dropped to 7 of 8"
if grep -q "timed out" "$OUT/slow.log"; then die "a drain has timed out"; fi
op kubectl delete namespace shop > /dev/null
say "passed"
