#!/usr/bin/env bash
# sleep.sh: suspends an upgrade from FROM to TO on 1+2 nodes at five steps. Each time, another machine continues with what its
# screens propose, and the first kup wakes up while that one is at work. The nodes' logs must show no new command from it.
# KUP selects the binary. IS_UP=1 uses a cluster that runs already. $LAB/log/sleep has the output.
set -euo pipefail
export CPS=cp1 WORKERS="w1 w2"
# shellcheck source=/dev/null
. "$(dirname "$0")/env.sh"
KUP=${KUP:-$HERE/../../target/release/kup}
OUT=$LAB/log/sleep
# Each kup is suspended as soon as its output has this line.
STEPS=('begins download packages' 'cp1 changes kubeadm upgrade apply' 'w1 changes drain' 'w1 changes install kubelet'
  'w2 changes restart kubelet')

# begin N ARGUMENT...: starts the kup of machine N, which has its own state directory.
begin() {
  "$HERE/op" "$KUP" "${@:2}" --yes --state-dir "machine-$1" --ssh-config "$SSH_CONFIG" > "$1.log" 2>&1 < /dev/null &
  PIDS[$1]=$!
}
status() { op "$KUP" status --state-dir "machine-$1" > "status-$1.log"; }
is_interrupted() { status "$1" && grep -q '^state: interrupted' "status-$1.log"; }
changes() { op "$KUP" show --json --state-dir "machine-$1" | grep -c '"command_sent"' || true; }
# The commands that a run has started on the nodes are systemd units with its ID.
units() { for node in $NODES; do on "$node" "journalctl -o cat | grep '^Started kup-$1' || true"; done; }

rm -rf "$OUT"
mkdir -p "$OUT"
cd "$OUT"
[ -n "${IS_UP:-}" ] || "$HERE/up.sh"
begin 0 upgrade "v$TO"
for n in "${!STEPS[@]}"; do
  await 900 "machine $n does not reach ${STEPS[n]}" grep -qE "${STEPS[n]}" "$n.log"
  kill -STOP "${PIDS[n]}"
  run=$(ls "machine-$n/runs")
  next=$((n + 1))
  await 240 "the run does not look interrupted" is_interrupted "$next"
  before=$(units "$run") sent=$(changes "$n")

  # The screen's command has the state directory already.
  read -ra words < <(sed -n 's/^finish its work: kup //p' "status-$next.log" | sed 's/ --state-dir.*//' | tail -n 1)
  [ "$n" != 1 ] || await 300 "kubeadm does not end" on cp1 '! pgrep -x kubeadm > /dev/null'
  begin "$next" "${words[@]}"
  await 300 "machine $next does not start" grep -q ' started ' "$next.log"

  kill -CONT "${PIDS[n]}"
  code=0
  wait "${PIDS[n]}" || code=$?
  [ "$code" = 3 ] && grep -q 'lock was taken over' "$n.log" || die "the woken kup exits with $code"
  [ "$(units "$run")" = "$before" ] || die "the woken kup has started a unit"
  say "suspended at ${STEPS[n]}: woke up, and exited with 3; recorded commands: $sent before, $(changes "$n") after"
done

wait "${PIDS[next]}" || die "the last machine has not finished the upgrade"
[ "$(op kubectl get nodes --no-headers | grep -c " Ready .*v$TO")" = 3 ] || die "a node is cordoned or old"
say passed
[ -n "${IS_UP:-}" ] || "$HERE/down.sh"
