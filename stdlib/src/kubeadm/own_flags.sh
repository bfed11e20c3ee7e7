# shellcheck shell=sh
# sh -c THIS kup-own-flags KUBEADM < CONFIGURATION: prints the static pods that kubeadm would write, and changes nothing.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cat > "$folder/configuration"

# Without this variable, a dry run leaves its files in /etc/kubernetes/tmp.
export KUBEADM_INIT_DRYRUN_DIR="$folder/pods"
mkdir "$folder/pods"
"$1" init phase control-plane all --dry-run --config "$folder/configuration" >&2
"$1" init phase etcd local --dry-run --config "$folder/configuration" >&2

find "$folder/pods" -name '*.yaml' | while read -r pod; do
  echo ---
  cat "$pod"
done
