# A cluster as in "Kubernetes the hard way" with three control plane hosts. Each program is a file in /usr/local/bin with a
# systemd unit. The control plane hosts have no kubelet, so they are not nodes.
. "$HERE/layouts/common.sh"

kubeconfig() { # kubeconfig CERTIFICATE SERVER
  cat <<E
apiVersion: v1
kind: Config
current-context: the-hard-way
contexts: [{name: the-hard-way, context: {cluster: the-hard-way, user: $1}}]
clusters: [{name: the-hard-way, cluster: {server: "https://$2:6443", certificate-authority-data: $(base64 -w0 "$PKI/ca.pem")}}]
users: [{name: $1, user: {client-certificate-data: $(base64 -w0 "$PKI/$1.pem"), client-key-data: $(base64 -w0 "$PKI/$1-key.pem")}}]
E
}
unit() { service "$1" "$2" "/usr/local/bin/$2$(printf ' \\\n  %s' "${@:3}")"; } # unit NODE PROGRAM FLAG...

control_plane() {
  local n=$1 ip d=/var/lib/kubernetes e=/etc/etcd f; ip=$(node_ip "$n")
  install_etcd "$n"
  download "$n" kube-apiserver kube-controller-manager kube-scheduler kubectl
  for f in ca kubernetes{,-key}; do put "$n" "$e/$f.pem" < "$PKI/$f.pem"; done
  for f in {ca,kubernetes,service-account}{,-key}; do put "$n" "$d/$f.pem" < "$PKI/$f.pem"; done
  for f in kube-controller-manager kube-scheduler; do kubeconfig $f 127.0.0.1 | put "$n" "$d/$f.kubeconfig"; done
  unit "$n" etcd "--name $n" --data-dir=/var/lib/etcd --{,peer-}cert-file=$e/kubernetes.pem --{,peer-}key-file=$e/kubernetes-key.pem \
    --{,peer-}trusted-ca-file=$e/ca.pem --{,peer-}client-cert-auth "--initial-advertise-peer-urls https://$ip:2380" \
    "--listen-peer-urls https://$ip:2380" "--listen-client-urls https://$ip:2379,https://127.0.0.1:2379" "--advertise-client-urls https://$ip:2379" \
    "--initial-cluster $(members '%name=https://%ip:2380')" "--initial-cluster-state new"
  unit "$n" kube-apiserver --advertise-address="$ip" --allow-privileged=true --authorization-mode=Node,RBAC --client-ca-file=$d/ca.pem \
    --enable-admission-plugins=NodeRestriction --etcd-cafile=$d/ca.pem --etcd-certfile=$d/kubernetes.pem --etcd-keyfile=$d/kubernetes-key.pem \
    --etcd-servers="$(members 'https://%ip:2379')" --kubelet-certificate-authority=$d/ca.pem --kubelet-client-certificate=$d/kubernetes.pem \
    --kubelet-client-key=$d/kubernetes-key.pem --service-account-key-file=$d/service-account.pem \
    --service-account-signing-key-file=$d/service-account-key.pem --service-account-issuer="https://$API:6443" \
    --service-cluster-ip-range="$SVC_CIDR" --tls-cert-file=$d/kubernetes.pem --tls-private-key-file=$d/kubernetes-key.pem
  unit "$n" kube-controller-manager --allocate-node-cidrs=true --cluster-cidr="$POD_CIDR" --cluster-signing-cert-file=$d/ca.pem \
    --cluster-signing-key-file=$d/ca-key.pem --kubeconfig=$d/kube-controller-manager.kubeconfig --leader-elect=true --root-ca-file=$d/ca.pem \
    --service-account-private-key-file=$d/service-account-key.pem --service-cluster-ip-range="$SVC_CIDR" --use-service-account-credentials=true
  unit "$n" kube-scheduler --kubeconfig=$d/kube-scheduler.kubeconfig --leader-elect=true
}

worker() {
  local n=$1 d=/var/lib/kubelet
  download "$n" kubelet kube-proxy kubectl
  cert "$n" "/O=system:nodes/CN=system:node:$n" "DNS:$n,IP:$(node_ip "$n")"
  put "$n" $d/ca.pem < "$PKI/ca.pem"; put "$n" "$d/$n.pem" < "$PKI/$n.pem"; put "$n" "$d/$n-key.pem" < "$PKI/$n-key.pem"
  kubeconfig "$n" "$API" | put "$n" $d/kubeconfig
  kubeconfig kube-proxy "$API" | put "$n" /var/lib/kube-proxy/kubeconfig
  put "$n" $d/kubelet-config.yaml <<E
$(kubelet_config)
authentication: {anonymous: {enabled: false}, webhook: {enabled: true}, x509: {clientCAFile: $d/ca.pem}}
authorization: {mode: Webhook}
clusterDomain: cluster.local
clusterDNS: [10.96.0.10]
tlsCertFile: $d/$n.pem
tlsPrivateKeyFile: $d/$n-key.pem
E
  { proxy_config; echo "clientConnection: {kubeconfig: /var/lib/kube-proxy/kubeconfig}"; } | put "$n" /var/lib/kube-proxy/kube-proxy-config.yaml
  unit "$n" kubelet --config=$d/kubelet-config.yaml --kubeconfig=$d/kubeconfig --node-ip="$(node_ip "$n")"
  unit "$n" kube-proxy --config=/var/lib/kube-proxy/kube-proxy-config.yaml
}

cert ca /CN=Kubernetes
cert kubernetes /CN=kubernetes "$(members 'IP:%ip'),IP:$LB,IP:127.0.0.1,IP:10.96.0.1,DNS:$API,DNS:kubernetes,DNS:kubernetes.default,DNS:kubernetes.default.svc"
cert admin /O=system:masters/CN=admin
cert service-account /CN=service-accounts
for c in kube-controller-manager kube-scheduler kube-proxy; do cert $c "/CN=system:$c"; done
(umask 077; kubeconfig admin "$API" > "$ADMIN_CONF")
each control_plane $CPS
await 180 "the API servers do not answer" op kubectl get --raw /readyz > /dev/null 2>&1
op kubectl create clusterrolebinding apiserver-to-kubelet --clusterrole system:kubelet-api-admin --user kubernetes > /dev/null
each worker $WORKERS
cni $WORKERS
sed "s/TAG/$(image "$FROM" coredns)/" "$HERE/layouts/coredns.yaml" | op kubectl apply -f - > /dev/null
