# shellcheck shell=bash
# A kubeadm cluster as tutorials build it: flannel, the real crictl, needrestart and unattended-upgrades. root cannot log in,
# and the user `ops` has a password for sudo.
# shellcheck source=/dev/null
. "$HERE/layouts/common.sh"

prepare() { # prepare NODE
  debian_packages "$1"
  on "$1" dpkg --remove cri-tools > /dev/null
  on "$1" 'cat > /usr/local/bin/crictl && chmod 755 /usr/local/bin/crictl' < "$LAB/bin/crictl-$CRICTL"
  on "$1" ctr --namespace k8s.io images import - < "$RUN/flannel.tar" > /dev/null

  install_debs "$1" tutorial
  # As on Ubuntu, needrestart restarts services without a question.
  put "$1" /etc/needrestart/conf.d/lab.conf <<< "\$nrconf{restart} = 'a';"
  # unattended-upgrades takes the lock of dpkg every two minutes, so that each upgrade meets it.
  put "$1" /etc/apt/apt.conf.d/99unattended <<< 'APT::Periodic::Enable "1"; APT::Periodic::Unattended-Upgrade "always";'
  put "$1" /etc/systemd/system/apt-daily-upgrade.timer.d/lab.conf << END
[Timer]
RandomizedDelaySec=0
OnActiveSec=2min
OnUnitInactiveSec=2min
END
  on "$1" 'systemctl unmask --quiet apt-daily-upgrade.timer && systemctl enable --quiet --now apt-daily-upgrade.timer'
}

# This replaces the pod network of up.sh. The CNI plugin of flannel only passes the subnet of flanneld on to the plugin `bridge`.
# The lab does not have it, and writes that configuration itself.
cni() { # cni NODE...
  local node facts
  sed "s#POD_CIDR#$POD_CIDR#; s#RELEASE#v$FLANNEL#" "$HERE/layouts/flannel.yaml" | op kubectl apply -f - > /dev/null
  for node in "$@"; do
    await 180 "flannel gives $node no subnet" on "$node" test -s /run/flannel/subnet.env
    facts=$(on "$node" cat /run/flannel/subnet.env)
    put "$node" /etc/cni/net.d/10-flannel.conflist << END
{"cniVersion": "0.3.1", "name": "cbr0", "plugins": [
  {"type": "bridge", "isDefaultGateway": true, "hairpinMode": true, "mtu": $(sed -n 's/^FLANNEL_MTU=//p' <<< "$facts"),
   "ipam": {"type": "host-local", "subnet": "$(sed -n 's#^FLANNEL_SUBNET=\(.*\)\.1/#\1.0/#p' <<< "$facts")"}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
  done
}

"$HERE/extras.sh" tutorial
python3 "$HERE/images.py" "$RUN/flannel.tar" "localhost/flannel:v$FLANNEL=base:$LAB/cache/imgbase,bin:$LAB/bin/flanneld-$FLANNEL:/opt/bin/flanneld"

read -ra machines <<< "$NODES"
each prepare "${machines[@]}"
kubeadm_cluster
lock_out_root
