# shellcheck shell=sh
# sh -c THIS kup-keep FORMAT FOLDER CACHES [NAME VERSION FILE]...: puts each package that is installed in this version into
# FOLDER/FILE. It copies the package from one of the CACHES, or packs the installed files of a deb again. It prints the name of each
# package for which neither works. A FILE exists only when it is complete.
format=$1
folder=$2
caches=$3
shift 3

# An unreadable package database ends the script. dpkg-query then exits with 2, and rpm prints an error.
is_installed() {
  # shellcheck disable=SC2016
  case $format in
    deb)
      found=$(dpkg-query -W '-f=${Package} ${Version} ${db:Status-Status}\n' "$name") || [ $? = 1 ] || exit 2
      [ "$found" = "$name $version installed" ] ;;
    rpm)
      if found=$(rpm -q "$name-$version" 2>&1); then return; fi
      if echo "$found" | grep '^error:' >&2; then exit 2; fi
      return 1 ;;
  esac
}

# apt keeps only verified packages in its cache. dnf also keeps others, so rpm compares the file with the installed package.
is_same() {
  case $format in
    deb) [ "$(dpkg-deb --field "$1" Version)" = "$version" ] ;;
    rpm) rpm --checksig --nosignature "$1" > /dev/null &&
      [ "$(rpm -qp --nosignature --qf '%{SHA256HEADER}%{SHA1HEADER}' "$1")" = "$(rpm -q --qf '%{SHA256HEADER}%{SHA1HEADER}' "$name")" ] ;;
  esac
}

from_cache() {
  # shellcheck disable=SC2086
  find $caches -name "${name}[_-][0-9]*.$format" ! -path '*/partial/*' 2> /dev/null | while read -r cached; do
    if is_same "$cached"; then cp "$cached" "$work/package" && mv "$work/package" "$work/whole" && break; fi
  done
}

# An edited configuration file stays out. dpkg would take it for the original, and replace it in the next upgrade.
# A deleted one is packed empty: dpkg respects a deletion only while the package lists the file.
sort_configuration_files() {
  : > "$work/edited"
  # shellcheck disable=SC2016
  dpkg-query -W '-f=${Conffiles}\n' "$name" | while read -r path sum state; do
    [ -n "$path" ] || continue
    if [ -z "$state" ] && [ -f "$path" ] && [ "$(md5sum < "$path")" = "$sum  -" ]; then
      echo "$path" >> "$root/DEBIAN/conffiles"
    elif [ -z "$state" ] && [ ! -e "$path" ] && [ ! -L "$path" ]; then
      mkdir -p "$root${path%/*}"
      : > "$root$path"
      echo "$path" >> "$root/DEBIAN/conffiles"
    else
      echo "$path" >> "$work/edited"
    fi
  done
}

pack_again() {
  root=$work/root
  mkdir -p "$root/DEBIAN"
  dpkg-query -s "$name" | sed -e '/^Status:/d' -e '/^Config-Version:/d' -e '/^Conffiles:/,/^[^ ]/{/^Conffiles:/d;/^ /d;}' > "$root/DEBIAN/control"
  for part in $(dpkg-query --control-list "$name"); do
    case $part in conffiles | md5sums) continue ;; esac
    dpkg-query --control-show "$name" "$part" > "$root/DEBIAN/$part"
    chmod 755 "$root/DEBIAN/$part"
  done
  sort_configuration_files

  # A line that is no path says that the previous path is diverted, so another package owns the file there. A diverted directory
  # is harmless: Ubuntu 24.04 diverts /lib.
  dpkg-query -L "$name" > "$work/listed"
  while IFS= read -r line; do
    case $line in
      /*) path=$line; printf '%s\n' "$path" ;;
      *) [ -d "$path" ] || { echo "$path: $line" >&2; return 1; } ;;
    esac
  done < "$work/listed" > "$work/paths"

  # shellcheck disable=SC2094  # The loop only reads the list.
  while IFS= read -r path; do
    if [ "$path" = /. ] || grep -qxF "$path" "$work/edited"; then continue; fi
    # /lib is a folder in many packages, and a link on the node.
    if [ -d "$path" ] && { [ ! -L "$path" ] || grep -qF "$path/" "$work/paths"; }; then
      mkdir -p "$root$path"
    elif [ -e "$path" ] || [ -L "$path" ]; then
      cp -a "$path" "$root$path"
    fi
  done < "$work/paths"
  dpkg-deb -Zgzip -z1 --build "$root" "$work/package" >&2
  mv "$work/package" "$work/whole"
}

umask 022
[ -d "${folder%/*}" ] || mkdir -m 0700 "${folder%/*}" || exit
mkdir -p "$folder" || exit
work=$folder/.part
trap 'rm -rf "$work"' EXIT

while [ $# -gt 0 ]; do
  name=$1
  version=$2
  file=$folder/$3
  shift 3
  if [ -f "$file" ]; then touch "$file"; continue; fi
  is_installed || continue

  rm -rf "$work"
  mkdir "$work" || exit
  find "$folder" -name "${name}_*" -mtime +30 -exec rm -f {} +
  from_cache
  if [ ! -f "$work/whole" ] && [ "$format" = deb ]; then (set -e; pack_again); fi
  if [ -f "$work/whole" ]; then sync "$work/whole"; mv "$work/whole" "$file" || exit; else echo "$name"; fi
done
