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
# starts N ARGUMENT...: does the same, and fails if the run is refused, as while the last one's kubeadm is still at work.
starts() {
  begin "$@"
  until grep -q ' started ' "$1.log"; do
    kill -0 "${PIDS[$1]}" 2> /dev/null || { say "refused: $(grep -m 1 -E '^(error|blocked)' "$1.log")"; return 1; }
    sleep 0.5
  done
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

# A long command outlives its kup, and holds off other runs. Its own run can be rolled back from a copy.
cat > long.kup << 'END'
playbook "Long"
stage work {
  run command "sh -c 'touch /run/began; sleep 120; touch /run/ended'" on=first(workers) {
    long
    undo { run command "rm /run/began /run/ended" on=first(workers) }
  }
}
END
begin 8 run long.kup
await 60 "the long command does not start" on w1 'test -e /run/began'
kill -STOP "${PIDS[8]}"
! starts 9 run long.kup || die "a run starts beside the lock's holder"
await 240 "the run does not look interrupted" is_interrupted 9
! starts 9 run long.kup || die "a run starts beside the long command"
grep -q 'still running on w1' 9.log || die "the refusal has another cause"
cp -a machine-8 machine-7
begin 7 rollback
wait "${PIDS[7]}" || die "the copy cannot be rolled back"
kill -CONT "${PIDS[8]}"
! wait "${PIDS[8]}" || die "the woken kup reports success"
on w1 '! test -e /run/began -o -e /run/ended' || die "the rollback has not lasted"
say "a long command has held off another run, and was rolled back from a copy"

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
  await 400 "machine $next does not start" starts "$next" "${words[@]}"

  kill -CONT "${PIDS[n]}"
  code=0
  wait "${PIDS[n]}" || code=$?
  [ "$code" = 3 ] || die "the woken kup exits with $code"
  grep -q 'lock was taken over' "$n.log" || die "the woken kup does not name the cause"
  [ "$(units "$run")" = "$before" ] || die "the woken kup has started a unit"
  say "suspended at ${STEPS[n]}: woke up, and exited with 3; recorded commands: $sent before, $(changes "$n") after"
done

wait "${PIDS[next]}" || die "the last machine has not finished the upgrade"
[ "$(op kubectl get nodes --no-headers | grep -c " Ready .*v$TO")" = 3 ] || die "a node is cordoned or old"
say passed
[ -n "${IS_UP:-}" ] || "$HERE/down.sh"
