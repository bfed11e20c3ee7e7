# shellcheck shell=bash
# A kubeadm cluster with Calico (VXLAN), kube-vip (ARP) and MetalLB (L2), from the images and manifests in $STACK.
# shellcheck source=/dev/null
. "$HERE/layouts/common.sh"
VIP_POD=/etc/kubernetes/manifests/kube-vip.yaml

prepare() { # prepare NODE
  local archive
  debian_packages "$1"
  for archive in calico metallb kube-vip; do
    "$HERE/node.sh" shell "$1" ctr --namespace k8s.io images import - < "$STACK/$archive.tar" > /dev/null
  done
}

kube_vip() { # kube_vip NODE KUBECONFIG: writes the static pod that kube-vip generates
  local image
  image=$(on "$1" ctr --namespace k8s.io images list --quiet | grep ^ghcr.io/kube-vip/kube-vip:)
  on "$1" "ctr --namespace k8s.io run --rm --net-host $image vip /kube-vip manifest pod --interface eth0 --address $NET.20$CLUSTER \
    --controlplane --arp --leaderElection --k8sConfigPath /etc/kubernetes/$2 > /root/kube-vip.yaml && install -D -m 600 /root/kube-vip.yaml $VIP_POD"
}

# This replaces the pod network of up.sh. Calico is installed once all nodes have joined.
cni() { :; }

# The nodes share a subnet, where `CrossSubnet` would use no tunnel.
for manifest in calico calico-next; do
  sed -e 's/value: "CrossSubnet"/value: "Always"/' \
    -e 's/^\( *\)- name: FELIX_HEALTHENABLED$/\1- name: FELIX_USAGEREPORTINGENABLED\n\1  value: "false"\n&/' "$STACK/$manifest.yaml" > "$RUN/$manifest.yaml"
done

read -ra machines <<< "$NODES"
read -ra servers <<< "$CPS"
each prepare "${machines[@]}"
# admin.conf has no permissions until `kubeadm init` has reached the API through the VIP.
kube_vip "${servers[0]}" super-admin.conf
kubeadm_cluster

op kubectl apply -f "$RUN/calico.yaml" -f "$STACK/metallb.yaml" > /dev/null
op kubectl -n kube-system rollout status daemonset/calico-node --timeout=5m > /dev/null
if [ -n "$WORKERS" ]; then
  op kubectl -n metallb-system rollout status deployment/controller daemonset/speaker --timeout=5m > /dev/null
  sed "s/WEB_LOCAL/$WEB_LOCAL/; s/WEB/$WEB/" "$HERE/layouts/load-balancers.yaml" > "$RUN/load-balancers.yaml"
  await 120 "MetalLB's webhook refuses the address pool" op kubectl apply -f "$RUN/load-balancers.yaml" > /dev/null
fi

has_final_kube_vip() {
  op kubectl -n kube-system get pod "kube-vip-$1" --request-timeout=3s -o 'jsonpath={..hostPath.path} {.status.phase}' 2> /dev/null | grep -q '/admin.conf Running'
}
for server in "${servers[@]:1}" "${servers[0]}"; do
  kube_vip "$server" admin.conf
  await 180 "kube-vip does not start on $server" has_final_kube_vip "$server"
done
