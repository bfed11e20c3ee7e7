#!/usr/bin/env bash
# proxy.sh: kup reaches the API through a pod on the only node, and drains that node. The command that it prints must bring the
# API back, and the time after its warning must not count as downtime.
# KUP selects the binary. IS_UP=1 uses a cluster that runs already. $LAB/log/proxy has the output.
set -euo pipefail
export CPS=cp1 WORKERS=""
# shellcheck source=/dev/null
. "$(dirname "$0")/env.sh"
KUP=${KUP:-$HERE/../../target/release/kup}
OUT=$LAB/log/proxy

rm -rf "$OUT"
mkdir -p "$OUT"
cd "$OUT"
[ -n "${IS_UP:-}" ] || "$HERE/up.sh"

op kubectl apply -f - << END
apiVersion: v1
kind: ConfigMap
metadata: { name: proxy }
data:
  api.cfg: |
    listen api
      bind :7443
      timeout connect 5s
      timeout client 1h
      timeout server 1h
      server cp1 127.0.0.1:6443
---
apiVersion: apps/v1
kind: Deployment
metadata: { name: proxy }
spec:
  selector: { matchLabels: { app: proxy } }
  template:
    metadata: { labels: { app: proxy } }
    spec:
      hostNetwork: true
      terminationGracePeriodSeconds: 1
      tolerations: [{ key: node-role.kubernetes.io/control-plane }]
      containers:
        - name: proxy
          image: localhost/haproxy:1
          args: [-db, -n, "1000", -f, /config/api.cfg]
          volumeMounts: [{ name: config, mountPath: /config }]
      volumes: [{ name: config, configMap: { name: proxy } }]
END
sed "s#server: .*#server: https://$(node_ip cp1):7443#" "$ADMIN_CONF" > proxy.conf
await 120 "the proxy does not answer" op kubectl --kubeconfig proxy.conf get nodes 2> /dev/null

cat > drain.kup << 'END'
playbook "Drain"
stage work {
  each node in control_plane {
    drain
    uncordon
  }
}
END
"$HERE/op" "$KUP" run drain.kup --yes --kubeconfig proxy.conf --state-dir state --ssh-config "$SSH_CONFIG" > run.log 2>&1 < /dev/null &
run=$!
await 180 "kup does not notice that it has evicted its proxy" grep -q 'lost its way' run.log
# shellcheck disable=SC2016
read -ra words < <(sed -n 's/.*run `ssh \(.*\)`.*/\1/p' run.log)
op ssh -F "$SSH_CONFIG" "${words[@]}"
await 120 "the proxy does not return" op kubectl --kubeconfig proxy.conf get nodes 2> /dev/null

# The drain would evict the proxy again.
kill -INT $run
wait $run || true
op "$KUP" show --json --state-dir state | grep -q '"of":"API".*"not_measured"' || die "the time counts as an outage"
op kubectl delete deployment,configmap proxy
say passed
[ -n "${IS_UP:-}" ] || "$HERE/down.sh"
