# shellcheck shell=bash
# The same as kubeadm.sh, but the API servers already have the flags that `graceful_shutdown=true` adds.
# shellcheck source=/dev/null
. "$HERE/layouts/common.sh"

read -ra machines <<< "$NODES"
each debian_packages "${machines[@]}"
kubeadm_cluster "  extraArgs:
  - {name: shutdown-delay-duration, value: 7s}
  - {name: shutdown-watch-termination-grace-period, value: 2s}"
