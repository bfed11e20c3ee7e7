# k3s with an embedded etcd and its own containerd. FROM is a version such as 1.35.0+k3s1. The pod network, CoreDNS, runc
# and the images are those of the lab, because k3s is built without the files that its releases contain.
. "$HERE/layouts/common.sh"
AGENT=/var/lib/rancher/k3s/agent

k3s() { # k3s NODE UNIT server|agent: starts k3s with the further settings in stdin
  { cat; cat <<S; } | put "$1" /etc/rancher/k3s/config.yaml
token: $TOKEN-of-the-lab
node-ip: $(node_ip "$1")
pause-image: registry.k8s.io/pause:3.10
kubelet-arg: [fail-cgroupv1=false, image-gc-high-threshold=100, "eviction-hard=memory.available<100Mi"]
kube-proxy-arg: [conntrack-max-per-core=0]
S
  on "$1" "set -e; systemctl disable --quiet --now containerd; cd /usr/local/bin
    curl -fsSO http://pkgs.k8s.lab/k3s/v$FROM/k3s; chmod 755 k3s; ln -s k3s containerd
    mkdir -p /opt/cni/bin $AGENT/etc/containerd; cp /usr/lib/cni/* /opt/cni/bin/; ln -s /var/lib/containerd $AGENT/containerd
    { printf 'root = \"/var/lib/containerd\"\nstate = \"/run/k3s/containerd\"\n'; cat /etc/containerd/config.toml
      printf '[grpc]\naddress = \"/run/k3s/containerd/containerd.sock\"\n'; } > $AGENT/etc/containerd/config.toml.tmpl" < /dev/null
  service "$1" "$2" "/usr/local/bin/k3s $3" $'Type=notify\nKillMode=process\nDelegate=yes\nTimeoutStartSec=0\nRestart=always'
}

server() {
  put "$1" /var/lib/rancher/k3s/server/manifests/rights.yaml < "$LAB/repo/k3s/v$FROM/rights.yaml"
  k3s "$1" k3s server <<S
$([ "$1" = "$first" ] && echo "cluster-init: true" || echo "server: https://$API:6443")
tls-san: [$API, $LB]
cluster-cidr: $POD_CIDR
service-cidr: $SVC_CIDR
flannel-backend: none
disable-network-policy: true
disable-helm-controller: true
disable: [servicelb]
node-taint: ["node-role.kubernetes.io/control-plane:NoSchedule"]
kube-apiserver-arg: [anonymous-auth=true]
S
  await 300 "k3s does not start on $1" on "$1" systemctl is-active --quiet k3s
}
agent() { k3s "$1" k3s-agent agent <<< "server: https://$API:6443"; }

server "$first"
(umask 077; on "$first" cat /etc/rancher/k3s/k3s.yaml | sed "s#server: .*#server: https://$API:6443#" > "$ADMIN_CONF")
for n in ${CPS#"$first"}; do server "$n"; done
each agent $WORKERS
cni $NODES
sed "s/TAG/$(image "$K3S_IMAGES" coredns)/" "$HERE/layouts/coredns.yaml" | op kubectl apply -f - > /dev/null
