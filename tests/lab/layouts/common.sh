# Functions that several layouts share.
TOKEN=abcdef.0123456789abcdef KEY=$(printf 'kup-lab' | sha256sum | cut -c1-64)
PKI=$RUN/pki

kubelet_config() {
  cat <<E
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
cgroupDriver: systemd
failCgroupV1: false
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 100Mi, nodefs.available: "5%", nodefs.inodesFree: "5%", imagefs.available: "0%"}
E
}

proxy_config() {
  cat <<E
apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
mode: iptables
clusterCIDR: $POD_CIDR
conntrack: {maxPerCore: 0, min: 0}
E
}

# kubeadm_config NODE ENDPOINT [LINES]: prints the configuration for `kubeadm init` or `kubeadm join`. LINES are further
# settings of the cluster.
kubeadm_config() {
  local n=$1 endpoint=$2 ip ips registration; ips=$(node_ips "$n") ip=${ips%,*}
  local api=v1beta4 flags="[{name: node-ip, value: '$ips'}]" ignored=${IGNORE:+, $IGNORE}
  # Before v1.31, kubeadm checks the runtime and the images with commands that the lab's crictl lacks.
  case $FROM in 1.2?.* | 1.30.*) api=v1beta3 flags="{node-ip: '$ips'}" ignored+=", CRI, ImagePull";; esac
  # From v1.35 on, kubeadm refuses the cgroups v1 of this machine.
  registration="{kubeletExtraArgs: $flags, ignorePreflightErrors: [SystemVerification$ignored]}"
  if [ "$n" = "$first" ]; then cat <<E
apiVersion: kubeadm.k8s.io/$api
kind: InitConfiguration
bootstrapTokens: [{token: $TOKEN, ttl: 24h0m0s}]
certificateKey: $KEY
localAPIEndpoint: {advertiseAddress: '$ip', bindPort: 6443}
nodeRegistration: $registration
---
apiVersion: kubeadm.k8s.io/$api
kind: ClusterConfiguration
clusterName: lab${CLUSTER#1}
kubernetesVersion: v$FROM
controlPlaneEndpoint: $endpoint
networking: {podSubnet: '$POD_CIDR', serviceSubnet: '$SVC_CIDR'}
apiServer:
  certSANs: [$API, $LB, localhost, 127.0.0.1]
${3:-}
---
$(kubelet_config)
---
$(proxy_config)
E
  else cat <<E
apiVersion: kubeadm.k8s.io/$api
kind: JoinConfiguration
discovery:
  bootstrapToken: {apiServerEndpoint: "$endpoint", token: $TOKEN, unsafeSkipCAVerification: true}
nodeRegistration: $registration
E
    case " $CPS " in *" $n "*) printf 'controlPlane:\n  certificateKey: %s\n  localAPIEndpoint: {advertiseAddress: "%s", bindPort: 6443}\n' "$KEY" "$ip";; esac
  fi
}

kubeadm() { # kubeadm NODE init|join FILE: runs kubeadm with the configuration in stdin, which it keeps in this file
  local n=$1 act=$2 s=$SECONDS
  put "$n" "$3"
  on "$n" "chmod 600 $3; kubeadm $act --config $3 $([ "$act" = join ] || echo --upload-certs)" > "$LAB/log/kubeadm-$n.log" 2>&1 ||
    { tail -20 "$LAB/log/kubeadm-$n.log" >&2; die "kubeadm $act on $n, see $LAB/log/kubeadm-$n.log"; }
  on "$n" '[ ! -e /etc/kubernetes/admin.conf ] || install -D -m 600 /etc/kubernetes/admin.conf /root/.kube/config'
  say "$n: kubeadm $act $((SECONDS-s)) s"
}

each() { # each FUNCTION NODE...: calls a function for all these nodes at the same time
  local pids=() n p
  for n in "${@:2}"; do "$1" "$n" & pids+=($!); done
  for p in "${pids[@]}"; do wait "$p"; done
}

debian_packages() { # debian_packages NODE
  on "$1" "echo 'deb [signed-by=/etc/apt/keyrings/kubernetes-apt-keyring.gpg] http://pkgs.k8s.lab/core:/stable:/v${FROM%.*}/deb/ /' > /etc/apt/sources.list.d/kubernetes.list
    apt-get update && apt-get install -y cri-tools {kubeadm,kubelet,kubectl}=$FROM-1.1 && apt-mark hold kubeadm kubelet kubectl && systemctl enable kubelet" \
    > "$LAB/log/packages-$1.log" 2>&1 || die "no packages on $1, see $LAB/log/packages-$1.log"
}

install_debs() { # install_debs NODE FOLDER: installs the packages that extras.sh has downloaded
  tar -C "$LAB/$2" -c . | on "$1" 'mkdir /root/debs && tar -C /root/debs -x && DEBIAN_FRONTEND=noninteractive apt-get install -y /root/debs/*.deb' \
    > "$LAB/log/$2-$1.log" 2>&1 || die "the packages of $2 fail on $1, see $LAB/log/$2-$1.log"
}

kubeadm_cluster() { # kubeadm_cluster [LINES]: creates the cluster on nodes that have their packages. LINES are further settings.
  local n
  join() { kubeadm_config "$1" "$API:6443" | kubeadm "$1" join /etc/kubernetes/kubeadm-join.yaml; }
  kubeadm_config "$first" "$API:6443" "${1:-}" | kubeadm "$first" init /etc/kubernetes/kubeadm-init.yaml
  (umask 077; on "$first" cat /etc/kubernetes/admin.conf > "$ADMIN_CONF")
  cni "$first"
  each join $WORKERS &
  for n in ${CPS#"$first"}; do join "$n"; done
  wait $!
  cni ${NODES#"$first"}
}

lock_out_root() { # replaces root logins with the user `ops`. kup then needs $RUN/ssh_config and $RUN/sudo-password.
  local n
  sed 's/User root/User ops/' "$SSH_CONFIG" > "$RUN/ssh_config"
  openssl rand -hex 12 > "$RUN/sudo-password"
  for n in $NODES; do
    on "$n" 'useradd --create-home --shell /bin/bash --groups sudo ops && chpasswd' <<< "ops:$(cat "$RUN/sudo-password")"
    on "$n" 'install -d -m 700 -o ops /home/ops/.ssh && install -m 600 -o ops /root/.ssh/authorized_keys /home/ops/.ssh/
      echo "PermitRootLogin no" > /etc/ssh/sshd_config.d/no-root.conf && systemctl reload ssh'
  done
}

cert() { # cert NAME SUBJECT [NAMES]: creates $PKI/NAME.pem and NAME-key.pem. The first one, `ca`, signs the others.
  local sign=()
  mkdir -p "$PKI"
  [ "$1" = ca ] || sign=(-CA "$PKI/ca.pem" -CAkey "$PKI/ca-key.pem" -addext basicConstraints=CA:FALSE -addext "extendedKeyUsage=serverAuth,clientAuth")
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj "$2" "${sign[@]}" ${3:+-addext "subjectAltName=$3"} \
    -keyout "$PKI/$1-key.pem" -out "$PKI/$1.pem" 2> "$LAB/log/openssl.log"
}

service() { # service NODE NAME COMMAND [LINES]: starts a systemd unit; LINES are further settings of the service
  put "$1" "/etc/systemd/system/$2.service" <<E
[Unit]
Description=$2

[Service]
${4:-Restart=on-failure}
ExecStart=$3
RestartSec=5

[Install]
WantedBy=multi-user.target
E
  on "$1" "systemctl daemon-reload && systemctl enable --quiet --now --no-block $2"
}

install_etcd() { # install_etcd NODE
  local v; v=$(image "$FROM" etcd)
  on "$1" "cd /usr/local/bin && for p in etcd etcdctl etcdutl; do curl -fsSO http://pkgs.k8s.lab/etcd/${v%-*}/\$p && chmod 755 \$p; done"
}

members() { # members FORMAT: prints one text for each host of etcd, with commas. FORMAT has %name and %ip.
  local n one all=()
  for n in ${ETCDS:-$CPS}; do one=${1//%name/$n}; all+=("${one//%ip/$(node_ip "$n")}"); done
  (IFS=,; echo "${all[*]}")
}
