#!/usr/bin/env bash
# desired-state.sh: a commit moves two clusters from FROM to TO, each in its window and without a person. A newer release
# that is marked as bad is left out, and applying the same file 100 times changes nothing.
# FROM and TO are patches of one minor: FROM=1.34.0 TO=1.34.3 ./desired-state.sh
# KUP selects the program. After a failure the clusters stay up, and $LAB/log/desired-state has the output of all commands.
set -euo pipefail
. "$(dirname "$0")/env.sh"
[ "${FROM%.*}" = "${TO%.*}" ] || die "FROM=$FROM and TO=$TO must be patches of one minor"
export FROM TO
kup=$(realpath "${KUP:-$HERE/../../target/release/kup}")
work=$LAB/log/desired-state
bad=${TO%.*}.$((${TO##*.}+1))
rm -rf "$work"; mkdir -p "$work/origin/tables"
export KUP_STATE_DIR=$work/state KUP_TABLES=tables

k() { CLUSTER=$1 op kubectl "${@:2}"; }
versions() { k "$1" get nodes -o json | jq -r '[.items[].status.nodeInfo.kubeletVersion] | unique | join(" ")'; }
commit() { git -C "$work/origin" add .; git -C "$work/origin" -c user.name=ann -c user.email=ann@example.com commit -qm "$1"; say "commit: $1"; }
job() { # job ARGUMENTS: does what a scheduler does, in a new checkout and with the environment of cron
  rm -rf "$work/job"; git clone -q "$work/origin" "$work/job"
  (cd "$work/job" && op env -u USER -u KUBECONFIG "$kup" fleet "$@" --ssh-config "$SSH_CONFIG" < /dev/null)
}
apply() { job apply >> "$work/apply.log" 2>&1 || { tail -20 "$work/apply.log" >&2; die "\`kup fleet apply\` needs a person"; }; }
field() { job status --json | jq -r --arg name "$1" "select(.cluster == \$name).$2"; }
is_current() { # On a busy machine, a check can block the start of a run. The next call tries it again, without a person.
  job apply >> "$work/apply.log" 2>&1 || [ $? = 6 ] || { tail -20 "$work/apply.log" >&2; die "a run needs a person"; }
  [ "$(field prod state) $(field prod behind)" = "done false" ] || { sleep 10; false; }
}
window() { echo "daily $(date -u -d "@$1" +%H:%M)-$(date -u -d "@$(($1+7200))" +%H:%M) UTC"; }
began() { date -d "$(jq -rs --arg name "$1" 'first(.[] | select(.cluster == $name)).at' "$work/state/fleets/lab/fleet.jsonl")" +%s; }
everything() { # prints the state of kup, the objects that a run changes, and the number of ssh logins
  (cd "$work/state" && find . -type f -exec sha256sum {} + | sort)
  for c in 2 3; do
    k $c get nodes,pods,configmaps -A -o json | jq -c '.items[] | [.metadata.uid, .spec, .data]'
    k $c get leases -n kube-system -o name
    for n in $(cat "$LAB/run/$c/nodes"); do "$HERE/node.sh" shell "$n" journalctl -q -o cat | grep -c 'Accepted publickey'; done
  done
}
fleet() { # fleet TARGET CANARY_OPENS PROD_OPENS
  cat > "$work/origin/fleet.toml" <<F
name = "lab"
target = "$1"
bad = ["v$bad"]
set.snapshots = "$work/snapshots"

[[wave]]
name = "canary"
clusters = ["dev"]
window = "$(window "$2")"
soak = "30s"

[[wave]]
name = "prod"
clusters = ["prod"]
window = "$(window "$3")"

[cluster]
dev.kubeconfig = "$LAB/op/admin2.conf"
prod.kubeconfig = "$LAB/op/admin3.conf"
F
}

for c in 2 3; do
  [ -e "$LAB/run/$c" ] || env -u CPS -u WORKERS CLUSTER=$c "$HERE/up.sh" >> "$work/up.log" 2>&1 || die "cluster $c does not come up, see $work/up.log"
done
git init -q "$work/origin"
cat > "$work/origin/tables/patches.toml" <<F
known_until = "$(date -u -d tomorrow +%F)"
patch = [$(for v in "$FROM" "$TO" "$bad"; do printf '{ version = "v%s", released = "2026-01-01" },' "$v"; done)]
F
fleet "v$FROM" "$(date +%s)" "$(date +%s)"; commit "stay at v$FROM"
apply
[ ! -e "$work/state/runs" ] || die "a run has begun, although the clusters have their version"

canary=$(( ($(date +%s)/60 + 2) * 60 )); prod=$((canary + ${PROD_LATER:-600}))
fleet "v${TO%.*}" "$canary" "$prod"; commit "follow v${TO%.*}"
apply
[ "$(field dev reason)" = window ] || die "the canary does not wait for its window"
await 3600 "the clusters are not upgraded within an hour" is_current
grep -q "v$bad is marked as bad" "$work/apply.log" || die "kup does not say why it has left out v$bad"
[ "$(began dev)" -ge "$canary" ] && [ "$(began prod)" -ge "$prod" ] || die "a cluster has begun before its window"
[ "$(versions 2) $(versions 3)" = "v$TO v$TO" ] || die "the clusters are at $(versions 2) and $(versions 3)"
say "both clusters are at v$TO; they began $(($(began dev)-canary)) s and $(($(began prod)-prod)) s after their windows opened"

everything > "$work/before"
for _ in $(seq 100); do apply; done
git -C "$work/origin" checkout -q HEAD~1 -- fleet.toml; commit "the old file again"
apply
everything > "$work/after"
diff "$work/before" "$work/after" >&2 || die "applying the same file or an old one has changed something"
say "applying the same file 100 times, and then the old one, has changed nothing"

# A run that reaches a closed window pauses, so that no job waits for hours.
cat > "$work/origin/late.kup" <<F
playbook "Wait for a window"
stage now { each node in workers { run command "true" { allow undo-or-say-so "it changes nothing" } } }
stage later {
  window "$(window $(($(date +%s)+36000)))"
  each node in workers { run command "true" { allow undo-or-say-so "it changes nothing" } }
}
F
printf 'name = "late"\nplaybook = "late.kup"\ncluster.dev.kubeconfig = "%s"\n[[wave]]\nname = "all"\nclusters = ["dev"]\n' "$LAB/op/admin2.conf" > "$work/origin/fleet.toml"
commit "a playbook whose window is closed"
apply; apply
[ "$(field dev state)" = paused ] || die "the run does not pause until its window opens"
say "a run that waits for its window pauses, and needs no person"

for c in 2 3; do CLUSTER=$c "$HERE/down.sh"; done
