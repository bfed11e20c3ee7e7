# shellcheck shell=sh
# sh -c THIS kup-show-unit UNIT PROPERTIES: prints the time, the time since the boot, and properties of a unit.
date +%s; cat /proc/uptime; systemctl show "$1" -p "$2"
