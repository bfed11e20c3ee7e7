#!/usr/bin/env bash
# balancer.sh leave|join NODE: takes an API server out of the lab's HAProxy, or puts it back. Open connections stay.
# balancer.sh out: prints the API servers that are out.
# balancer.sh web NODE drain|ready: takes a worker out of the balancer of the web service, or puts it back.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "$0")/env.sh"
ask() { echo "$1" | curl -sS --unix-socket "$RUN/admin.sock" telnet://haproxy; }

case ${1:-} in
  leave) ask "disable health api/$2; set server api/$2 state drain" ;;
  join) ask "enable health api/$2; set server api/$2 state ready" ;;
  out) ask "show servers state api" | awk '$2 == "api" && $7 != 0 { print $4 }' ;;
  web) ask "set server web/$2 state $3" ;;
  *) die "usage: balancer.sh leave|join NODE, balancer.sh web NODE drain|ready, or balancer.sh out" ;;
esac
