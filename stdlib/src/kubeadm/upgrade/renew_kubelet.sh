# shellcheck shell=sh
# Issues a client certificate for the kubelet of a control plane node, and stores it where the kubelet rotates it.
# The key never leaves the node, and the old certificate stays next to the new one.
set -eu
node=$1 kubeconfig=$2 current=$3 certificates=$4 address=$5

umask 077
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# Without a version, kubeadm asks the internet for one. Without an address, it needs a default route.
kubeadm init phase kubeconfig kubelet --node-name "$node" --kubeconfig-dir "$work" --cert-dir "$certificates" \
  --kubernetes-version "$(kubeadm version -o short)" --apiserver-advertise-address "$address"

new=${current%current.pem}$(date +%Y-%m-%d-%H-%M-%S).pem
for field in certificate key; do
  sed -n "s/^ *client-$field-data: //p" "$work/kubelet.conf" | base64 -d
done > "$new"
grep -q 'PRIVATE KEY' "$new"

[ -L "$current" ] || [ ! -e "$current" ] || cp -p "$current" "$current.expired"
ln -sf "$new" "$current"
sed -i --follow-symlinks -E "s#^( *client-(certificate|key))(-data)?:.*#\1: $current#" "$kubeconfig"
systemctl restart kubelet
