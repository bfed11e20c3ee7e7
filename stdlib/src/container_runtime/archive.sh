# shellcheck shell=sh
# sh -c THIS kup-archive fetch STORE ADDRESS HASH_ADDRESS: downloads the archive of a release, and unpacks its programs into STORE.
# sh -c THIS kup-archive put STORE FOLDER MAIN [KEEP]: gives FOLDER the programs in STORE, and first copies the old ones to KEEP.
# sh -c THIS kup-archive offered '' HASH_ADDRESS...: prints the addresses that have a hash, until five in a row after one have none.
# STORE and KEEP exist only when they are complete. The program MAIN comes last, so its release shows that all are in place.
set -eu
# kup asks the new program for its release without root.
umask 022
store=$2

fetch() {
  part=$store.part
  rm -rf "$part"
  mkdir -p "$part/files"
  trap 'rm -rf "$part"' EXIT

  listed=$(curl -fsSL --retry 3 "$2")
  curl -fsSL --retry 3 --output "$part/archive" "$1"
  found=$(sha256sum < "$part/archive")
  if [ "${found%% *}" != "${listed%% *}" ]; then
    echo "checksum mismatch for $1: got ${found%% *}, expected ${listed%% *}" >&2
    exit 1
  fi

  tar -xzf "$part/archive" --no-same-owner -C "$part/files"
  programs=$part/files
  [ ! -d "$programs/bin" ] || programs=$programs/bin
  rm -rf "$store"
  mv "$programs" "$store"
}

# A running program cannot be overwritten, but another file can take its name.
replace() {
  cp -p "$store/$1" "$folder/$1.kup"
  sync "$folder/$1.kup"
  mv -f "$folder/$1.kup" "$folder/$1"
  # With SELinux, systemd can only start a file that has the right label for its path.
  if command -v restorecon > /dev/null; then restorecon -F "$folder/$1"; fi
}

put() {
  folder=$1
  keep=${3:-}
  if [ -n "$keep" ] && [ ! -d "$keep" ]; then
    rm -rf "$keep.part"
    mkdir -p "$keep.part"
    for file in "$store"/*; do
      if [ -x "$folder/${file##*/}" ]; then cp -p "$folder/${file##*/}" "$keep.part/"; fi
    done
    sync "$keep.part"/*
    mv "$keep.part" "$keep"
  fi

  for file in "$store"/*; do
    if [ -f "$file" ] && [ -x "$file" ] && [ "${file##*/}" != "$2" ]; then replace "${file##*/}"; fi
  done
  replace "$2"
}

offered() {
  left=$#
  for address; do
    [ "$left" -gt 0 ] || break
    left=$((left - 1))
    # curl exits with 37 if a folder on the node lacks the file.
    said=$(curl -sSL --retry 3 --max-time 30 --write-out '\n%{http_code}' "$address") || [ $? = 37 ] || exit 1
    status=$(printf '%s' "$said" | tail -n 1)
    case $status in
      200 | 000) if printf '%s' "$said" | grep -q '^[0-9a-f]\{64\}'; then echo "$address"; left=5; fi ;;
      403 | 404) ;;
      *) echo "curl: (22) The requested URL returned error: $status" >&2; exit 22 ;;
    esac
  done
}

action=$1
shift 2
case $action in
  fetch) fetch "$@" ;;
  put) put "$@" ;;
  offered) offered "$@" ;;
esac
