#!/usr/bin/env bash
# data.sh: tests a playbook that works with data, on 1+2 nodes. It templates HAProxy's backends, takes each worker out of the
# lab's balancer with `during`, and loops over namespaces that it has read.
#   1. kup is killed in each stage, and is resumed. The last stage fails, and rolls itself back.
#   2. `kup rollback` undoes the other stages.
#   3. After a repair, a new run is killed in each stage too, and finishes.
# KUP selects the binary. IS_UP=1 uses a cluster that runs already. $LAB/log/data has the playbook and the output.
set -euo pipefail
export CPS=cp1 WORKERS="w1 w2"
# shellcheck source=/dev/null
. "$(dirname "$0")/env.sh"
KUP=${KUP:-$HERE/../../target/release/kup}
OUT=$LAB/log/data
export KUP_STATE_DIR=$OUT/state

# kup NAME CODE ARGUMENT...: keeps the output in $OUT/NAME.log, and expects an exit code.
kup() {
  local code=0 began=$SECONDS
  op "$KUP" "${@:3}" --ssh-config "$SSH_CONFIG" --yes > "$OUT/$1.log" 2>&1 < /dev/null || code=$?
  say "$1: exit code $code after $((SECONDS - began)) s"
  [ "$code" = "$2" ] || { tail -n 30 "$OUT/$1.log" >&2; die "the exit code should be $2"; }
}
# killed NAME STEP ARGUMENT...: kills kup as soon as it has found work for a step.
killed() {
  "$HERE/op" "$KUP" "${@:3}" --ssh-config "$SSH_CONFIG" --json > "$OUT/$1.log" 2>&1 < /dev/null &
  await 120 "kup does not reach $2" grep -qs "work_found.*$2" "$OUT/$1.log"
  kill -KILL $!
  wait $! 2> /dev/null || true
  say "$1: killed in $2"
  # A command that has started runs to its end.
  sleep 2
}
killed_in_each_stage() {
  killed "$1-prepare" prepare/ run data.kup --yes
  # kup cannot know what a local command did while it was dead. It pauses, or rolls the stage back.
  kup "$1-unknown" 3 resume
  killed "$1-backends" backends/ retry prepare/run-command
  killed "$1-workers" workers/w2/drain resume --yes
  killed "$1-tenants" tenants/tenant-shop resume --yes
  kup "$1-stage" 3 resume
  same "tickets" "$(tickets)" ""
}
same() { [ "$2" = "$3" ] || die "$1: \`$2\` instead of \`$3\`"; }
tickets() { op kubectl get namespaces -l tenant -o jsonpath='{.items[*].metadata.labels.ticket}'; }
maintenance() { sh lbctl "show servers state web" | awk '$2 == "web" { print $7 }' | xargs; }
files() { for node in cp1 w1 w2; do on "$node" 'grep -hs "^  *server " /etc/haproxy/web.cfg' || true; done | xargs; }
all_in_service() {
  same "maintenance in HAProxy" "$(maintenance)" "0 0"
  same "cordons" "$(op kubectl get nodes -o jsonpath='{.items[*].spec.unschedulable}')" ""
}

rm -rf "$OUT"
mkdir -p "$OUT"
[ -n "${IS_UP:-}" ] || "$HERE/up.sh" > "$OUT/up.log" 2>&1
cd "$OUT"
for name in tenant-pay tenant-shop; do
  op kubectl create namespace "$name" --dry-run=client -o yaml | op kubectl apply -f - > /dev/null
  op kubectl label namespace "$name" tenant=true ticket- --overwrite > /dev/null
done

echo "echo \"\$1\" | curl -s --unix-socket $RUN/admin.sock telnet://haproxy" > lbctl
cat > web.cfg.j2 << 'END'
defaults
  mode tcp
  timeout connect 2s
  timeout client 1m
  timeout server 1m
listen web
  bind {{ node.internal_ip }}:8099
{% for worker in workers if worker.name != node.name %}
  server {{ worker.name }} {{ worker.internal_ip }}:{{ params.port }} check
{% endfor %}
END
sed "s#OUT#$OUT#g; s#NODEPORT#$NODEPORT#" > data.kup << 'END'
playbook "Move the tenants behind HAProxy"

param port: number = NODEPORT

let spaces: [string] = read command "kubectl get namespaces -l tenant -o custom-columns=:metadata.name --no-headers" on=local

stage prepare {
  let change: { id: number } = run command "sleep 1; echo '{\"id\": 42, \"by\": \"lab\"}' | tee OUT/ticket" on=local {
    undo { run command "grep -q ${change.id} OUT/ticket && rm OUT/ticket" on=local }
  }
}

stage backends {
  write file "/etc/haproxy/web.cfg" template="./web.cfg.j2" on=first(control_plane)
  read command "haproxy -c -f /etc/haproxy/web.cfg" on=first(control_plane)
}

stage workers {
  each node in workers {
    during {
      run command "sh OUT/lbctl 'disable server web/${node}'" on=local {
        undo { run command "sh OUT/lbctl 'enable server web/${node}'" on=local }
      }
    }
    drain
    write file "/etc/haproxy/web.cfg" template="./web.cfg.j2"
    restart kubelet
    wait healthy
    uncordon
  }
}

stage tenants {
  on failure { rollback }
  each space in spaces {
    run command "sleep 1; kubectl label namespace ${space} ticket=${change.id} --overwrite" on=local {
      undo { run command "kubectl label namespace ${space} ticket-" on=local }
    }
  }
  run command "test -e OUT/repaired" on=local { allow no-undo "a test" }
}
END

killed_in_each_stage first
kup failed 3 resume
grep -q "stage \`tenants\` was rolled back" failed.log || die "the stage is not rolled back"
same "tickets" "$(tickets)" ""
server() { echo "server $1 $(node_ip "$1"):$NODEPORT check"; }
backends="$(server w1) $(server w2) $(server w2) $(server w1)"
same "backends" "$(files)" "$backends"
all_in_service

kup back 0 rollback
same "backends" "$(files)" ""
[ ! -e ticket ] || die "the ticket is still open"
all_in_service

touch repaired
killed_in_each_stage second
kup finished 0 resume
same "tickets" "$(tickets)" "42 42"
same "backends" "$(files)" "$backends"
all_in_service
say "passed"
