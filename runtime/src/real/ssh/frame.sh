# shellcheck shell=sh
# sh -c THIS sh ID COMMAND...: runs the command in the C locale, between markers on both streams. The end markers have its exit
# code, or 128 + n after a signal. They wait for `cat`, so they follow the output of background processes.
# No argument is a whole marker, because sudo quotes a command that it refuses.
kup_id=$1
shift
export LC_ALL=C
unset LANGUAGE
exec 3>&1
echo "$kup_id:stderr" >&2 && echo "$kup_id:stdout" || exit
kup_code=$({ { { (exec "$@" 3>&- 4>&-); echo $? >&4; } | cat >&3; } 2>&1 | cat >&2; } 4>&1) || exit
echo "$kup_id:end $kup_code" && echo "$kup_id:end $kup_code" >&2 && exit "$kup_code"
