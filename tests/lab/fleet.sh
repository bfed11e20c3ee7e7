#!/usr/bin/env bash
# fleet.sh [waves|power|cut]...: tests fleets on Kubernetes Jobs in the lab. Without an argument, it does all three parts.
#   waves  upgrades 1, 10 and 10 simulated clusters: gates hold, a paused cluster stops the next wave, and applying
#          everything again changes nothing
#   power  the lab upgrades itself from a Job, and the worker that hosts kup loses power during `kubeadm upgrade`
#   cut    the same with one control plane node, and this worker is only cut off from the API servers
# KUP selects the program. If a part fails, its lab stays up, and $LAB/log/fleet has the output of all commands.
set -euo pipefail
. "$(dirname "$0")/env.sh"
kup=$(realpath "${KUP:-$HERE/../../target/release/kup}")
work=$LAB/log/fleet
rm -rf "$work"; mkdir -p "$work/bin"
ln -s "$kup" "$work/bin/kup"
export PATH="$work/bin:$PATH" KUP_STATE_DIR="$work/state"
trap 'touch "$LAB/probe.stop"' EXIT

k() { op kubectl "$@"; }
fleet() { (cd "$work" && op kup fleet "$@"); }
new_lab() { # new_lab "CONTROL PLANES" "WORKERS"
  "$HERE/down.sh" > /dev/null 2>&1 || true
  export CPS=$1 WORKERS=$2; NODES="$1 $2"
  "$HERE/up.sh" >> "$work/up.log" 2>&1 || { tail -5 "$work/up.log" >&2; die "the lab does not come up, see $work/up.log"; }
  say "the lab is up: $NODES"
}
load() { # load FILE: copies an image to the workers
  local n
  for n in $WORKERS; do on "$n" ctr -n k8s.io images import - < "$1" >> "$work/import.log" 2>&1 || die "$n: cannot load $1, see $work/import.log"; done
}
apply() { fleet manifests | k apply --server-side -f - >> "$work/apply.log" || die "the manifests cannot be applied"; }

# --- waves of simulated clusters ---

names() { seq -f "\"$1-%g\"" -s ', ' 10; }
sims() { seq -f "$1-%g.sim = \"1+1@v1.33.4\"" 10; }
states() { fleet status --json | jq -rs --arg wave "$1" '[.[] | select(.type == "fleet_cluster" and .wave == $wave).state] | group_by(.) | map("\(length) \(.[0])") | join(", ")'; }
are() { [ "$(states "$1")" = "$2" ]; }
reach() { await 180 "the clusters of the wave $1 are not \`$2\`: see \`kup fleet status\` in $work" are "$1" "$2"; say "wave $1: $2"; }
refuse() { # refuse WAVE: it cannot be opened, and has no pods
  local code=0
  fleet open "$1" 2>> "$work/refused.log" || code=$?
  [ $code = 4 ] || die "\`kup fleet open $1\` exits with $code, and not with 4, although the wave before is not done"
  no_pods "$1"
}
no_pods() { [ -z "$(k get pods -n kup -l "job-name=fleet-$1" -o name)" ] || die "the wave $1 has pods, before it was opened"; }
everything() { # prints all objects, without what the API server notes about each request
  k get jobs,pods,configmaps -n kup -o json | jq -S 'del(.items[].metadata | .managedFields, .resourceVersion)'
  k get secrets -n kup-journal -o json | jq -S .
}

waves() {
  local layer root=$work/root next
  new_lab cp1 w1
  # The image has the folder of the fleet as /fleet, because the fleet has its own playbook.
  mkdir -p "$root/fleet"
  layer=$(tar -xOf "$work/kup.tar" manifest.json | jq -r '.[0].Layers[0]')
  tar -xOf "$work/kup.tar" "$layer" | tar -xz -C "$root"
  cat > "$root/fleet/ask.kup" <<'E'
use std/preflight, std/etcd, std/kubeadm

playbook "Upgrade a simulated cluster, and ask first if it has two workers"

param target: version

stage preflight { check upgrade to=target }
stage backup { etcd snapshot into="./snapshots" }
stage control_plane { upgrade control planes to=target }

stage workers {
  if count(workers) > 1 { question }
  each node in workers { upgrade worker to=target }
}

task question {
  approve "Upgrade the workers too?"
  wait healthy control_plane
}
E
  cat > "$root/fleet/fleet.toml" <<E
playbook = "ask.kup"
set.target = "v1.34.2"
jobs.image = "localhost/fleet:1"
jobs.snapshots = { hostPath = { path = "/srv" } }

[[wave]]
name = "canary"
clusters = ["dev-1"]

[[wave]]
name = "stage"
clusters = [$(names stage)]
at_once = 5

[[wave]]
name = "prod"
clusters = [$(names prod)]
at_once = 5

[cluster]
dev-1.sim = "1+1@v1.33.4"
$(sims stage | sed '/^stage-4\./s/1+1/1+2/')
$(sims prod)
E
  cp "$root"/fleet/* "$work"
  python3 "$HERE/images.py" "$work/fleet.tar" "localhost/fleet:1=base:$root"
  load "$work/fleet.tar"

  apply
  refuse prod
  reach canary "1 done"
  no_pods stage
  fleet open stage
  reach stage "9 done, 1 paused"
  refuse prod
  next=$(fleet status --json | jq -r 'select(.cluster == "stage-4").next[0]')
  say "$next"
  op sh -c "$next" > "$work/answer.log" 2>&1 || { cat "$work/answer.log" >&2; die "the next command of stage-4 fails: $next"; }
  reach stage "10 done"
  no_pods prod
  fleet open prod
  reach prod "10 done"

  k wait --for=condition=complete job --all -n kup --timeout=60s > /dev/null
  everything > "$work/before"
  apply
  sleep 5
  everything > "$work/after"
  cmp -s "$work/before" "$work/after" || { diff "$work/before" "$work/after" | head -20 >&2; die "applying everything again has changed something"; }
  # A new Job only reports how the run has ended.
  k get secrets -n kup-journal -l kup.dev/key=fleet-dev-1 -o json | jq -S '.items[].data.end' > "$work/before"
  k delete job fleet-canary -n kup > /dev/null
  apply
  k wait --for=condition=complete job/fleet-canary -n kup --timeout=60s > /dev/null || die "a new Job for a cluster that is done does not complete"
  k get secrets -n kup-journal -l kup.dev/key=fleet-dev-1 -o json | jq -S '.items[].data.end' > "$work/after"
  cmp -s "$work/before" "$work/after" || die "a new Job has continued a run that was done"
  say "21 simulated clusters are upgraded, and applying everything again changes nothing"
}

# --- the lab upgrades itself ---

host() { k get pods -n kup -o json 2> /dev/null | jq -r 'first(.items[] | select(.status.phase == "Running" and .metadata.deletionTimestamp == null).spec.nodeName)'; }
is_on() { [ "$(host)" = "$1" ]; }
has_left() { local now; now=$(host); [ -n "$now" ] && [ "$now" != "$1" ]; }
is_upgrading() { "$HERE/node.sh" shell "$1" pgrep -f '^(/usr/bin/)?kubeadm upgrade (apply|node)' > /dev/null; }
is_taken_after() { # is_taken_after TIME: whether another kup has taken the lock of the lab; sets `taken` to the moment
  taken=$(k get lease kup -n kube-system -o 'jsonpath={.spec.acquireTime}' 2> /dev/null) && [ -n "$taken" ] || return 1
  taken=$(date -d "$taken" +%s.%N); [ "${taken%.*}" -gt "${1%.*}" ]
}
is_blocked() { "$HERE/node.sh" shell "$1" grep -rqs 'no new steps will start until the journal' /var/log/pods; }

begin() { # starts a Job that upgrades the lab
  local first=${WORKERS%% *} second=${WORKERS##* } c=$work/cluster
  load "$work/kup.tar"
  # A worker without power answers no requests. So the web service is on the second worker, and kup on the first one.
  k cordon "$first" > /dev/null
  k delete pod -l app=web --field-selector "spec.nodeName=$first" > /dev/null
  k rollout status deploy/web --timeout=60s > /dev/null
  k uncordon "$first" > /dev/null
  k taint node "$second" lab=web:PreferNoSchedule > /dev/null

  rm -f "$work"/*.toml
  cat > "$work/fleet.toml" <<E
playbook = "std/kubeadm-minor"
set.target = "v$TO"

[[wave]]
name = "all"
clusters = ["lab"]
gate = true

[jobs]
image = "kup"
snapshots = { hostPath = { path = "/srv" } }    # all nodes share it
E
  rm -rf "$c"; mkdir "$c"
  sed "s#https://api.k8s.lab:#https://$LB:#" "$LAB/op/admin.conf" > "$c/kubeconfig"
  sed -e '/^Match/,+1d' -e "s#/var/lib/kup-lab/ssh/id_ed25519#/cluster/id#" -e "s#/var/lib/kup-lab/ssh/#/cluster/#" "$HERE/ssh_config" > "$c/ssh_config"
  cp "$LAB/ssh/known_hosts" "$c/known_hosts"; cp "$LAB/ssh/id_ed25519" "$c/id"
  k create namespace kup > /dev/null
  k create secret generic lab -n kup --from-file="$c" > /dev/null
  apply
  no_pods all

  rm -f "$LAB/probe.stop"
  "$HERE/probe.sh" web 3600 "$work/probe.json" > /dev/null & probe=$!
  fleet open all
  await 60 "kup does not run on $first" is_on "$first"
  say "kup runs on $first"
}

finish() { # follows the upgrade to its end, and checks the lab
  local state last= since=$SECONDS n twice
  while :; do
    state=$(fleet status --json 2> /dev/null | jq -r 'select(.cluster == "lab").state') || true   # an API server may be restarting
    if [ -n "$state" ] && [ "$state" != "$last" ]; then last=$state since=$SECONDS; say "the upgrade is $state"; fi
    case $last in
      done) break;;
      failed) fleet status >&2; die "the upgrade has failed";;
      # Between two pods, the run is paused too.
      paused) [ $((SECONDS-since)) -lt 180 ] || { fleet status >&2; die "the upgrade waits for a person"; };;
      *) [ $((SECONDS-since)) -lt 1800 ] || { fleet status >&2; die "the upgrade takes more than 30 minutes"; };;
    esac
    sleep 5
  done
  sleep 5; touch "$LAB/probe.stop"; wait "$probe" || true
  k get nodes -o json | jq -e --arg to "v$TO" 'all(.items[]; .status.nodeInfo.kubeletVersion == $to and (.spec.unschedulable | not))' > /dev/null ||
    { k get nodes >&2; die "not all nodes are at v$TO and schedulable"; }
  op kup show fleet-lab --journal kup-journal --json > "$work/journal.json"
  # `work_found` is the begin of a change. Before it, kup looks at the node, in each attempt and after each interruption.
  twice=$(jq -rn 'foreach inputs as $e ({};
    if $e.type == "run_resumed" then {} elif $e.type == "attempt_started" then .[$e.step] = 0 elif $e.type == "work_found" then .[$e.step] += 1 else . end;
    select($e.type == "work_found" and .[$e.step] > 1) | $e.step)' "$work/journal.json")
  [ -z "$twice" ] || die "these steps have begun twice without a look in between: $twice"
  for n in $NODES; do
    twice=$(on "$n" "journalctl -q -o cat | grep '^Started kup-' | sort | uniq -d")
    [ -z "$twice" ] || die "$n: these commands have started twice: $twice"
  done
  jq -e '.requests > 1000 and .failed == 0' "$work/probe.json" > /dev/null || { cat "$work/probe.json" >&2; die "requests to the web service have failed"; }
  say "all nodes are at v$TO; $(jq -s 'map(select(.type == "run_resumed")) | length' "$work/journal.json") other pods have continued the run; $(jq .requests "$work/probe.json") requests, none failed"
}

power() {
  local first=${2%% *} last=${1##* }
  new_lab "$1" "$2"
  begin
  await 1200 "$last: no \`kubeadm upgrade\` within 20 minutes" is_upgrading "$last"
  sleep 10; if has_left "$first"; then die "kup has left $first too early"; fi
  "$HERE/node.sh" kill "$first"; say "$first has no power, and $last is in \`kubeadm upgrade\`"
  await 600 "no other pod continues the run within 10 minutes" has_left "$first"
  "$HERE/node.sh" start "$first"; say "another pod runs on $(host), and $first has power again"
  finish
}

cut_off() {
  local first=${2%% *} last=${1##* } since taken n started
  new_lab "$1" "$2"
  begin
  await 1200 "$last: no \`kubeadm upgrade\` within 20 minutes" is_upgrading "$last"
  sleep 10; if has_left "$first"; then die "kup has left $first too early"; fi
  "$HERE/node.sh" shell "$first" iptables -t mangle -I POSTROUTING -p tcp --dport 6443 -j DROP
  since=$(date +%s.%N); say "$first is cut off from the API, and $last is in \`kubeadm upgrade\`"
  await 600 "no other kup continues the run within 10 minutes" is_taken_after "$since"
  say "another kup has taken over the run"
  # Until then, only the kup that is cut off can have started something.
  for n in $NODES; do
    started=$("$HERE/node.sh" shell "$n" journalctl -q -o cat --since "@$since" --until "@$taken" | grep '^Started kup-' || true)
    [ -z "$started" ] || die "$n: the kup that is cut off has started something: $started"
  done
  await 60 "the kup that is cut off does not say that it starts nothing new" is_blocked "$first"
  "$HERE/node.sh" shell "$first" iptables -t mangle -D POSTROUTING -p tcp --dport 6443 -j DROP
  say "the kup on $first has started nothing new, and $first reaches the API again"
  finish
}

[ $# -gt 0 ] || set -- waves power cut
python3 "$HERE/../../packaging/image.py" "$kup" "$work/kup.tar"
nodes=("$CPS" "$WORKERS")
for part in "$@"; do
  case $part in
    waves) waves;;
    power) power "${nodes[@]}";;
    cut) cut_off "${CPS%% *}" "${nodes[1]}";;
    *) die "there is no part \`$part\`: the parts are waves, power and cut";;
  esac
done
"$HERE/down.sh"
rm -rf "$work"
