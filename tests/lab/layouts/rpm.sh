# A kubeadm cluster whose nodes install Kubernetes with dnf, as in the kubeadm documentation. The base system stays Debian.
. "$HERE/layouts/common.sh"
"$HERE/rpms.sh" "$FROM" "$TO"

rpm_packages() {
  local url=http://pkgs.k8s.lab/core:/stable:/v${FROM%.*}/rpm/
  put "$1" /etc/yum.repos.d/kubernetes.repo <<E
[kubernetes]
name=Kubernetes
baseurl=$url
enabled=1
gpgcheck=1
gpgkey=${url}repodata/repomd.xml.key
exclude=kubelet kubeadm kubectl cri-tools kubernetes-cni
E
  on "$1" "set -e; cd /tmp; curl -fsS http://pkgs.k8s.lab/dnf.tar | tar x; DEBIAN_FRONTEND=noninteractive apt-get install -y ./*.deb; rm ./*.deb
    printf '[main]\nenabled=0\n' > /etc/dnf/plugins/local.conf
    mkdir -p /etc/rpm /etc/dnf/vars; echo '%_dbpath /var/lib/rpm' > /etc/rpm/macros; echo 9 > /etc/dnf/vars/releasever
    printf 'ID=lab\nID_LIKE=\"rhel fedora\"\nPRETTY_NAME=\"Debian 12 with dnf\"\n' > /etc/os-release
    dnf install -y --disableexcludes=kubernetes cri-tools {kubeadm,kubelet,kubectl}-$FROM; systemctl enable kubelet" \
    > "$LAB/log/packages-$1.log" 2>&1 || die "no packages on $1, see $LAB/log/packages-$1.log"
}

each rpm_packages $NODES
kubeadm_cluster
