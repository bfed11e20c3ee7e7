# shellcheck shell=bash
# A kubeadm cluster on Debian 13 with an active ufw, and with sudo-rs as sudo, as on Ubuntu 25.10 and later. root cannot
# log in, and the user `ops` has a sudo password.
# shellcheck source=/dev/null
. "$HERE/layouts/common.sh"

prepare() { # prepare NODE
  debian_packages "$1"

  # These are SSH and the ports in https://kubernetes.io/docs/reference/networking/ports-and-protocols/.
  local ports=22,10250,10256,30000:32767
  [[ $1 != cp* ]] || ports=22,2379:2380,6443,10250,10257,10259
  on "$1" sh -e > "$LAB/log/hardened-$1.log" 2>&1 << END || die "cannot set up $1, see $LAB/log/hardened-$1.log"
dpkg-divert --local --rename /usr/bin/sudo
ln -s sudo-rs /usr/bin/sudo
ufw allow $ports/tcp
ufw route allow from $POD_CIDR
ufw route allow to $POD_CIDR
ufw --force enable
END
}

read -ra machines <<< "$NODES"
each prepare "${machines[@]}"
kubeadm_cluster
lock_out_root
