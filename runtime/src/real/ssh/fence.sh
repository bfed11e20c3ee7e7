# shellcheck shell=sh
# sh -c THIS sh FILE MARK COMMAND...: runs the command, or exits with 76 if FILE has another mark with at least the same number.
# A mark is a number, which a name can follow. It is written into FILE. If that fails, the command still runs.
# shellcheck disable=SC2174 # only the last folder must be private
f=$1; m=$2; shift 2; seen=0
[ ! -r "$f" ] || IFS= read -r seen < "$f"
if [ "$seen" != "$m" ]; then
  if [ "${seen%% *}" -ge "${m%% *}" ] 2> /dev/null; then echo "kup: refused because of $f" >&2; exit 76; fi
  { mkdir -p -m 0700 "${f%/*}" && printf '%s\n' "$m" > "$f.$$" && mv -f "$f.$$" "$f"; } 2> /dev/null
fi
"$@"; exit $?
