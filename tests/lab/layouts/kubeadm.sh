# A cluster as in the kubeadm documentation: held packages, and etcd as static pods.
. "$HERE/layouts/common.sh"

each debian_packages $NODES
kubeadm_cluster
