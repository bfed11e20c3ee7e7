# A cluster with the layout of Kubespray, without Ansible. kubeadm and the kubelet are files in /usr/local/bin, the kubelet
# reads /etc/kubernetes/kubelet.env, and etcd is a service. Workers reach the API through a static pod on localhost.
. "$HERE/layouts/common.sh"
SSL=/etc/ssl/etcd/ssl ENDPOINT=$(node_ip "$first"):6443 IGNORE=DirAvailable--etc-kubernetes-manifests

etcd() {
  local n=$1 ip f; ip=$(node_ip "$n")
  install_etcd "$n"
  for f in "$PKI"/*.pem; do put "$n" "$SSL/${f##*/}" < "$f"; done
  put "$n" /etc/etcd.env <<E
ETCD_DATA_DIR=/var/lib/etcd
ETCD_NAME=etcd${n#cp}
ETCD_ADVERTISE_CLIENT_URLS=https://$ip:2379
ETCD_INITIAL_ADVERTISE_PEER_URLS=https://$ip:2380
ETCD_LISTEN_CLIENT_URLS=https://$ip:2379,https://127.0.0.1:2379
ETCD_LISTEN_PEER_URLS=https://$ip:2380
ETCD_INITIAL_CLUSTER=$(members '%name=https://%ip:2380' | sed 's/cp/etcd/g')
ETCD_INITIAL_CLUSTER_STATE=new
ETCD_ELECTION_TIMEOUT=5000
ETCD_HEARTBEAT_INTERVAL=250
$(for side in ETCD ETCD_PEER; do
    printf "${side}_%s\n" TRUSTED_CA_FILE=$SSL/ca.pem "CERT_FILE=$SSL/member-$n.pem" "KEY_FILE=$SSL/member-$n-key.pem" CLIENT_CERT_AUTH=true
  done)
ETCDCTL_ENDPOINTS=https://127.0.0.1:2379
ETCDCTL_CACERT=$SSL/ca.pem
ETCDCTL_CERT=$SSL/admin-$n.pem
ETCDCTL_KEY=$SSL/admin-$n-key.pem
E
  service "$n" etcd /usr/local/bin/etcd $'Type=notify\nEnvironmentFile=/etc/etcd.env\nRestart=always'
}

node() {
  local n=$1 k=/etc/kubernetes
  download "$n" kubeadm kubelet $([[ " $CPS " != *" $n "* ]] || echo kubectl)
  on "$n" "curl -fsSo /usr/local/bin/crictl http://pkgs.k8s.lab/crictl && chmod 755 /usr/local/bin/crictl
    mkdir -p $k/ssl $k/manifests && ln -s $k/ssl $k/pki"
  put "$n" $k/kubelet.env <<E
KUBE_LOG_LEVEL="--v=2"
KUBELET_ADDRESS="--node-ip=$(node_ip "$n")"
KUBELET_HOSTNAME="--hostname-override=$n"
KUBELET_ARGS="--bootstrap-kubeconfig=$k/bootstrap-kubelet.conf \\
--config=$k/kubelet-config.yaml \\
--kubeconfig=$k/kubelet.conf \\
 "
PATH=/usr/local/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
E
  put "$n" $k/kubelet-config.yaml <<E
$(kubelet_config)
authentication: {anonymous: {enabled: false}, webhook: {enabled: true}, x509: {clientCAFile: $k/ssl/ca.crt}}
authorization: {mode: Webhook}
staticPodPath: $k/manifests
rotateCertificates: true
clusterDomain: cluster.local
clusterDNS: [10.96.0.10]
E
  service "$n" kubelet '/usr/local/bin/kubelet $KUBE_LOG_LEVEL $KUBELET_ADDRESS $KUBELET_HOSTNAME $KUBELET_ARGS' \
    "EnvironmentFile=-$k/kubelet.env"$'\nRestart=always'
}

settings() {
  cat <<E
certificatesDir: /etc/kubernetes/ssl
etcd:
  external: {endpoints: [$(members 'https://%ip:2379')], caFile: $SSL/ca.pem, certFile: $SSL/node-$first.pem, keyFile: $SSL/node-$first-key.pem}
E
}

worker() {
  local n=$1 cp
  { printf 'defaults\n  mode tcp\n  timeout connect 2s\n  timeout client 1h\n  timeout server 1h\n  option redispatch\n  retries 3\n'
    printf 'listen api\n  bind 127.0.0.1:6443\n'
    for cp in $CPS; do echo "  server $cp $(node_ip "$cp"):6443 check inter 1s"; done; } | put "$n" /etc/haproxy/api.cfg
  put "$n" /etc/kubernetes/manifests/haproxy.yml <<E
apiVersion: v1
kind: Pod
metadata: {name: haproxy, namespace: kube-system, labels: {k8s-app: kube-haproxy}}
spec:
  hostNetwork: true
  priorityClassName: system-node-critical
  containers:
  - name: haproxy
    image: localhost/haproxy:1
    args: [-db, -n, "1000", -f, /etc/haproxy/api.cfg]
    resources: {requests: {cpu: 25m, memory: 32M}}
    volumeMounts: [{name: config, mountPath: /etc/haproxy}]
  volumes: [{name: config, hostPath: {path: /etc/haproxy}}]
E
  kubeadm_config "$n" "$ENDPOINT" | kubeadm "$n" join /etc/kubernetes/kubeadm-client.conf
  on "$n" "sed -i 's#server: .*#server: https://localhost:6443#' /etc/kubernetes/kubelet.conf && systemctl restart kubelet"
}

cert ca /CN=etcd-ca
for n in $CPS; do
  for c in member admin node; do cert "$c-$n" "/CN=etcd-$c-$n" "$(members 'IP:%ip'),IP:127.0.0.1,DNS:localhost"; done
done
each etcd $CPS
each node $NODES
kubeadm_config "$first" "$ENDPOINT" "$(settings)" | kubeadm "$first" init /etc/kubernetes/kubeadm-config.yaml
(umask 077; on "$first" cat /etc/kubernetes/admin.conf | sed "s#server: .*#server: https://$API:6443#" > "$ADMIN_CONF")
cni "$first"
each worker $WORKERS &
for n in ${CPS#"$first"}; do
  kubeadm_config "$n" "$ENDPOINT" | kubeadm "$n" join /etc/kubernetes/kubeadm-controlplane.yaml
  on "$first" cat /etc/kubernetes/kubeadm-config.yaml | sed "s/$(node_ip "$first")\([,}]\)/$(node_ip "$n")\1/" | put "$n" /etc/kubernetes/kubeadm-config.yaml
done
wait $!
for n in $CPS; do
  on "$n" "sed -i 's#server: .*#server: https://127.0.0.1:6443#' /etc/kubernetes/{admin,kubelet}.conf && systemctl restart kubelet"
done
await 60 "the API servers do not answer" op kubectl get --raw /readyz > /dev/null 2>&1
op kubectl -n kube-system get configmap kube-proxy -o yaml | sed 's#server: https://[0-9.]*:6443#server: https://127.0.0.1:6443#' | op kubectl replace -f - > /dev/null
op kubectl -n kube-system delete pod -l k8s-app=kube-proxy > /dev/null
cni ${NODES#"$first"}
