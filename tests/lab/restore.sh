#!/usr/bin/env bash
# restore.sh [PART...]: tests backups and restores on a cluster with the control plane nodes in CPS, and one worker.
#   foreign  A second cluster refuses the snapshot, also over SSH and without its record. With `--accept`, the restore can be
#            rolled back.
#   lost     etcd's data is deleted. On a machine without runs, the printed commands restore the cluster, and leave no lock.
#   back     A restore with the API up frees the lock in the snapshot, and its rollback brings the later writes back.
# KUP selects the binary. IS_UP=1 uses clusters that run already. $LAB/log/restore has the output.
set -euo pipefail
export WORKERS=w1
# shellcheck source=/dev/null
. "$(dirname "$0")/env.sh"
KUP=${KUP:-$HERE/../../target/release/kup}
OUT=$LAB/log/restore
export KUP_STATE_DIR=$OUT/state
SSH=(--ssh-config "$SSH_CONFIG")

# kup NAME CODE ARGUMENT...: keeps the output in $OUT/NAME.log, and expects an exit code.
kup() {
  local code=0 began=$SECONDS
  op "$KUP" "${@:3}" > "$OUT/$1.log" 2>&1 < /dev/null || code=$?
  say "$1: exit code $code after $((SECONDS - began)) s"
  [ "$code" = "$2" ] || { tail -n 30 "$OUT/$1.log" >&2; die "the exit code should be $2"; }
}
# follow NAME CODE LOG VERB [ARGUMENT...]: runs the first `kup VERB` that an earlier output prints.
follow() {
  local words
  read -ra words < <(grep -oE "kup $4 [^\`]*" "$3.log" | head -n 1 | sed 's/  .*//') || die "$3 prints no kup $4"
  kup "$1" "$2" "${words[@]:1}" "${@:5}"
}
second() { env -u CPS -u WORKERS CLUSTER=2 "$@"; }
has() { op kubectl get configmap "$1" > /dev/null 2>&1; }
lacks() { op kubectl get configmaps -o name > names 2> /dev/null && ! grep -q "/$1$" names; }
is_free() { [ -z "$(op kubectl -n kube-system get lease kup --ignore-not-found -o jsonpath='{.spec.holderIdentity}')" ]; }

# Saves a snapshot while another run waits for its window, so that the snapshot has a held lock.
back_up() {
  op kubectl create configmap before-the-snapshot > /dev/null
  op timeout -s INT 40 "$KUP" run std/node-reboot --set always=true --window "$(date -u -d '3 days' +%a) 02:00-05:00 UTC" \
    --state-dir waiting --yes "${SSH[@]}" > waiting.log 2>&1 < /dev/null &
  await 40 "the waiting run takes no lock" eval '! is_free'
  kup backup 0 run std/etcd-backup --yes "${SSH[@]}"
  wait
  op kubectl create configmap after-the-snapshot > /dev/null
  SNAPSHOT=$(echo snapshots/*.db)
  RESTORE=(run std/etcd-restore --yes --set "from=$SNAPSHOT" "${SSH[@]}")
}

foreign() {
  local staging=(--kubeconfig "$LAB/op/admin2.conf")
  kup refused 4 "${RESTORE[@]}" "${staging[@]}"
  kup refused-over-ssh 4 "${RESTORE[@]}" --no-cluster --ssh root@cp4
  cp "$SNAPSHOT" plain.db
  kup refused-by-data 4 run std/etcd-restore --yes --set from=plain.db "${SSH[@]}" "${staging[@]}"
  kup refused-by-data-over-ssh 4 run std/etcd-restore --yes --set from=plain.db "${SSH[@]}" --no-cluster --ssh root@cp4
  [ "$(grep -l 'from another cluster' refused*.log | wc -l)" = 4 ] || die "a refusal has another cause"

  # The two clusters have different CAs and nodes, so this restore cannot become healthy.
  kup accepted 3 "${RESTORE[@]}" "${staging[@]}" --accept foreign-snapshot --why rebuilt
  local run
  run=$(basename "$(find state/runs/* -maxdepth 0 | tail -n 1)")
  op timeout -s INT -k 20 100 "$KUP" approve "$run" "${staging[@]}" > approved.log 2>&1 < /dev/null || true
  op kubectl "${staging[@]}" get configmap before-the-snapshot > /dev/null || die "the snapshot was not restored"
  kup foreign-rollback 0 rollback "$run" --yes "${staging[@]}"
  await 120 "the second cluster lacks its own data" op kubectl "${staging[@]}" get node cp4
}

lost() {
  for node in $CPS; do on "$node" "pkill -9 -x etcd; rm -rf /var/lib/etcd/member"; done
  sleep 20
  KUP_STATE_DIR=$OUT/laptop
  kup first-error 8 "${RESTORE[@]}"
  follow over-ssh 3 first-error run --yes
  follow approved 0 over-ssh approve
  KUP_STATE_DIR=$OUT/state

  await 60 "the snapshot's data is missing" has before-the-snapshot
  lacks after-the-snapshot || die "the later write is still there"
  is_free || die "the restored lock is held"
  op kubectl wait --for=condition=Ready node --all --timeout=180s
  op kubectl create configmap after-the-snapshot > /dev/null
}

back() {
  kup restore 3 "${RESTORE[@]}"
  follow restored 0 restore approve
  lacks after-the-snapshot || die "the later write is still there"
  is_free || die "the restored lock is held"

  kup rollback 0 rollback --yes
  await 120 "the later write has not returned" has after-the-snapshot
}

[ $# -gt 0 ] || set -- foreign lost back
rm -rf "$OUT"
mkdir -p "$OUT"
cd "$OUT"
[ -n "${IS_UP:-}" ] || "$HERE/up.sh"
[[ -n ${IS_UP:-} || $* != *foreign* ]] || second "$HERE/up.sh"
op kubectl delete configmap before-the-snapshot after-the-snapshot --ignore-not-found
back_up
for part; do
  case $part in
    foreign) foreign ;;
    lost) lost ;;
    back) back ;;
    *) die "there is no part $part" ;;
  esac
  say "$part: passed"
done
[[ -n ${IS_UP:-} || $* != *foreign* ]] || second "$HERE/down.sh"
[ -n "${IS_UP:-}" ] || "$HERE/down.sh"
