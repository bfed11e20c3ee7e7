# shellcheck shell=bash
# The same as kubeadm.sh, with IPv6 as the first of two families. The API servers and etcd advertise only IPv6 addresses.
# ssh, the repository and the load balancer stay with IPv4.
# shellcheck source=/dev/null
. "$HERE/layouts/common.sh"

read -ra machines <<< "$NODES"
for machine in "${machines[@]}"; do
  "$HERE/net.sh" configure "$machine" ip address add "$(node_ip6 "$machine")/64" dev eth0 nodad
  # No router has this address. A node needs some route to the Services before kube-proxy can translate their addresses.
  "$HERE/net.sh" configure "$machine" ip route add default via "$NET6:1"
  "$HERE/net.sh" configure "$machine" sh -c 'echo 1 > /proc/sys/net/ipv6/conf/all/forwarding'
done
each debian_packages "${machines[@]}"
kubeadm_cluster
