# shellcheck shell=sh
# kup_once MARKER COMMAND...: runs the command unless the marker file exists. It first says `new` or `was`.
# Only the process that creates the marker runs the command: `set -C` lets only one process create it, which writes into it a
# moment later. The functions `kup_say` and `kup_run` come from collect.sh or print.sh.
# shellcheck disable=SC2174 # only the last folder must be private
# shellcheck disable=SC2320 # `made` is the result of the redirection
kup_once() {
m=$1; shift
if [ -e "$m" ]; then IFS= read -r word < "$m"; [ "$word" != none ] || rm -f -- "$m"; fi
[ -d "${m%/*}" ] || mkdir -p -m 0700 -- "${m%/*}" || return
set -C; { echo begun > "$m"; } 2> /dev/null; made=$?; set +C
if [ $made != 0 ]; then
  [ -e "$m" ] || { true > "$m"; return 1; }
  kup_say was
  [ -s "$m" ] || sleep 1
  kup_run cat -- "$m"; return
fi
kup_say new; kup_run "$@"; code=$?
if [ $code = 0 ]; then echo ended > "$m"; else rm -f -- "$m"; fi
return $code
}
