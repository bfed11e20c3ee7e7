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
