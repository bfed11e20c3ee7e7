# A cluster as in the kubeadm documentation: held packages, and etcd as static pods.
. "$HERE/layouts/common.sh"

packages() {
  on "$1" "echo 'deb [signed-by=/etc/apt/keyrings/kubernetes-apt-keyring.gpg] http://pkgs.k8s.lab/core:/stable:/v${FROM%.*}/deb/ /' > /etc/apt/sources.list.d/kubernetes.list
    apt-get update && apt-get install -y cri-tools {kubeadm,kubelet,kubectl}=$FROM-1.1 && apt-mark hold kubeadm kubelet kubectl && systemctl enable kubelet" \
    > "$LAB/log/packages-$1.log" 2>&1 || die "no packages on $1, see $LAB/log/packages-$1.log"
}
join() { kubeadm_config "$1" "$API:6443" | kubeadm "$1" join /etc/kubernetes/kubeadm-join.yaml; }

each packages $NODES
kubeadm_config "$first" "$API:6443" | kubeadm "$first" init /etc/kubernetes/kubeadm-init.yaml
(umask 077; on "$first" cat /etc/kubernetes/admin.conf > "$ADMIN_CONF")
cni "$first"
each join $WORKERS &
for n in ${CPS#"$first"}; do join "$n"; done
wait $!
cni ${NODES#"$first"}
