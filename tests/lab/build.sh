#!/usr/bin/env bash
# build.sh [VERSION...]: builds the parts of the lab in $LAB for these versions of Kubernetes, or for FROM and TO. Each
# version is built once, with the etcd and CoreDNS that its kubeadm installs. To repeat a stage, remove its result: bin/
# (programs), rootfs.base/ (Debian), rootfs/ (the root filesystem of the nodes), repo/ (packages and releases), ctd/ (images).
# DEBIAN=13 adds rootfs-13.base/ and rootfs-13/.
set -euo pipefail
. "$(dirname "$0")/env.sh"
mkdir -p "$LAB"/{bin,log,op/bin,ssh,tools,nodes}
B=$LAB/bin
PROGRAMS=(kubeadm kubelet kubectl kube-proxy kube-apiserver kube-controller-manager kube-scheduler)
# The tools of this etcd serve all versions, because those of v3.5.24 cannot be built.
ETCD_TOOLS=$B/etcd-3.6.5
[ $# -gt 0 ] || set -- "$FROM" "$TO"
t() { local s=$SECONDS what=$1; shift; "$@"; say "$what: $((SECONDS-s)) s"; }

tools() {
  "$HERE/go.sh" etcd "${ETCD_TOOLS##*-}" "$ETCD_TOOLS"
  for c in labsrv crictl; do ( cd "$HERE/tools/$c" && CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags "-s -w" -o "$B/$c" . ); done
  [ -x "$B/pause" ] || gcc -std=gnu23 -static -Os -o "$B/pause" "$HERE/tools/pause.c"
}

programs() { # programs VERSION
  "$HERE/go.sh" k8s "$1" "$B/v$1" "${PROGRAMS[@]}"
  local etcd dns; etcd=$(image "$1" etcd) dns=$(image "$1" coredns)
  "$HERE/go.sh" etcd "${etcd%-*}" "$B/etcd-${etcd%-*}" server
  "$HERE/go.sh" install "$B/coredns-$dns" "github.com/coredns/coredns@$dns"
}

release() { # release VERSION: the programs as files with checksums, with the layout of dl.k8s.io
  local d=$LAB/repo/release/v$1/bin/linux/amd64 etcd c; etcd=$(image "$1" etcd) etcd=${etcd%-*}
  mkdir -p "$d" "$LAB/repo/etcd/$etcd"
  for c in "${PROGRAMS[@]}"; do
    [ -e "$d/$c.sha256" ] || { ln -f "$B/v$1/$c" "$d/"; sha256sum "$d/$c" | cut -d' ' -f1 | tr -d '\n' > "$d/$c.sha256"; }
  done
  ln -f "$B/etcd-$etcd/etcd" "$ETCD_TOOLS"/etcd{ctl,utl} "$LAB/repo/etcd/$etcd/"
  ln -f "$B/crictl" "$LAB/repo/"
}

base() { # base ROOTFS SUITE [PACKAGE,PACKAGE]
  local r=$1.base
  [ -e "$r/.done" ] && return
  rm -rf "$r"
  if [ ! -e "$LAB/tools/usr/sbin/debootstrap" ]; then apt-cache show debootstrap > /dev/null 2>&1 || apt-get update -q > /dev/null; ( cd "$LAB/tools" && apt-get download debootstrap 2>/dev/null && dpkg -x debootstrap*.deb . ); fi
  local pk=systemd,systemd-sysv,dbus,libpam-systemd,openssh-server,openssh-client,containerd,runc,iptables,nftables,conntrack,ebtables,ethtool,socat,iproute2,iputils-ping,netcat-openbsd,curl,ca-certificates,gnupg,containernetworking-plugins,kmod,mount,util-linux,procps,psmisc,lsof,haproxy,less,bash-completion,jq,e2fsprogs,tar,gzip,rsync,strace,sudo,cron
  DEBOOTSTRAP_DIR=$LAB/tools/usr/share/debootstrap sh "$LAB/tools/usr/sbin/debootstrap" --variant=minbase --include="$pk${3:+,$3}" \
    --keyring=/usr/share/keyrings/debian-archive-keyring.gpg "$2" "$r" "$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' | head -n 1)" > "$LAB/log/debootstrap.log" 2>&1
  rm -rf "$r"/var/cache/apt/archives/*.deb
  touch "$r/.done"
}

rootfs() { # rootfs ROOTFS
  local r=$1
  # Older labs have the packages of one version in it.
  [ -e "$r/.done" ] && [ ! -e "$r/usr/bin/kubelet" ] && return
  [ ! -e "$r" ] || [ ! -e "/run/netns/${P}net" ] || die "nodes stand on this root filesystem: run down.sh first"
  rm -rf "$r"; cp -a "$r.base" "$r"; rm "$r/.done"
  # These units are useless in a container, or write the global sysctls of the host.
  for u in haproxy.service getty@.service console-getty.service systemd-pstore.service systemd-sysctl.service systemd-modules-load.service \
    apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer e2scrub_reap.service fstrim.timer dpkg-db-backup.timer systemd-udevd.service \
    systemd-udev-trigger.service systemd-timesyncd.service sys-kernel-debug.mount sys-kernel-tracing.mount sys-kernel-config.mount \
    dev-hugepages.mount dev-mqueue.mount proc-sys-fs-binfmt_misc.automount systemd-remount-fs.service systemd-logind-varlink.socket; do
    ln -sf /dev/null "$r/etc/systemd/system/$u"
  done
  ln -sf /lib/systemd/system/multi-user.target "$r/etc/systemd/system/default.target"
  mkdir -p "$r/etc/systemd/journald.conf.d" "$r/var/log/journal" "$r/etc/systemd/system.conf.d"
  printf '[Journal]\nReadKMsg=no\nStorage=persistent\nSystemMaxUse=200M\nRateLimitIntervalSec=0\n' > "$r/etc/systemd/journald.conf.d/lab.conf"
  printf '[Manager]\nDefaultTimeoutStopSec=20s\n' > "$r/etc/systemd/system.conf.d/lab.conf"
  # ssh
  mkdir -p -m 700 "$r/root/.ssh"
  cp "$LAB/ssh/id_ed25519.pub" "$r/root/.ssh/authorized_keys"; chmod 600 "$r/root/.ssh/authorized_keys"
  rm -f "$r"/etc/ssh/ssh_host_*; cp -a "$LAB"/ssh/ssh_host_* "$r/etc/ssh/"
  printf 'UseDNS no\nMaxStartups 100\nMaxSessions 100\n' > "$r/etc/ssh/sshd_config.d/lab.conf"
  # containerd with the systemd cgroup driver, as in the Kubernetes documentation
  cat > "$r/etc/containerd/config.toml" <<'E'
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "registry.k8s.io/pause:3.10"
  # A machine without CAP_SYS_RESOURCE cannot lower oom_score_adj.
  restrict_oom_score_adj = true
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "/opt/cni/bin"
    conf_dir = "/etc/cni/net.d"
  [plugins."io.containerd.grpc.v1.cri".containerd]
    snapshotter = "overlayfs"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
      runtime_type = "io.containerd.runc.v2"
      [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc.options]
        SystemdCgroup = true
E
  echo 'runtime-endpoint: unix:///run/containerd/containerd.sock' > "$r/etc/crictl.yaml"
  mkdir -p "$r/etc/cni/net.d"
  # apt uses only the repository of the lab.
  mkdir -p "$r/etc/apt/keyrings"
  gpg --homedir "$LAB/gpg" --batch --export > "$r/etc/apt/keyrings/kubernetes-apt-keyring.gpg"
  rm -f "$r"/etc/apt/sources.list "$r"/etc/apt/sources.list.d/*
  echo 'APT::Periodic::Enable "0"; Acquire::Languages "none"; Acquire::Retries "1";' > "$r/etc/apt/apt.conf.d/90lab"
  echo 'nameserver 10.77.0.4' > "$r/etc/resolv.conf"    # there is no DNS server at this address
  rm -f "$r/etc/machine-id" "$r/var/lib/dbus/machine-id"; : > "$r/etc/machine-id"
  : > "$r/etc/hostname"; : > "$r/etc/fstab"
  chroot "$r" systemctl enable containerd ssh > "$LAB/log/rootfs.log" 2>&1
  touch "$r/.done"
}

imgbase() { # the libraries for Go binaries, iptables and nft for kube-proxy, and those of haproxy
  local r=$LAB/rootfs.base d=$LAB/cache/imgbase f
  rm -rf "$d"; mkdir -p "$d"/{etc,tmp,usr/bin,usr/sbin,usr/lib64,usr/lib/x86_64-linux-gnu,var/run,proc,sys,dev}; chmod 1777 "$d/tmp"
  ln -s usr/bin "$d/bin"; ln -s usr/sbin "$d/sbin"; ln -s usr/lib "$d/lib"; ln -s usr/lib64 "$d/lib64"
  echo 'root:x:0:0:root:/:/bin/sh' > "$d/etc/passwd"; echo 'root:x:0:' > "$d/etc/group"; echo 'hosts: files dns' > "$d/etc/nsswitch.conf"
  cp -L "$r"/usr/sbin/{xtables-nft-multi,xtables-legacy-multi,nft,conntrack} "$d/usr/sbin/"
  cp -L "$r"/usr/bin/{dash,cat,ls,sleep,kmod} "$d/usr/bin/"; ln -s dash "$d/usr/bin/sh"
  for f in iptables iptables-save iptables-restore ip6tables ip6tables-save ip6tables-restore ebtables; do ln -s xtables "$d/usr/sbin/$f"; done
  # User-mode Linux has /proc/exitcode, and only the older kind of iptables.
  printf '#!/bin/sh\n[ -e /proc/exitcode ] && kind=legacy || kind=nft\nexec xtables-$kind-multi "${0##*/}" "$@"\n' > "$d/usr/sbin/xtables"
  chmod 755 "$d/usr/sbin/xtables"
  ln -s ../bin/kmod "$d/usr/sbin/modprobe"
  cp -a "$r/usr/lib/x86_64-linux-gnu/xtables" "$d/usr/lib/x86_64-linux-gnu/"
  for f in /lib64/ld-linux-x86-64.so.2 $(chroot "$r" ldd /usr/sbin/haproxy /usr/sbin/xtables-{nft,legacy}-multi /usr/sbin/nft /usr/sbin/conntrack /usr/bin/dash /usr/bin/ls /usr/bin/kmod $(cd "$r" && printf '/%s\n' usr/lib/x86_64-linux-gnu/xtables/*.so) 2>/dev/null | grep -o '=> /lib[^ ]*' | cut -c4- | sort -u) \
    /lib/x86_64-linux-gnu/libresolv.so.2 /lib/x86_64-linux-gnu/libpthread.so.0 /lib/x86_64-linux-gnu/libdl.so.2 /lib/x86_64-linux-gnu/libnss_files.so.2 /lib/x86_64-linux-gnu/libnss_dns.so.2; do
    cp -L "$r$f" "$d/usr$f" 2>/dev/null || true
  done
}

images() { # images VERSION
  [ -e "$LAB/ctd/.v$1" ] && return
  imgbase
  # kup must not rely on a shell or on tools such as cat in the images of the control plane, which are distroless.
  local bare=$LAB/cache/imgbare
  rm -rf "$bare"; cp -al "$LAB/cache/imgbase" "$bare"; rm "$bare"/usr/{bin,sbin}/*
  local b="base:$LAB/cache/imgbase" s=() c R=registry.k8s.io etcd dns; etcd=$(image "$1" etcd) dns=$(image "$1" coredns)
  for c in kube-apiserver kube-controller-manager kube-scheduler; do s+=("$R/$c:v$1=base:$bare,bin:$B/v$1/$c:/usr/local/bin/$c"); done
  s+=("$R/kube-proxy:v$1=$b,bin:$B/v$1/kube-proxy:/usr/local/bin/kube-proxy")
  # The published images have no etcdutl up to 3.5.21, and in 3.6.4. That of 3.5 needs its own etcdctl to read a snapshot.
  local tools="bin:$ETCD_TOOLS/etcdctl:/usr/local/bin/etcdctl,bin:$ETCD_TOOLS/etcdutl:/usr/local/bin/etcdutl"
  case ${etcd%-*} in
    3.5.? | 3.5.1? | 3.5.2[01]) "$HERE/go.sh" etcd "${etcd%-*}" "$B/etcd-${etcd%-*}"; tools="bin:$B/etcd-${etcd%-*}/etcdctl:/usr/local/bin/etcdctl";;
    3.6.[0-4]) tools=${tools%%,*};;
  esac
  s+=("$R/etcd:$etcd=base:$bare,$tools,bin:$B/etcd-${etcd%-*}/etcd:/usr/local/bin/etcd")
  s+=("$R/coredns/coredns:$dns=base:$bare,bin:$B/coredns-$dns:/coredns" "localhost/haproxy:1=$b,bin:$LAB/rootfs.base/usr/sbin/haproxy:/haproxy")
  for c in $(printf '%s\n' 3.10 "$(image "$1" pause)" | sort -u); do s+=("$R/pause:$c=bin:$B/pause:/pause"); done
  s+=("localhost/web:1=bin:$B/labsrv:/labsrv" "localhost/web:2=bin:$B/labsrv:/labsrv")
  python3 "$HERE/images.py" "$LAB/cache/images.tar" "${s[@]}"
  # The images are imported once. Each node gets hard links to this store.
  mkdir -p "$LAB/ctd" "$LAB/rootfs/var/lib/containerd"
  LAB="$LAB" unshare -m --propagation private --pid --fork --kill-child=KILL bash -c '
    set -e; r=$LAB/rootfs
    mount --bind "$r" "$r"; mount --bind "$LAB/ctd" "$r/var/lib/containerd"
    mount -t proc proc "$r/proc"; mount -t tmpfs tmpfs "$r/run"; mount -t tmpfs tmpfs "$r/tmp"; mount --bind /dev "$r/dev"
    touch "$r/tmp/images.tar"; mount --bind "$LAB/cache/images.tar" "$r/tmp/images.tar"
    chroot "$r" containerd > "$LAB/log/containerd-import.log" 2>&1 & p=$!
    for i in $(seq 100); do chroot "$r" ctr version >/dev/null 2>&1 && break; sleep 0.1; done
    chroot "$r" ctr -n k8s.io images import /tmp/images.tar > "$LAB/log/import.log" 2>&1
    for i in $(seq 20); do chroot "$r" ctr -n k8s.io images ls -q > "$LAB/log/images.list"; sleep 0.2; done
    kill $p; wait $p || true'
  rm -f "$LAB/cache/images.tar"
  for c in "${s[@]}"; do grep -qxF "${c%%=*}" "$LAB/log/images.list" || die "the image ${c%%=*} is missing, see log/import.log"; done
  touch "$LAB/ctd/.v$1"
}

keys() {
  [ -s "$LAB/ssh/id_ed25519" ] || ssh-keygen -q -t ed25519 -N '' -C kup-lab -f "$LAB/ssh/id_ed25519"
  for k in rsa ecdsa ed25519; do [ -s "$LAB/ssh/ssh_host_${k}_key" ] || ssh-keygen -q -t $k -N '' -C lab-host -f "$LAB/ssh/ssh_host_${k}_key"; done
  for k in rsa ecdsa ed25519; do echo "cp?,w?,$NET.* $(cut -d' ' -f1,2 "$LAB/ssh/ssh_host_${k}_key.pub")"; done > "$LAB/ssh/known_hosts"
  [ -s "$LAB/gpg/pubring.kbx" ] && return
  mkdir -p -m 700 "$LAB/gpg"
  gpg --homedir "$LAB/gpg" --batch --passphrase '' --quick-gen-key 'kup lab (throw-away) <lab@localhost>' rsa2048 sign never 2>/dev/null
}

t "tools" tools
keys
# The images and the load balancer always come from Debian 12.
t "debootstrap" base "$LAB/rootfs" bookworm
t "node root filesystem" rootfs "$LAB/rootfs"
if [ "$DEBIAN" = 13 ]; then
  t "Debian 13: debootstrap" base "$ROOTFS" trixie sudo-rs,ufw
  t "Debian 13: node root filesystem" rootfs "$ROOTFS"
fi
for v in "${@#v}"; do
  t "v$v: programs" programs "$v"
  release "$v"
  t "v$v: packages" "$HERE/debs.sh" "$v"
  t "v$v: images" images "$v"
done
[ -e "$LAB/disk.img" ] || { truncate -s "${DISK:-8G}" "$LAB/disk.img"; mkfs.ext4 -q -m 0 -E nodiscard,lazy_itable_init=0,lazy_journal_init=0 -N 262144 "$LAB/disk.img"; }
ln -sf "$B/v$v/kubectl" "$ETCD_TOOLS"/etcd{ctl,utl} "$LAB/op/bin/"
say "built; $(du -sh "$LAB" | cut -f1) in $LAB"
