#!/usr/bin/env bash
# edits.sh [PART...]: tests on 1+2 nodes that an upgrade from FROM to TO keeps manual edits. Each part creates its own cluster.
#   unedited  A node whose kubeadm preflight fails stops the run before any change. Once it is repaired, the upgrade finishes
#             without a word about edits, and changes only what kup's list of replaced things has.
#   edited    The plan is refused, its printed commands work, and every edit is still in effect after the upgrade.
# KUP selects the binary. IS_UP=1 uses a cluster that runs already. $LAB/log/edits has the output.
set -euo pipefail
export CPS=cp1 WORKERS="w1 w2"
# shellcheck source=/dev/null
. "$(dirname "$0")/env.sh"
KUP=${KUP:-$HERE/../../target/release/kup}
OUT=$LAB/log/edits
export KUP_STATE_DIR=$OUT/state
UPGRADE=(upgrade "v$TO" --ssh-config "$SSH_CONFIG")
# From v1.35, kubeadm refuses the lab's cgroups v1.
[ "$(cut -d . -f 2 <<< "$TO")" -lt 35 ] || UPGRADE+=(--set ignore_preflight_errors=SystemVerification)

# kup NAME CODE ARGUMENT...: keeps the output in $OUT/NAME.log, and expects an exit code.
kup() {
  local code=0 began=$SECONDS
  op "$KUP" "${@:3}" --yes > "$OUT/$1.log" 2>&1 < /dev/null || code=$?
  say "$1: exit code $code after $((SECONDS - began)) s"
  [ "$code" = "$2" ] || { tail -n 30 "$OUT/$1.log" >&2; die "the exit code should be $2"; }
}
# printed NAME WORDS: prints the first command in that output that starts with these words.
printed() { grep -oE "\`$2[^\`]*\`" "$OUT/$1.log" | head -n 1 | tr -d '`'; }
system() { op kubectl -n kube-system "$@"; }
versions() { for node in $NODES; do on "$node" "kubeadm version -o short; kubelet --version"; done; }

unedited() {
  local before
  before=$(versions)
  "$HERE/replaced.py" before.json cp1 w1 w2

  on w2 "mv /etc/kubernetes/kubelet.conf /root/"
  on w2 "sed 's#server: .*#server: https://127.0.0.1:1#' /root/kubelet.conf > /etc/kubernetes/kubelet.conf"
  kup preflight 3 "${UPGRADE[@]}"
  grep -q "w2.*preflight\|preflight.*w2" preflight.log || die "kup does not name kubeadm's preflight on w2"
  [ "$(versions)" = "$before" ] || die "a node has changed"
  on w2 "mv /root/kubelet.conf /etc/kubernetes/"

  kup unedited 0 resume
  ! grep -E 'lost-flag|changed-addon|your edits|would misread' preflight.log unedited.log || die "kup has found an edit"
  "$HERE/replaced.py" before.json cp1 w1 w2
}

edits() {
  op kubectl get node w1 w2 -o jsonpath='{range .items[*]}{.status.capacity.pods} {end}'
  system get service kube-dns -o jsonpath='{.spec.type} '
  system get deployment coredns -o jsonpath='{.spec.template.spec.hostAliases[0].ip} '
  system get configmap coredns -o jsonpath='{.data.Corefile}' | grep -o 'forward . [^ ]*'
  system get serviceaccount kube-proxy -o jsonpath='{.imagePullSecrets[0].name} '
  on cp1 "grep -o -- --v=3 /etc/kubernetes/manifests/kube-scheduler.yaml"
  on w1 "grep podPidsLimit /var/lib/kubelet/config.yaml"
}

edited() {
  on w1 "sed -i 's/^ExecStart=.\+/& --max-pods=77/' /usr/lib/systemd/system/kubelet.service.d/10-kubeadm.conf
    echo 'podPidsLimit: 9000' >> /var/lib/kubelet/config.yaml; systemctl daemon-reload; systemctl restart kubelet"
  on w2 "sed -i '1i # ours' /var/lib/kubelet/kubeadm-flags.env; rm -f /etc/default/kubelet
    echo KUBELET_EXTRA_ARGS=--max-pods=66 >> /var/lib/kubelet/kubeadm-flags.env; systemctl restart kubelet"
  on cp1 "sed -i 's/^    - kube-scheduler$/&\n    - --v=3/' /etc/kubernetes/manifests/kube-scheduler.yaml"
  system patch service kube-dns -p '{"spec":{"type":"NodePort"}}'
  system patch serviceaccount kube-proxy -p '{"imagePullSecrets":[{"name":"mirror"}]}'
  system get configmap coredns -o yaml | sed "s#forward . /etc/resolv.conf#forward . $REPO#" | system replace -f -
  system patch deployment coredns -p '{"spec":{"template":{"spec":{"hostAliases":[{"ip":"192.0.2.7","hostnames":["ldap"]}]}}}}'
  system rollout status deployment/coredns
  sleep 30
  local before
  before=$(edits)
  say "edits: ${before//$'\n'/ }"

  kup refused 4 "${UPGRADE[@]}"
  on w1 "$(printed refused 'sudo install')"
  on w1 "$(printed refused 'sudo mkdir')"
  on cp1 "mkdir -p /etc/kubernetes/patches"
  sh -c "$(printed refused 'printf')"
  local -a upload
  read -ra upload <<< "$(printed refused 'kup run std/kubeadm-config')"
  kup configuration 0 "${upload[@]:1}"

  kup edited 0 "${UPGRADE[@]}" --set patches=/etc/kubernetes/patches
  [ "$(edits)" = "$before" ] || die "an edit is lost: $(edits)"
  system get deployment/coredns daemonset/kube-proxy -o jsonpath='{..image}' > images
  grep -q "coredns:$(image "$TO" coredns) .*kube-proxy:v$TO" images || die "an add-on is not upgraded: $(cat images)"
}

[ $# -gt 0 ] || set -- unedited edited
for part; do
  rm -rf "${OUT:?}/state" "$OUT/before.json"
  mkdir -p "$OUT"
  cd "$OUT"
  [ -n "${IS_UP:-}" ] || "$HERE/up.sh"
  case $part in
    unedited) unedited ;;
    edited) edited ;;
    *) die "there is no part $part" ;;
  esac
  say "$part: passed"
  [ -n "${IS_UP:-}" ] || "$HERE/down.sh"
done
