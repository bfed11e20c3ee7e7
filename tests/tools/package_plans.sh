# shellcheck shell=sh
# sh THIS TOOL: sets up apt-get, dnf or zypper in the current directory. The wrappers in bin/ use this system.
# `old`, `base` and `app` are installed. `app` needs `base`, `rival` conflicts with `old`, and `late` is newer than the index.
set -e
tool=$1
mkdir -p bin repo root

wrap() {
  printf '#!/bin/sh\n%s exec %s %s "$@"\n' "$3" "$(command -v "$1")" "$2" > "bin/$1"
  chmod +x "bin/$1"
}

offer() {
  if [ "$tool" = apt-get ]; then
    mkdir -p build/DEBIAN
    printf 'Package: %s\nVersion: 1\nArchitecture: all\nMaintainer: x\nDescription: x\n%s\n' "$1" "$2" |
      sed 's/^Requires/Depends/; /^$/d' > build/DEBIAN/control
    dpkg-deb -Znone --build build "repo/$1.deb"
    { cat build/DEBIAN/control; printf 'Filename: %s.deb\nSize: 1\n\n' "$1"; } >> repo/Packages
  else
    printf 'Name: %s\nVersion: 1\nRelease: 1\nSummary: x\nLicense: MIT\nBuildArch: noarch\n%s\n%%description\nx\n%%files\n' "$1" "$2" > spec
    rpmbuild -bb --quiet --define "_topdir $PWD/build" --define "_rpmdir $PWD/repo" spec
    createrepo_c -q repo
  fi
}

offer old
offer base
offer app 'Requires: base'
offer rival 'Conflicts: old'

if [ "$tool" = apt-get ]; then
  mkdir -p root/etc/apt/apt.conf.d root/etc/apt/preferences.d root/var/lib/apt/lists root/var/cache/apt root/var/lib/dpkg
  echo "Dir \"$PWD/root\"; Dir::Bin::dpkg \"$PWD/bin/dpkg\"; APT::Sandbox::User \"root\";" > apt.conf
  echo "deb [trusted=yes] copy:$PWD/repo ./" > root/etc/apt/sources.list
  wrap apt-get '' "APT_CONFIG=$PWD/apt.conf"
  wrap dpkg "--root=$PWD/root --log=/dev/null --force-not-root,bad-path"
  wrap dpkg-query "--admindir=$PWD/root/var/lib/dpkg"
  bin/dpkg -i repo/old.deb repo/base.deb repo/app.deb
  bin/apt-get update
else
  mkdir -p root/etc/zypp/repos.d
  printf '[all]\nname=all\nbaseurl=file://%s/repo\ngpgcheck=0\n' "$PWD" > root/etc/zypp/repos.d/all.repo
  wrap rpm "--root $PWD/root"
  wrap dnf "--noplugins --releasever=9 --installroot=$PWD/root --setopt=reposdir=$PWD/root/etc/zypp/repos.d"
  wrap zypper "--root $PWD/root" "ZYPP_LOGFILE=$PWD/log"
  "bin/$tool" install -y old app
fi

offer late
