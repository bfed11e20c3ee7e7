#!/usr/bin/env bash
# careful.sh [PART...]: tests on 3+2 nodes that kup asks before it changes something. Without a PART, it runs all three.
#   stale      a member of etcd stops while its pod looks ready: no other node reboots, and kup can repair the member
#   rollback   a rollback uses the ssh configuration of its run, and changes nothing if a host key is refused
#   twice      an upgrade from FROM to TO that takes each worker out of HAProxy, and a second run that changes nothing
# KUP selects the program. IS_UP=1 uses a cluster that runs already. $LAB/log/careful has the output.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "$0")/env.sh"
KUP=${KUP:-$HERE/../../target/release/kup}
OUT=$LAB/log/careful
MANIFEST=/etc/kubernetes/manifests/etcd.yaml
export KUP_STATE_DIR=$OUT/state

# kup NAME CODE COMMAND...: keeps the output in $OUT/NAME.log, and expects an exit code.
kup() {
  local code=0 began=$SECONDS
  op "$KUP" "${@:3}" > "$OUT/$1.log" 2>&1 < /dev/null || code=$?
  say "kup ${*:3}: exit code $code after $((SECONDS - began)) s"
  [ "$code" = "$2" ] || { tail -n 30 "$OUT/$1.log" >&2; die "the exit code should be $2"; }
}
run() { kup "$1" "$2" run "${@:3}" --yes --ssh-config "$OUT/ssh_config"; }
upgrade() { run "$1" "$2" std/kubeadm-minor --set "target=v$TO" --set "snapshots=$OUT/snapshots" "${@:3}"; }
has_printed() { grep -qF -- "$2" "$OUT/$1.log"; }
expect() { has_printed "$@" || die "$OUT/$1.log does not contain: $2"; }
same() { [ "$2" = "$3" ] || die "$1: \`$2\` should be \`$3\`"; }

boot_id() { on "$1" cat /proc/sys/kernel/random/boot_id; }
api_versions() { for node in $CPS; do op curl -sk "https://$node:6443/version" | jq -r .gitVersion; done | sort -u; }
kubelet_versions() { op kubectl get nodes -o json | jq -r '.items[].status.nodeInfo.kubeletVersion' | sort -u; }
# Prints the containers that run on each node, and the start of its kubelet.
processes() { for node in $NODES; do on "$node" "crictl ps -q | sort; systemctl show kubelet -p ActiveEnterTimestamp"; done; }

# reboot_playbook FIRST_STEP: prints a playbook that stops the member of cp3, and then reboots cp2.
# The fault is in a script, because the rehearsal would understand the command and refuse the plan.
reboot_playbook() {
  echo "ssh -F $SSH_CONFIG cp3 mv $MANIFEST /root/ && sleep 14" > "$OUT/fault.sh"
  cat << END
playbook "Reboot one control plane node"
stage before {
  run command "sh $OUT/fault.sh" on=local { allow no-undo "it is the fault" }
}
stage reboot {
  each node in nodes("cp2") {
    $1
    drain
    reboot always=true
    wait healthy
    uncordon
  }
}
END
}

stale() {
  local boot kup_pid
  boot=$(boot_id cp2)
  reboot_playbook "wait healthy control_plane { timeout 30s }" > "$OUT/wait.kup"
  run wait 3 "$OUT/wait.kup"
  expect wait "etcd on cp3 is not ready"
  say "the API shows etcd-cp3 as: $(op kubectl -n kube-system get pod etcd-cp3 --no-headers 2>&1 || true)"
  kup abort 0 abort --yes --why "the test is over"

  cat > "$OUT/repair.kup" << END
playbook "Repair a member"
stage repair {
  run command "mv /root/etcd.yaml $MANIFEST" on="cp3"
  wait healthy control_plane
}
END
  run repair 0 "$OUT/repair.kup"

  reboot_playbook "" > "$OUT/law.kup"
  : > "$OUT/law.log"
  run law 0 "$OUT/law.kup" &
  kup_pid=$!
  await 120 "the law does not hold the drain" has_printed law "etcd on cp3 is not ready (safety rule"
  sleep 45
  same "the boot of cp2" "$(boot_id cp2)" "$boot"
  on cp3 mv /root/etcd.yaml "$MANIFEST"
  wait "$kup_pid"
  [ "$(boot_id cp2)" != "$boot" ] || die "cp2 has not rebooted after the repair"
}

rollback() {
  upgrade way-back 3 --set rollback_window=7d
  same "the API servers" "$(api_versions)" "v$TO"

  { printf 'Host cp3\n  UserKnownHostsFile /dev/null\n'; cat "$SSH_CONFIG"; } > "$OUT/ssh_config"
  kup refused 8 rollback --yes
  expect refused "cannot reach cp3"
  kup unreachable 6 rollback --yes --unreachable cp3
  expect unreachable "unreachable, so not rolled back: cp3"
  ! has_printed unreachable "partly undone" || die "a node that kup has not reached is called partly undone"
  same "the API servers" "$(api_versions)" "v$TO"

  cp "$SSH_CONFIG" "$OUT/ssh_config"
  kup back 0 rollback --yes
  expect back "using the run's options: --ssh-config"
  same "the API servers" "$(api_versions)" "v$FROM"
}

# Prints a script that disables or enables a worker in HAProxy. It logs the state before and after; 1 means maintenance.
lbctl() {
  cat << END
ask() { echo "\$1" | curl -s --unix-socket $RUN/admin.sock telnet://haproxy; }
state() { ask "show servers state web" | awk -v node="\$1" '\$4 == node { print \$7 }'; }
before=\$(state "\$2")
ask "\$1 server web/\$2"
echo "\$2:\$before-\$(state "\$2")" >> $OUT/haproxy.log
END
}

twice() {
  local before balanced=(--with std/load-balancer --set "lb_leave=sh $OUT/lbctl disable" --set "lb_join=sh $OUT/lbctl enable")
  lbctl > "$OUT/lbctl"
  : > "$OUT/haproxy.log"
  upgrade first 0 "${balanced[@]}"
  same "the API servers" "$(api_versions)" "v$TO"
  same "the kubelets" "$(kubelet_versions)" "v$TO"
  before=$(processes)
  upgrade second 0 "${balanced[@]}"
  same "the changes in HAProxy" "$(xargs < "$OUT/haproxy.log")" "w1:0-1 w1:1-0 w2:0-1 w2:1-0"
  expect second "done: 0 changes"
  same "the processes" "$(processes)" "$before"
}

[ $# -gt 0 ] || set -- stale rollback twice
for part in "$@"; do
  [[ $part =~ ^(stale|rollback|twice)$ ]] || die "there is no part \`$part\`; the parts are stale, rollback and twice"
done
mkdir -p "$OUT"
cp "$SSH_CONFIG" "$OUT/ssh_config"
[ -n "${IS_UP:-}" ] || "$HERE/up.sh"
for part in "$@"; do
  "$part"
  say "$part: passed"
done
[ -n "${IS_UP:-}" ] || "$HERE/down.sh"
