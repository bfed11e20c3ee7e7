#!/usr/bin/env bash
# own-kernel.sh NODE: starts a node on User-mode Linux, a kernel that runs as a program. node-init.sh calls it in the
# namespaces of the node. At the first start, the root filesystem of the node becomes the disk of this machine.
set -euo pipefail
. "$(dirname "$0")/env.sh"
D=$LAB/nodes/$1 R=$LAB/nodes/$1/root

if [ ! -e "$D/machine.img" ]; then
  mkdir -p "$R/lib/modules" "$R/etc/network"
  cp -r "$LAB"/uml/usr/lib/uml/modules/* "$R/lib/modules/"
  cp "$LAB"/repo/containerd/amd64/*.deb "$R/containerd.deb"
  chroot "$R" sh -ec 'dpkg -i --force-confold /containerd.deb; rm /containerd.deb
    for name in iptables ip6tables; do update-alternatives --set $name /usr/sbin/$name-legacy; done'
  cat > "$R/etc/network/start" <<S
ip addr add $(node_ip "$1")/24 dev vec0
ip link set vec0 up
ip route add default via $NET.1
echo 1 > /proc/sys/net/ipv4/ip_forward
modprobe -a overlay veth nf_conntrack
# The kubelet does not start without the speed of the processor.
{ cat /proc/cpuinfo; printf 'cpu MHz\t\t: 2000.000\n'; } > /run/cpuinfo
mount --bind /run/cpuinfo /proc/cpuinfo
S
  printf '[Unit]\nBefore=ssh.service containerd.service kubelet.service\n[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/sh -e /etc/network/start\n' \
    > "$R/etc/systemd/system/network.service"
  ln -sf ../network.service "$R/etc/systemd/system/multi-user.target.wants/"
  truncate -s 16G "$D/machine.new"
  mkfs.ext4 -q -m 0 -d "$R" "$D/machine.new"
  mv "$D/machine.new" "$D/machine.img"
fi

# The address of the node moves into the machine.
if ! ip link show br0 > /dev/null 2>&1; then
  ip addr flush dev eth0
  ip link add br0 type bridge
  ip tuntap add tap0 mode tap
  for device in eth0 tap0; do ip link set $device master br0 up; done
  ip link set br0 up
fi
mount -t proc proc /proc
mount -t tmpfs -o size=3G tmpfs /dev/shm
# For a reboot, this kernel runs the program that has its name, and sometimes it crashes before that. In both cases, the
# code 129 lets node.sh start the node again.
# It must not have the process ID 1, because it sends signals to itself.
( exec -a /bin/false "$LAB/uml/usr/bin/linux.uml" mem=2500M "ubd0=$D/machine.img" root=/dev/ubda rw uml_dir=/dev/shm con=null \
  con0=null,fd:1 "vec0:transport=tap,ifname=tap0,mac=02:00:00:00:00:2${1#w}" systemd.unified_cgroup_hierarchy=1 ) < /dev/null || exit 129
