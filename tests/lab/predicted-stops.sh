#!/usr/bin/env bash
# predicted-stops.sh: tests on 1+2 nodes that kup refuses a run that it has seen fail, and no other.
#   1. A playbook without `install kubeadm` on the workers is refused, and nothing changes.
#   2. A required spread over hosts with `nodeTaintsPolicy: Honor` and a PDB lets the workers reboot.
#   3. Without that policy, the upgrade from FROM to TO is refused, and the printed command finishes it.
# KUP selects the binary. IS_UP=1 uses a cluster that runs already. $LAB/log/predicted-stops has the output.
set -euo pipefail
export CPS=cp1 WORKERS="w1 w2"
# shellcheck source=/dev/null
. "$(dirname "$0")/env.sh"
KUP=${KUP:-$HERE/../../target/release/kup}
OUT=$LAB/log/predicted-stops
export KUP_STATE_DIR=$OUT/state
# From v1.35, kubeadm refuses the lab's cgroups v1.
UPGRADE=("v$TO" --set ignore_preflight_errors=SystemVerification --ssh-config "$SSH_CONFIG")

# kup NAME CODE ARGUMENT...: keeps the output in $OUT/NAME.log, and expects an exit code.
kup() {
  local code=0 began=$SECONDS
  op "$KUP" "${@:3}" --yes > "$OUT/$1.log" 2>&1 < /dev/null || code=$?
  say "$1: exit code $code after $((SECONDS - began)) s"
  [ "$code" = "$2" ] || { tail -n 30 "$OUT/$1.log" >&2; die "the exit code should be $2"; }
}
expect() { grep -qF -- "$2" "$OUT/$1.log" || die "$OUT/$1.log does not contain: $2"; }
state() {
  op kubectl get nodes -o json | jq -c '.items[] | [.spec.unschedulable, .status.nodeInfo.kubeletVersion]'
  for node in $NODES; do on "$node" "kubeadm version -o short; cat /etc/apt/sources.list.d/kubernetes.list; crictl ps -q | sort"; done
}

# spread POLICY: runs two pods on each worker, of which a PDB releases one at a time.
spread() {
  op kubectl delete deployment spread --ignore-not-found --cascade=foreground > /dev/null
  op kubectl apply -f - > /dev/null << END
apiVersion: apps/v1
kind: Deployment
metadata: {name: spread}
spec:
  replicas: 4
  selector: {matchLabels: {app: spread}}
  template:
    metadata: {labels: {app: spread}}
    spec:
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms: [{matchExpressions: [{key: node-role.kubernetes.io/control-plane, operator: DoesNotExist}]}]
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: DoNotSchedule
        nodeTaintsPolicy: $1
        labelSelector: {matchLabels: {app: spread}}
      containers: [{name: web, image: "localhost/web:1", args: [web, -addr, ":8080", -drain, 1s]}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: spread}
spec: {maxUnavailable: 1, selector: {matchLabels: {app: spread}}}
END
  op kubectl rollout status deployment/spread --timeout=2m > /dev/null
}

rm -rf "$OUT"
mkdir -p "$OUT"
cd "$OUT"
[ -n "${IS_UP:-}" ] || "$HERE/up.sh"

cat > forgetful.kup << 'END'
playbook "Upgrade"
param target: version
stage preflight { check kubeadm upgrade to=target }
stage backup { etcd snapshot into="./snapshots" }
stage control_plane { upgrade control planes to=target }
stage workers {
  each node in workers {
    package repository minor=target
    kubeadm upgrade node
    drain
    install kubelet, kubectl version=target
    restart kubelet
    wait healthy
    uncordon
  }
}
END
before=$(state)
kup forgetful 4 run forgetful.kup "${UPGRADE[@]}"
expect forgetful "[rehearsal-failure@kubeadm-upgrade-node]"
[ "$(state)" = "$before" ] || die "the refused run has changed the cluster"

spread Honor
kup honor 0 run std/node-reboot --set always=true --only w1,w2 --ssh-config "$SSH_CONFIG"

spread Ignore
kup refused 4 upgrade "${UPGRADE[@]}"
expect refused "bypass_pdbs=default/spread"
read -ra printed <<< "$(sed -n 's/^next: kup //p' refused.log)"
kup printed 0 "${printed[@]}"
[ "$(op kubectl get nodes -o json | jq -r '.items[].status.nodeInfo.kubeletVersion' | sort -u)" = "v$TO" ] || die "a kubelet is old"

say "passed"
[ -n "${IS_UP:-}" ] || "$HERE/down.sh"
