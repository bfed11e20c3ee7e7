# shellcheck shell=bash
# The same as kubeadm.sh, but the API has a virtual address on the control plane nodes. As in the documentation of kubeadm,
# the first node has the highest priority.
# shellcheck source=/dev/null
. "$HERE/layouts/common.sh"

keepalived() { # keepalived NODE PRIORITY
  put "$1" /etc/keepalived/keepalived.conf << END
vrrp_instance api {
  interface eth0
  virtual_router_id 5$CLUSTER
  priority $2
  virtual_ipaddress {
    $NET.20$CLUSTER
  }
}
END
  install_debs "$1" keepalived
  on "$1" systemctl enable --quiet --now keepalived
}

"$HERE/extras.sh" keepalived
read -ra machines <<< "$NODES"
read -ra servers <<< "$CPS"
each debian_packages "${machines[@]}"
keepalived "${servers[0]}" 101
kubeadm_cluster
for server in "${servers[@]:1}"; do keepalived "$server" 100; done
