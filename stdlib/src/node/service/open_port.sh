# shellcheck shell=sh
# sh -c THIS kup-open-port UNIT CHAIN MARKS: stops the unit, and removes the chain with each binary that has an entry in the
# directory MARKS. If rules stay, prints that binary and fails. An empty chain is harmless, and may stay.
chain=$2 marks=$3 PATH=$PATH:/usr/sbin:/sbin
systemctl stop "$1.service" > /dev/null 2>&1

for binary in iptables ip6tables; do
  [ -e "$marks/$binary" ] || continue
  # With an existing chain, the exit code of the flush is conclusive. The error for a missing one varies by version.
  "$binary" -w 5 -N "$chain" 2> /dev/null
  if ! "$binary" -w 5 -F "$chain" || "$binary" -w 5 -S "$chain" 2> /dev/null | grep -e '^-A' >&2; then
    echo "$binary"
    exit 1
  fi

  for parent in INPUT OUTPUT; do "$binary" -w 5 -D "$parent" -j "$chain" 2> /dev/null; done
  "$binary" -w 5 -X "$chain" 2> /dev/null
done
rm -rf "$marks"
