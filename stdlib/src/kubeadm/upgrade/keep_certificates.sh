# shellcheck shell=sh
# Copies kubeadm's certificates and kubeconfigs into a directory that only root can read. An existing copy stays, because a
# repeated step would replace it with renewed files.
set -eu
backup=$1 certificates=$2 kubeconfigs=$3

[ ! -e "$backup" ] || exit 0
rm -rf "$backup.partial"
mkdir -m 0700 "$backup.partial" "$backup.partial/pki"
# Unlike `cp -RL`, this skips dangling symlinks.
(cd "$certificates" && find -L . -type f -exec cp -p --parents -t "$backup.partial/pki" {} +)
find -L "$kubeconfigs" -maxdepth 1 -type f -name '*.conf' -exec cp -p -t "$backup.partial" {} +
mv "$backup.partial" "$backup"
