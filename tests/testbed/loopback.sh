# Sourced by the scripts in this folder: moves a script into a network namespace that has only loopback. This needs root.
# shellcheck shell=bash

isolate() { # isolate SCRIPT ARGS...: starts the script again in a new namespace, unless it is there already
  if [ "${KUP_ISOLATED:-}" != $$ ]; then
    [ "$(id -u)" = 0 ] || die "a network namespace needs root"
    KUP_ISOLATED=$$ exec unshare --net "$@"
  fi
  ip link set lo up
}

stayed_inside() { # stayed_inside: fails if a program has tried an IPv4 address outside of the namespace
  local tries
  tries=$(nstat --ignore --noupdate --zeros IpOutNoRoutes | awk '/IpOutNoRoutes/ { print $2 }')
  [ "$tries" = 0 ] || die "programs have tried $tries times to reach an address other than loopback"
}
