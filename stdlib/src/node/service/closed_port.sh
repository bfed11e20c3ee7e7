# shellcheck shell=sh
# sh -c THIS kup-closed-port KUBEADM_UNIT MANIFESTS ETCD_PORT SECONDS COMMAND...: runs the commands, which add firewall rules,
# once etcd has stopped for its new manifest. Exits when etcd listens again, or after SECONDS. Its unit then deletes the rules.
kubeadm=$(systemctl show -p MainPID --value "$1") manifests=$2 port=$3 seconds=$4
shift 4
sum() { cksum "$manifests/$1.yaml" 2> /dev/null; }
# A manifest is briefly missing while kubeadm moves it.
changed() { now=$(sum "$1") && [ "$now" != "$2" ]; }
listens() { [ -n "$(ss -Hltn "sport = :$port")" ]; }
upgrading() { [ -d "/proc/${kubeadm:-0}" ]; }

etcd=$(sum etcd) && server=$(sum kube-apiserver) && listens || exit 0
until changed etcd "$etcd" && ! listens; do
  # kubeadm upgrades etcd before the API server, or not at all.
  if ! upgrading || changed kube-apiserver "$server"; then exit 0; fi
  sleep 0.2
done

for command; do $command; done
echo "etcd has stopped: rejecting this node's API connections"
end=$(($(date +%s) + seconds))
while upgrading && ! listens && [ "$(date +%s)" -lt "$end" ]; do sleep 0.2; done
