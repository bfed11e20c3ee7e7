#!/usr/bin/env bash
# take-over.sh hard-way|kubespray: creates a cluster with this layout, takes it from FROM to TO and back with kup, and stops
# it. No request to the web service may fail, and with hard-way none to the API.
# KUP selects the program. After a failure, the cluster stays up; $LAB/log/take-over has the output.
# IS_UP=1 uses a cluster that runs already. A smaller cluster needs its own file in HOSTS. On a busy machine, raise TIMEOUT of probe.sh.
set -euo pipefail
export LAYOUT=${1:?usage: take-over.sh hard-way|kubespray}
. "$(dirname "$0")/env.sh"
KUP=${KUP:-$HERE/../../target/release/kup}
OUT=$LAB/log/take-over/$LAYOUT RELEASES=http://pkgs.k8s.lab/release
export KUP_STATE_DIR=$OUT/state

kup() { # kup NAME COMMAND...: keeps the output in $OUT/NAME.log, and expects the exit code CODE
  local code=0
  say "kup ${*:2}"
  op "$KUP" "${@:2}" --ssh-config "$SSH_CONFIG" > "$OUT/$1.log" 2>&1 < /dev/null || code=$?
  [ $code = "${CODE:-0}" ] || { tail -30 "$OUT/$1.log" >&2; die "kup has ended with $code"; }
}
run() { kup "$1" run "${@:2}" --yes --hosts "${HOSTS:-$HERE/take-over/$LAYOUT.toml}" --set "snapshots=$OUT/snapshots"; }
has() { local said; said=$("${@:2}"); grep -qF -- "$1" <<< "$said" || die "\`${*:2}\` does not print $1"; }
system() { op kubectl -n kube-system get "$@" -o yaml; }

expect_version() { # expect_version VERSION: asks the cluster itself, and not kup
  local n
  for n in $CPS; do has "\"v$1\"" op curl -sk "https://$n:6443/version"; done
  for n in $WORKERS; do has "kubeletVersion: v$1" system node "$n"; done
  "expect_${LAYOUT/-/_}" "$1"
}

expect_hard_way() {
  local n unit
  runs() { on "$1" "/proc/\$(systemctl show $2 -p MainPID --value)/exe --version"; }
  for n in $CPS; do
    for unit in kube-controller-manager kube-scheduler; do has "v$1" runs "$n" $unit; done
    ! on "$n" iptables -S INPUT | grep REJECT || die "the port of $n is still closed"
  done
  for n in $WORKERS; do has "v$1" runs "$n" kube-proxy; done
}

expect_kubespray() {
  local n
  for n in $NODES; do has "v$1" on "$n" kubeadm version -o short; done
  for n in $CPS; do has "kubernetesVersion: v$1" on "$n" cat /etc/kubernetes/kubeadm-config.yaml; done
  has "kube-proxy:v$1" system daemonset kube-proxy
  has "server: https://127.0.0.1:6443" system configmap kube-proxy
  has "coredns:$(image "$FROM" coredns)" system deployment coredns
}

hard_way() {
  run up std/binaries --set "target=v$TO" --set "from=$RELEASES"
  expect_version "$TO"
  kup back rollback --yes
}

kubespray() {
  run up std/kubeadm-minor --set "target=v$TO" --set "mirror=$RELEASES"
  expect_version "$TO"
  has "kube_version: $TO" tail -15 "$OUT/up.log"
  CODE=3 run ask std/rollback-control-plane --set "to=v$FROM"
  kup back approve "$(ls "$KUP_STATE_DIR/runs" | tail -1)"
  has "kube_version: $FROM" tail -15 "$OUT/back.log"
}

rm -rf "$OUT"; mkdir -p "$OUT"
[ -n "${IS_UP:-}" ] || "$HERE/up.sh"
rm -f "$PROBE_STOP"
trap 'touch "$PROBE_STOP"' EXIT
for target in web api; do "$HERE/probe.sh" $target 7200 "$OUT/$target.json" > /dev/null & done
"${LAYOUT/-/_}"
expect_version "$FROM"
touch "$PROBE_STOP"; wait
for target in web api; do
  say "$target: $(grep -E '"(requests|failed)"' "$OUT/$target.json" | tr -d '\n')"
  # With Kubespray, the kubelet restarts the API servers, so kup cannot take them out of the load balancer.
  [ "$LAYOUT $target" != "kubespray api" ] || continue
  grep -q '"failed": 0,' "$OUT/$target.json" || die "requests have failed, see $OUT/$target.json"
done
"$HERE/down.sh"
say "$LAYOUT: passed"
