# shellcheck shell=sh
# sh -c THIS kup-test-registries REPOSITORY...: lets the runtime ask for a tag that does not exist, so that it downloads nothing.
# Prints "REPOSITORY ERROR" for each one. The error starts with "[mirrored]" if it may come from a mirror.
command -v crictl > /dev/null || exit 127

# If a mirror answers 404, containerd 2 reports "not found" even when the registry is down or denies access.
mark() {
  case $(containerd --version 2> /dev/null) in *' 2.'* | *' v2.'*) ;; *) return ;; esac
  case $1 in *[.:]*/*) registry=${1%%/*} ;; *) registry=docker.io ;; esac
  hosts=/etc/containerd/certs.d/$registry/hosts.toml
  [ -e "$hosts" ] || hosts=/etc/containerd/certs.d/_default/hosts.toml
  grep -s '^ *\[host\.' "$hosts" | grep -qvF "//$registry" && echo '[mirrored] '
}

for repository in "$@"; do
  echo "$repository $(mark "$repository")$(timeout 4 crictl pull "$repository:kup-node-test" 2>&1 | tail -n 1)" &
done
wait
