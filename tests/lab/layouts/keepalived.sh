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
  tar -C "$LAB/keepalived" -c . | on "$1" 'mkdir /root/debs && tar -C /root/debs -x && dpkg -i /root/debs/*.deb && systemctl enable --now keepalived' \
    > "$LAB/log/keepalived-$1.log" 2>&1 || die "no keepalived on $1, see $LAB/log/keepalived-$1.log"
}

"$HERE/extras.sh" keepalived
read -ra machines <<< "$NODES"
read -ra servers <<< "$CPS"
each debian_packages "${machines[@]}"
keepalived "${servers[0]}" 101
kubeadm_cluster
for server in "${servers[@]:1}"; do keepalived "$server" 100; done
