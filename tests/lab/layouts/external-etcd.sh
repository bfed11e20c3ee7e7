# A kubeadm cluster whose etcd is a service on three hosts that are not nodes.
. "$HERE/layouts/common.sh"
SSL=/etc/kubernetes/pki/etcd

etcd() {
  local n=$1 ip f d=/etc/etcd; ip=$(node_ip "$n")
  install_etcd "$n"
  for f in ca etcd{,-key}; do put "$n" "$d/$f.pem" < "$PKI/$f.pem"; done
  service "$n" etcd "/usr/local/bin/etcd $(echo --name="$n" --data-dir=/var/lib/etcd --{,peer-}cert-file=$d/etcd.pem \
    --{,peer-}key-file=$d/etcd-key.pem --{,peer-}trusted-ca-file=$d/ca.pem --{,peer-}client-cert-auth \
    --{initial-advertise,listen}-peer-urls="https://$ip:2380" --listen-client-urls="https://$ip:2379,https://127.0.0.1:2379" \
    --advertise-client-urls="https://$ip:2379" --initial-cluster="$(members '%name=https://%ip:2380')")"
}

cert ca /CN=etcd-ca
cert etcd /CN=etcd "$(members 'IP:%ip'),IP:127.0.0.1"
cert client /CN=kube-apiserver-etcd-client
each etcd $ETCDS
each debian_packages $NODES
for f in ca client{,-key}; do put "$first" "$SSL/$f.pem" < "$PKI/$f.pem"; done
kubeadm_cluster "etcd: {external: {endpoints: [$(members '"https://%ip:2379"')], caFile: $SSL/ca.pem, certFile: $SSL/client.pem, keyFile: $SSL/client-key.pem}}"
