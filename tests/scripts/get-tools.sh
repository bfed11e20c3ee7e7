#!/usr/bin/env bash
# tests/scripts/get-tools.sh [PART]: installs the programs that the full check needs, unless they exist. With a PART, it installs only:
#   conda     those from conda-forge, which include the linters and cargo-nextest, and need no root
#   compiled  newer etcd releases, Prometheus and the OpenTelemetry Collector, which only the long tier needs
#   clouds    aws, gcloud and az, which only the long tier needs
#   packages  the newest apt, dpkg, dnf 4 and dnf5, in a root filesystem of Debian testing, which only the long tier needs
#   windows   PowerShell, which only the long tier needs
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/setup.sh
tools=$KUP_CACHE/tools
mkdir -p "$tools"

# once NAME CONTENT COMMAND...: fills the folder NAME with the command, unless it already has this content.
once() {
  local folder=$tools/$1 content=$2
  [ "$(cat "$folder/.content" 2> /dev/null)" != "$content" ] || return 0
  say "installing $1"
  rm -rf "$folder"
  "${@:3}" "$folder"
  echo "$content" > "$folder/.content"
}

# Later versions of helm send protobuf, which the simulated API server does not support.
conda_packages=(cargo-nextest=0.9.132 cargo-deny=0.19.0 actionlint=1.7.12 shellcheck=0.11.0 ruff=0.16.9 mypy=2.3.0
  kubernetes-helm=3.16.4 kubernetes-server=1.34.3 kubernetes-client=1.34.3 tree-sitter-cli=0.26.7)
from_conda() { # from_conda PACKAGE... FOLDER
  local conda
  conda=$(command -v micromamba || command -v conda) || {
    echo "micromamba or conda is missing; see https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html" >&2
    exit 1
  }
  "$conda" create --yes --quiet --prefix "${*: -1}" --override-channels --channel conda-forge "${@:1:$#-1}"
}

debian_packages=(gcc libc6-dev git openssh-client openssh-server sudo util-linux procps iproute2 e2fsprogs jq gpg gpg-agent openssl
  python3 python3-venv neovim tmux prometheus prometheus-alertmanager etcd-server etcd-client
  dnf dnf-plugins-core rpm createrepo-c sqv busybox-static curl docker-registry skopeo ansible-core iptables nftables)
from_debian() {
  local package missing=()
  for package in "${debian_packages[@]}"; do
    [ "$(dpkg-query --show --showformat '${db:Status-Status}' "$package" 2> /dev/null)" = installed ] || missing+=("$package")
  done
  [ ${#missing[@]} -gt 0 ] || return 0
  if [ "$(id -u)" != 0 ] || ! command -v apt-get > /dev/null; then
    say "install these Debian packages, or their equivalents: ${missing[*]}"
    return
  fi
  say "installing ${missing[*]}"
  apt-get update -q > /dev/null
  DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "${missing[@]}" > /dev/null
}

# Debian cannot install zypper beside dnf-plugins-core, because both have `needs-restarting`. So it is only unpacked.
unpack_zypper() {
  mkdir -p "$1/bin"
  apt-get update -q > /dev/null
  (cd "$1" && apt-get download -q -o APT::Sandbox::User=root zypper > /dev/null)
  DEBIAN_FRONTEND=noninteractive apt-get satisfy -y -q --no-install-recommends "$(dpkg-deb --field "$1"/*.deb Depends)" > /dev/null
  dpkg-deb --extract "$1"/*.deb "$1/files"
  ln -s ../files/usr/bin/zypper "$1/bin/zypper"
}

debian_testing() {
  mkdir -p "$1"
  apt-get update -q > /dev/null
  (cd "$1" && apt-get download -q -o APT::Sandbox::User=root debootstrap > /dev/null)
  dpkg-deb --extract "$1"/*.deb "$1/files"

  local mirror
  mirror=$(apt-get indextargets --format "\$(REPO_URI)" 'Created-By: Packages' 'Origin: Debian' | sed -n 1p)
  DEBOOTSTRAP_DIR=$1/files/usr/share/debootstrap sh "$1/files/usr/sbin/debootstrap" --variant=minbase \
    --keyring=/usr/share/keyrings/debian-archive-keyring.gpg testing "$1/root" "$mirror" > "$1/log"
  DEBIAN_FRONTEND=noninteractive chroot "$1/root" apt-get install -y -q --no-install-recommends dnf dnf-plugins-core dnf5 rpm >> "$1/log"
}

from_pip() { # from_pip PACKAGE... FOLDER
  local folder=${*: -1}
  python3 -m venv "$folder"
  "$folder/bin/pip" install --quiet --disable-pip-version-check "${@:1:$#-1}"
}

vscode_packager() {
  mkdir "$1"
  cp editors/vscode/package.json editors/vscode/package-lock.json "$1"
  (cd "$1" && npm ci --ignore-scripts --no-audit --no-fund --silent)
}

collector() {
  GOGC=800 go build -C tests/lab/tools/otelcol -trimpath -gcflags=all=-dwarf=false -ldflags "-s -w" -o "$1/otelcol" .
}

case ${1:-} in
  compiled)
    # Debian has etcd 3.4. Later versions have other tools.
    for version in 3.5.11 3.6.5; do tests/lab/go.sh etcd "$version" "$tools/etcd-$version"; done
    # The Go module of Prometheus 3.9.1 has the version 0.309.1.
    tests/lab/go.sh prometheus 0.309.1 "$tools/prometheus-3.9.1/prometheus"
    once otelcol-0.165.0 "$(cat tests/lab/tools/otelcol/* | cksum)" collector
    exit 0
    ;;
  clouds)
    once aws-2 2.36.47 from_conda awscli=2.36.47
    once gcloud 588.0.0 from_conda google-cloud-sdk=588.0.0
    # conda-forge does not have `az`.
    once az 2.91.0 from_pip azure-cli==2.91.0
    exit 0
    ;;
  packages)
    # Debian testing keeps changing, so it is installed anew each month.
    once debian-testing "$(date +%Y-%m)" debian_testing
    exit 0
    ;;
  windows)
    once pwsh 7.6.6 from_conda powershell=7.6.6
    exit 0
    ;;
esac

once conda "${conda_packages[*]}" from_conda "${conda_packages[@]}"
[ "${1:-}" != conda ] || exit 0

from_debian
if [ "$(id -u)" = 0 ] && command -v apt-get > /dev/null; then once zypper "$(cksum < /etc/os-release)" unpack_zypper; fi
once vscode "$(cksum < editors/vscode/package-lock.json)" vscode_packager
# The real `aws` connects to the simulated EKS. It also contains the model of the EKS API.
once aws 1.46.3 from_pip awscli==1.46.3
# An independent grammar parses the scripts for Windows nodes.
once powershell 0.26.4-0.27.0 from_pip tree-sitter==0.27.0 tree-sitter-powershell==0.26.4
