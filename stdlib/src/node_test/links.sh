# shellcheck shell=sh
# sh -c THIS kup-test-links PATH...: prints each path with its symlinks resolved. The target can be missing, as on a lost mount.
if resolved=$(readlink -m -- "$@" 2> /dev/null); then
  printf '%s\n' "$resolved"
  exit
fi

# BusyBox has no -m.
for path in "$@"; do
  readlink -f -- "$path" || printf '%s\n' "$path"
done
