# shellcheck shell=sh
# sh -c THIS sh DIRECTORY COMMAND...: runs the command with a longer search path. DIRECTORY comes first, unless it is empty.
# On RHEL, sudo drops /usr/local/bin. It comes last, so it hides no binary that sudo finds.
export PATH="${1:+$1:}$PATH:/usr/local/sbin:/usr/local/bin"; shift; exec "$@"
