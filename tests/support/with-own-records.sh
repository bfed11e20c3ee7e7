#!/bin/sh
# with-own-records.sh FOLDER COMMAND...: runs a command with FOLDER as /var/lib/kup, so that a test host does not see the records
# of other hosts and tests. If this machine allows no mount namespace, the command uses the real directory.
set -eu
folder=$1
shift
unshare --mount true 2> /dev/null || exec "$@"

umask 077
mkdir -p "$folder" /var/lib/kup
umask 022
# shellcheck disable=SC2016 # the inner shell expands them
exec unshare --mount --propagation private sh -c 'mount --bind "$0" /var/lib/kup && exec "$@"' "$folder" "$@"
