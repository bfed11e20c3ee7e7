#!/usr/bin/env bash
# up.sh: creates a cluster of version FROM. CPS="cp1" WORKERS="w1" ./up.sh creates a smaller one. LAYOUT selects how it is
# installed, and CLUSTER=2 creates a second cluster beside the first.
set -euo pipefail
. "$(dirname "$0")/env.sh"
[ -e "$HERE/layouts/$LAYOUT.sh" ] || die "LAYOUT=$LAYOUT is no file of $HERE/layouts"
[ "$LAYOUT" != calico ] || "$HERE/check-stack.py" "$STACK"
case $DEBIAN/$LAYOUT in
  12/hardened) die "LAYOUT=hardened needs DEBIAN=13";;
  13/keepalived | 13/rpm | 13/tutorial) die "LAYOUT=$LAYOUT needs DEBIAN=12";;
  12/* | 13/*) ;;
  *) die "DEBIAN must be 12 or 13";;
esac
[[ -e $LAB/ctd/.v$FROM && -e $ROOTFS/.done ]] || "$HERE/build.sh" "$FROM"
[ -z "$OWN_KERNEL" ] || "$HERE/extras.sh" kernel
[ ! -e "$RUN" ] || die "cluster $CLUSTER is up already: run down.sh first"
for n in $NODES $ETCDS; do [ ! -e "/run/netns/$P$n" ] || die "$n is a node of another cluster"; done
mkdir -p "$RUN" "$LAB"/{nodes,op,log}
echo $NODES $ETCDS > "$RUN/nodes"
t0=$SECONDS

# 1. The first cluster starts what all clusters share: names, the network and the apt repository.
shared() {
  rm -f "$LAB/repo.fail"
  # sysctls that the kubelet needs and that have no namespace; down.sh resets them
  : > "$LAB/run/sysctl.saved"
  for kv in fs.inotify.max_user_instances=8192 fs.inotify.max_user_watches=1048576 vm.overcommit_memory=1 kernel.panic=10 \
    kernel.panic_on_oops=1 kernel.keys.root_maxkeys=1000000 kernel.keys.root_maxbytes=25000000; do
    k=/proc/sys/$(echo "${kv%%=*}" | tr . /)
    echo "$k=$(cat "$k")" >> "$LAB/run/sysctl.saved"; echo "${kv#*=}" > "$k"
  done
  { echo "127.0.0.1 localhost"; echo "$NET.10 api.k8s.lab"; echo "$REPO pkgs.k8s.lab"; echo "$OP op"
    for n in cp{1..8} w{1..8} e{1..3}; do echo "$(node_ip "$n") $n"; done
    for c in {2..5}; do echo "$NET.10$c api$c.k8s.lab"; done
    for c in {1..5}; do echo "$NET.20$c vip$c.k8s.lab"; done; } > "$LAB/op/hosts"
  "$HERE/net.sh" up
  setsid nohup nsenter --net="/run/netns/${P}lb" "$LAB/bin/labsrv" repo -addr "$REPO:80" -dir "$LAB/repo" -fail "$LAB/repo.fail" -rate "$REPO_RATE" > "$LAB/log/repo.log" 2>&1 < /dev/null &
  echo $! > "$LAB/run/repo.pid"
}
{ flock 9; [ -e "/run/netns/${P}net" ] || shared 9>&-; } 9> "$LAB/run/lock"

# 2. the load balancer. The example in the documentation of kubeadm checks /healthz, with the defaults of HAProxy.
health=/readyz checks="inter 1s fall 2 rise 2 on-marked-down shutdown-sessions"
[ "$LAYOUT" != tutorial ] || health=/healthz checks=
{ cat <<E
global
  maxconn 4000
  stats socket /mnt/admin.sock mode 600 level admin
defaults
  mode tcp
  timeout connect 2s
  timeout client 1h
  timeout server 1h
  option redispatch
  retries 3
frontend api
  bind $LB:6443
  default_backend api
backend api
  option httpchk
  http-check send meth GET uri $health hdr Host $API
  http-check expect status 200
  default-server check check-ssl verify none $checks
E
  for n in $CPS; do echo "  server $n $(node_ip "$n"):6443"; done
  cat <<E
frontend web
  bind $LB:80
  default_backend web
backend web
  option tcp-check
  default-server check inter 1s fall 2 rise 2
E
  for n in $WORKERS; do echo "  server $n $(node_ip "$n"):$NODEPORT"; done
} > "$RUN/haproxy.cfg"
setsid nohup nsenter --net="/run/netns/${P}lb" unshare -m --propagation private -- sh -c '
  r=$1; mount --bind "$r" "$r"; mount --bind "$2" "$r/mnt"; mount -t tmpfs tmpfs "$r/run"; exec chroot "$r" haproxy -db -f /mnt/haproxy.cfg' \
  sh "$LAB/rootfs.base" "$RUN" > "$LAB/log/haproxy-$CLUSTER.log" 2>&1 < /dev/null &
echo $! > "$RUN/haproxy.pid"

# 3. the machines
for n in $NODES $ETCDS; do rm -rf "${LAB:?}/nodes/$n"; "$HERE/net.sh" attach "$n"; "$HERE/node.sh" start "$n"; done
for n in $NODES $ETCDS; do await 300 "$n: no ssh" on "$n" true 2> /dev/null; done
[ -n "$(op ssh -F "$SSH_CONFIG" "$n" true 2> /dev/null)" ] || die "$n prints no login greeting"
say "machines up: $((SECONDS-t0)) s"

# 4. Kubernetes. A layout installs it, and writes the kubeconfig ADMIN_CONF.
first=${CPS%% *}
RELEASE=http://pkgs.k8s.lab/release
put() { on "$1" "mkdir -p $(dirname "$2") && cat > $2"; } # put NODE FILE: writes stdin into a file of a node
download() { # download NODE PROGRAM...: installs programs of Kubernetes as files, and the CNI plugins
  on "$1" "cd /usr/local/bin && for p in ${*:2}; do curl -fsSO $RELEASE/v$FROM/bin/linux/amd64/\$p && chmod 755 \$p; done
    mkdir -p /opt/cni/bin && cp /usr/lib/cni/* /opt/cni/bin/"
}
has_pod_network() { [ -n "$(op kubectl get node "$1" -o jsonpath='{.spec.podCIDR}' 2> /dev/null)" ]; }
cni() { # cni NODE...: the pod network of these nodes, and the routes to it
  local n m c via ranges routes
  for n in "$@"; do
    await 120 "$n gets no pod network" has_pod_network "$n"
    ranges= routes=
    for c in $(op kubectl get node "$n" -o jsonpath='{.spec.podCIDRs[*]}'); do
      ranges+=", [{\"subnet\": \"$c\"}]"
      case $c in
        *:*) via=$(node_ip6 "$n") routes+=', {"dst": "::/0"}';;
        *) via=$(node_ip "$n") routes+=', {"dst": "0.0.0.0/0"}'; ip -n "${P}net" route replace "$c" via "$via";;
      esac
      for m in $NODES; do [ "$m" = "$n" ] || has_own_kernel "$m" || "$HERE/net.sh" configure "$m" ip route replace "$c" via "$via"; done
    done
    put "$n" /etc/cni/net.d/10-lab.conflist <<E
{"cniVersion": "0.4.0", "name": "lab", "plugins": [
  {"type": "ptp", "ipMasq": false, "mtu": 1500, "ipam": {"type": "host-local", "dataDir": "/run/cni-ipam", "ranges": [${ranges#, }], "routes": [${routes#, }]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
E
  done
}
. "$HERE/layouts/$LAYOUT.sh"
op kubectl wait --for=condition=Ready node --all --timeout=180s >/dev/null
say "all nodes Ready: $((SECONDS-t0)) s"
for n in $WORKERS; do op kubectl label node "$n" node-role.kubernetes.io/worker= --overwrite > /dev/null; done

# 5. the workload that the probes use
if [ -n "$WORKERS" ]; then
  sed "s/NODEPORT/$NODEPORT/" "$HERE/web.yaml" | op kubectl apply -f - > /dev/null
  # The budget would block the drain of the only worker.
  [ "$WORKERS" != "${WORKERS%% *}" ] || op kubectl delete pdb web > /dev/null
  op kubectl rollout status deploy/web --timeout=180s > /dev/null
fi
op kubectl -n kube-system rollout status deploy/coredns --timeout=180s > /dev/null
if [ -n "$WORKERS" ]; then
  for i in $(seq 100); do op curl -sf -m 1 "http://$WEB/" > /dev/null && break; [ "$i" = 100 ] && die "the web Service does not answer"; sleep 0.3; done
fi
op kubectl -n kube-system wait --for=condition=Ready pod --all --timeout=120s > /dev/null
say "up: $((SECONDS-t0)) s"
op kubectl get nodes -o wide
