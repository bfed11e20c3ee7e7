# Sourced by the scripts in this folder: starts etcd, the API server, the controller manager and the scheduler on the address `ip`,
# and stops them at the end. `controllers` has the controllers that a test needs besides those for drains, and `profiles`
# those of the scheduler.
# The kubeconfig is "$dir/kubeconfig".
# shellcheck shell=bash disable=SC2154
tests/lab/go.sh etcd 3.6.5 "$cache/tools/etcd-3.6.5" server
declare -A folders=([etcd]=etcd-3.6.5 [kube-apiserver]=conda/bin [kube-controller-manager]=conda/bin [kube-scheduler]=conda/bin)
for name in "${!folders[@]}"; do
  [ -x "$cache/tools/${folders[$name]}/$name" ] || die "$name is missing; tests/scripts/get-tools.sh installs it"
done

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
start kube-apiserver --etcd-servers="http://$ip:2379" --bind-address="$ip" --advertise-address="$ip" --secure-port=6443 \
  --cert-dir="$dir/certs" --token-auth-file="$dir/tokens" --authorization-mode=RBAC --disable-admission-plugins=ServiceAccount \
  --service-account-issuer=https://kubernetes.default.svc --service-account-key-file="$dir/key" \
  --service-account-signing-key-file="$dir/key" --service-cluster-ip-range=10.0.0.0/24 --endpoint-reconciler-type=none
answers kube-apiserver "https://$ip:6443/readyz"
# Only the controllers that matter for drains. A busy machine must not make nodes unready.
start kube-controller-manager --kubeconfig="$dir/kubeconfig" --leader-elect=false --secure-port=0 --kube-api-qps=500 --kube-api-burst=1000 \
  --node-monitor-grace-period=10m \
  --controllers=deployment-controller,replicaset-controller,statefulset-controller,disruption-controller,node-lifecycle-controller,namespace-controller"${controllers:-}"
cat > "$dir/scheduler.yaml" << END
apiVersion: kubescheduler.config.k8s.io/v1
kind: KubeSchedulerConfiguration
clientConnection: { kubeconfig: "$dir/kubeconfig", qps: 500, burst: 1000 }
leaderElection: { leaderElect: false }
profiles: ${profiles:-[]}
END
start kube-scheduler --config="$dir/scheduler.yaml" --secure-port=0
