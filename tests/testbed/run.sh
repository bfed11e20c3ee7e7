#!/usr/bin/env bash
# run.sh: compares the forecast of drains with real drains on a real API server, and prints a table of both.
# Takes about 15 minutes on two cores. The first run also builds the programs, which takes up to 15 minutes.
#   KUP_SEEDS=20    the number of random clusters, instead of 200
#   KUP_SEED=7      only this cluster
set -euo pipefail
cd "$(dirname "$0")/../.."
here=$PWD/tests/testbed
cache=${KUP_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/kup}
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$cache/target}
kubernetes=1.34.4 etcd=3.6.5 kwok=0.8.0
ip=127.0.7.1 # an address of its own, so that the usual ports are free
say() { printf '== [%4ds] %s\n' "$SECONDS" "$*" >&2; }
die() { say "ERROR: $*"; exit 1; }

[ "$(uname -s)" = Linux ] || die "the address $ip exists only on Linux"
for program in cargo curl go ssh-keygen; do command -v "$program" > /dev/null || die "$program is missing"; done

say "building the programs"
export KUBEBUILDER_ASSETS=${KUBEBUILDER_ASSETS:-${LAB:-/var/lib/kup-lab}/bin/v$kubernetes}
tests/lab/go.sh etcd $etcd "$cache/tools/etcd-$etcd" server || die "etcd $etcd cannot be built; this needs Go 1.24 and the Go module proxy"
tests/lab/go.sh k8s $kubernetes "$cache/tools/kubernetes-$kubernetes" kube-apiserver kube-controller-manager kube-scheduler \
  || die "Kubernetes $kubernetes cannot be built; this needs Go 1.24 and the Go module proxy"
tests/lab/go.sh install "$cache/tools/kwok-$kwok/kwok" "sigs.k8s.io/kwok/cmd/kwok@v$kwok" \
  || die "kwok $kwok cannot be built; this needs Go 1.26, or a Go that may download it (GOTOOLCHAIN=auto)"
compare=(cargo test --workspace --locked --test testbed)
"${compare[@]}" --no-run || die "the test cannot be compiled"

dir=$(mktemp -d)
declare -A pids=()
stop() {
  local code=$?
  # The API server comes after its clients, and etcd last.
  for name in kwok kube-scheduler kube-controller-manager kube-apiserver etcd; do
    [ -n "${pids[$name]:-}" ] || continue
    kill "${pids[$name]}" 2> /dev/null || true
    wait "${pids[$name]}" 2> /dev/null || true
  done
  rm -rf "$dir/etcd"
  if [ $code = 0 ]; then rm -rf "$dir"; else say "the logs are in $dir"; fi
}
trap stop EXIT

start() { # start NAME ARGS...: starts a program in the background
  local name=$1; shift
  "$cache/tools/${folders[$name]}/$name" "$@" > "$dir/$name.log" 2>&1 &
  pids[$name]=$!
}
declare -A folders=([etcd]=etcd-$etcd [kube-apiserver]=kubernetes-$kubernetes [kube-controller-manager]=kubernetes-$kubernetes
  [kube-scheduler]=kubernetes-$kubernetes [kwok]=kwok-$kwok)
runs() { # runs NAME: fails if the program has ended
  kill -0 "${pids[$1]}" 2> /dev/null || { tail -n 15 "$dir/$1.log" >&2; die "$1 has ended; this is the end of $dir/$1.log"; }
}
answers() { # answers NAME URL: waits until the program answers, for at most two minutes
  for _ in $(seq 240); do
    curl -fsk --noproxy '*' --max-time 2 "$2" > /dev/null 2>&1 && return
    runs "$1"; sleep 0.5
  done
  tail -n 15 "$dir/$1.log" >&2
  die "$1 does not answer at $2 after two minutes; this is the end of $dir/$1.log"
}

say "starting the control plane"
token=$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')
echo "$token,admin,1,system:masters" > "$dir/tokens"
ssh-keygen -q -t ecdsa -m PEM -N '' -f "$dir/key" || die "ssh-keygen cannot create a key"
cat > "$dir/kubeconfig" << END
apiVersion: v1
kind: Config
clusters: [{ name: testbed, cluster: { server: "https://$ip:6443", insecure-skip-tls-verify: true } }]
users: [{ name: admin, user: { token: "$token" } }]
contexts: [{ name: testbed, context: { cluster: testbed, user: admin } }]
current-context: testbed
END
start etcd --data-dir="$dir/etcd" --unsafe-no-fsync --quota-backend-bytes=8589934592 \
  --listen-client-urls="http://$ip:2379" --advertise-client-urls="http://$ip:2379" --listen-peer-urls="http://$ip:2380"
answers etcd "http://$ip:2379/health"
# Without the admission of service accounts, no controller has to create them.
start kube-apiserver --etcd-servers="http://$ip:2379" --bind-address=$ip --advertise-address=$ip --secure-port=6443 \
  --cert-dir="$dir/certs" --token-auth-file="$dir/tokens" --authorization-mode=RBAC --disable-admission-plugins=ServiceAccount \
  --service-account-issuer=https://kubernetes.default.svc --service-account-key-file="$dir/key" \
  --service-account-signing-key-file="$dir/key" --service-cluster-ip-range=10.0.0.0/24 --endpoint-reconciler-type=none
answers kube-apiserver "https://$ip:6443/readyz"
# Only the controllers that matter for drains. A busy machine must not make nodes unready.
start kube-controller-manager --kubeconfig="$dir/kubeconfig" --leader-elect=false --secure-port=0 --kube-api-qps=500 --kube-api-burst=1000 \
  --node-monitor-grace-period=10m \
  --controllers=deployment-controller,replicaset-controller,statefulset-controller,disruption-controller,node-lifecycle-controller,namespace-controller
start kube-scheduler --kubeconfig="$dir/kubeconfig" --leader-elect=false --secure-port=0 --kube-api-qps=500 --kube-api-burst=1000
start kwok --kubeconfig="$dir/kubeconfig" --config="$here/stages.yaml" --manage-all-nodes --node-lease-duration-seconds=40 \
  --cidr=10.244.0.0/16 --node-ip=$ip --server-address=$ip:10247
sleep 3
for name in kube-controller-manager kube-scheduler kwok; do runs $name; done

say "comparing forecasts with drains"
KUP_TESTBED=$dir/kubeconfig "${compare[@]}" -- --nocapture || die "the comparison has failed; the reasons are printed above"
say "done"
