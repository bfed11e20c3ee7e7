# shellcheck shell=sh
# sh -c THIS sh ONE TWO COMMAND...: reports that sudo has let it start, and runs the command as wrap.sh does.
# The report is ONE and TWO as one word, so a message of sudo that quotes the command does not contain it.
printf %s%s "$1" "$2" >&2; shift 2; "$@"; exit $?
