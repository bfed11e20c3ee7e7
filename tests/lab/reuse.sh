#!/usr/bin/env bash
# reuse.sh: tests a team's repository on two clusters, with 1+2 and 1+1 nodes.
#   1. One `kup fleet apply` upgrades both from their values files, with an extension from a package.
#   2. std/node-maintenance waits while w2 loses its power, and then tests and uncordons it.
# KUP selects the binary. IS_UP=1 uses clusters that run already. $LAB/log/reuse has the repository and the output.
set -euo pipefail
export CPS=cp1 WORKERS="w1 w2"
# shellcheck source=/dev/null
. "$(dirname "$0")/env.sh"
KUP=${KUP:-$HERE/../../target/release/kup}
OUT=$LAB/log/reuse
export KUP_STATE_DIR=$OUT/state

# kup NAME CODE ARGUMENT...: keeps the output in $OUT/NAME.log, and expects an exit code.
kup() {
  local code=0 began=$SECONDS
  op "$KUP" "${@:3}" > "$OUT/$1.log" 2>&1 < /dev/null || code=$?
  say "$1: exit code $code after $((SECONDS - began)) s"
  [ "$code" = "$2" ] || { tail -n 30 "$OUT/$1.log" >&2; die "the exit code should be $2"; }
}
expect() { grep -qF -- "$2" "$OUT/$1.log" || die "$OUT/$1.log does not contain: $2"; }
versions() { op kubectl --kubeconfig "$1" get nodes -o jsonpath='{.items[*].status.nodeInfo.kubeletVersion}'; }
w2_is() { [ "$(op kubectl get node w2 --no-headers | awk '{ print $2 }')" = "$1" ]; }

rm -rf "$OUT"
mkdir -p "$OUT/platform" "$OUT/team/clusters"
if [ -z "${IS_UP:-}" ]; then
  "$HERE/up.sh" > "$OUT/up.log" 2>&1
  CLUSTER=2 CPS=cp4 WORKERS=w3 "$HERE/up.sh" >> "$OUT/up.log" 2>&1
fi

cd "$OUT/platform"
cat > alerts.kup << END
param site: string

at outage where worker {
  set batch=1
  before { run command "echo mute \${site} \${node} >> $OUT/alerts.log" on=local { allow no-undo "a message" } }
}
END
git init --quiet && git add . && git -c user.name=lab -c user.email=lab@localhost commit --quiet -m alerts && git tag v1.0.0

cd "$OUT/team"
kup add 0 add "file://$OUT/platform@v1.0.0"
values() { # values NAME KUBECONFIG
  printf 'kubeconfig = "%s"\nssh_config = "%s"\nwith = ["lib/platform/alerts"]\nsite = "%s"\n' "$2" "$SSH_CONFIG" "$1"
}
values staging "$LAB/op/admin2.conf" > clusters/staging.toml
{ values prod "$ADMIN_CONF"; printf 'drain_timeout = "7m"\n\n[[host]]\nname = "cp1"\nroles = ["control-plane"]\n'; } > clusters/prod.toml
cat > fleet.toml << END
name = "shop"
target = "v$TO"
set.drain_timeout = "9m"

[[wave]]
name = "all"
clusters = ["staging", "prod"]
at_once = 2

[cluster]
staging.values = "clusters/staging.toml"
prod.values = "clusters/prod.toml"
END

kup plan 0 fleet plan
kup apply 0 fleet apply
[ "$(versions "$ADMIN_CONF") $(versions "$LAB/op/admin2.conf")" = "v$TO v$TO v$TO v$TO v$TO" ] || die "a node is not upgraded"
for line in "staging w3" "prod w1" "prod w2"; do expect alerts "mute $line"; done
kup prod 0 report --values clusters/prod.toml
expect prod "drain_timeout = 7m"
CLUSTER=2 "$HERE/down.sh" > /dev/null

kup drain 3 run std/node-maintenance --set which=w2 --values clusters/prod.toml --yes
w2_is Ready,SchedulingDisabled || die "w2 is not cordoned"
"$HERE/node.sh" kill w2
await 120 "w2 stays Ready" w2_is NotReady,SchedulingDisabled
"$HERE/node.sh" start w2

# The printed command must work while the node is still starting.
read -ra approve < <(sed -n 's/^next: kup \(approve .*\)/\1/p' "$OUT/drain.log")
kup return 0 "${approve[@]}"
expect return "ok try node"
w2_is Ready || die "w2 is not back in service"
say "passed"
