# shellcheck shell=sh
# The functions that once.sh needs, for a shell that runs only one command: they print at once.
kup_say() { echo "$1"; }
kup_run() { (exec "$@"); }
