#!/usr/bin/env bash
# rpms.sh VERSION...: turns the Debian packages of these versions into signed RPM packages, unless they exist. Also downloads
# dnf for the nodes. Needs rpm and createrepo-c.
set -euo pipefail
. "$(dirname "$0")/env.sh"
W=$(mktemp -d -p "$LAB"); trap 'rm -rf "$W"; gpgconf --homedir "$LAB/gpg" --kill all' EXIT

if [ ! -e "$LAB/repo/dnf.tar" ]; then
  mkdir -p "$W/dnf/partial"
  apt-get install -qqy --download-only --no-install-recommends -o "Dir::Cache::archives=$W/dnf" -o Debug::NoLocking=1 -o APT::Sandbox::User=root \
    -o "Dir::State::status=$LAB/rootfs.base/var/lib/dpkg/status" dnf dnf-plugins-core rpm > /dev/null
  ( cd "$W/dnf" && tar cf "$LAB/repo/dnf.tar" ./*.deb )
fi
for v in "$@"; do
  out=$LAB/repo/core:/stable:/v${v%.*}/rpm
  [ ! -e "$out/.v$v" ] || continue
  for deb in "${out%/rpm}"/deb/amd64/{*_"$v"-*,cri-tools_*,kubernetes-cni_*}; do
    name=$(dpkg-deb -f "$deb" Package) root=$W/root
    dpkg-deb -x "$deb" "$root"
    cat > "$W/spec" <<E
Name: $name
Version: $(dpkg-deb -f "$deb" Version | cut -d- -f1)
Release: 150500.1.1
Summary: $name
License: Apache-2.0
AutoReqProv: no
$([ "$name" != kubelet ] || echo "Requires: kubernetes-cni")
%description
$name
%files
$(cd "$root" && find . -type f | sed 's/^\.//; s#^/etc/#%config(noreplace) &#')
E
    rpmbuild -bb --quiet --buildroot "$root" -D "_topdir $W" -D "_rpmdir $out" -D '_binary_payload w.ufdio' -D '_build_id_links none' "$W/spec"
  done
  rpmsign --addsign -D "__gpg $(command -v gpg)" -D "_gpg_path $LAB/gpg" -D '_gpg_name lab@localhost' "$out"/*/*.rpm > /dev/null
  createrepo_c -q "$out"
  gpg --homedir "$LAB/gpg" --batch --armor --export > "$out/repodata/repomd.xml.key"
  touch "$out/.v$v"
done
