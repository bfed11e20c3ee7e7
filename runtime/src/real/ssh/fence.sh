# shellcheck shell=sh
# sh -c THIS sh FILE NUMBER COMMAND...: runs the command, or exits with 76 if FILE has a higher number.
# It writes NUMBER into FILE. If that fails, the command still runs.
# shellcheck disable=SC2174 # only the last folder must be private
f=$1; n=$2; shift 2; seen=0
[ ! -r "$f" ] || IFS= read -r seen < "$f"
if [ "$seen" -gt "$n" ] 2> /dev/null; then echo "kup: refused because of $f" >&2; exit 76; fi
[ "$seen" = "$n" ] || { mkdir -p -m 0700 "${f%/*}" && echo "$n" > "$f.$$" && mv -f "$f.$$" "$f"; } 2> /dev/null
"$@"; exit $?
