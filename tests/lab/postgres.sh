#!/usr/bin/env bash
# postgres.sh: builds CloudNativePG and an image with Debian's PostgreSQL, unless they exist. The results are in
# $LAB/shared/postgres, which the nodes see as /srv/postgres: images.tar, and the CRDs. $LAB/postgres has psql.
set -euo pipefail
# shellcheck source=tests/lab/env.sh
. "$(dirname "$0")/env.sh"
module=github.com/cloudnative-pg/cloudnative-pg
release=v1.30.2
out=$LAB/shared/postgres
manager=$LAB/bin/cloudnative-pg-$release
[ ! -e "$out/images.tar" ] || exit 0
work=$(mktemp -d -p "$LAB")
trap 'rm -rf "$work"' EXIT
mkdir -p "$out"

# The CRDs come from the Go types, through a small module of ours that depends on them.
generate_crds() {
  "$HERE/go.sh" install "$LAB/bin/controller-gen" sigs.k8s.io/controller-tools/cmd/controller-gen@v0.23.0
  cd "$work"
  go mod init lab
  go get "$module/api/v1@$release"
  "$LAB/bin/controller-gen" crd:maxDescLen=0 "paths=$module/api/v1" "output:crd:dir=$out/crds"
}

# The packages are only unpacked, because their scripts would start a server on this machine.
unpack_postgres() {
  local root=$LAB/postgres package mirror
  # shellcheck disable=SC2016  # apt fills this in
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' | sed -n 1p)
  DEBOOTSTRAP_DIR=$LAB/tools/usr/share/debootstrap sh "$LAB/tools/usr/sbin/debootstrap" --download-only --variant=minbase \
    --include=postgresql-15 --keyring=/usr/share/keyrings/debian-archive-keyring.gpg bookworm "$work/debian" "$mirror" \
    > "$LAB/log/postgres.log"
  rm -rf "$root"
  for package in "$work"/debian/var/cache/apt/archives/*.deb; do
    # Only the compiler for queries needs LLVM.
    [[ $package = */libllvm* || $package = */libz3* || $package = */*perl* ]] || dpkg -x "$package" "$root"
  done
  rm -rf "$root"/usr/share/{doc,man,locale,i18n} "$root"/usr/lib/postgresql/15/lib/{bitcode,llvmjit*}
  mkdir -p "$root/usr/local/bin"
  for package in "$root"/usr/lib/postgresql/15/bin/*; do ln -s "${package#"$root"}" "$root/usr/local/bin/"; done
  printf 'root:x:0:0::/:/bin/sh\npostgres:x:26:26::/var/lib/postgresql:/bin/sh\n' > "$root/etc/passwd"
  printf 'root:x:0:\npostgres:x:26:\n' > "$root/etc/group"
}

CGO_ENABLED=0 "$HERE/go.sh" install "$manager" "$module/cmd/manager@$release"
[ -e "$out/crds" ] || (generate_crds)
unpack_postgres
python3 "$HERE/images.py" "$out/images.tar" "localhost/postgresql:15=base:$LAB/postgres" \
  "localhost/cloudnative-pg:1=bin:$manager:/operator/manager_amd64,bin:$manager:/manager"
