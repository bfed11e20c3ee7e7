f=$1; n=$2; shift 2; seen=0
[ ! -r "$f" ] || IFS= read -r seen < "$f"
if [ "$seen" -gt "$n" ] 2> /dev/null; then echo "kup: refused because of $f" >&2; exit 76; fi
[ "$seen" = "$n" ] || { mkdir -p -m 0700 "${f%/*}" && echo "$n" > "$f.$$" && mv -f "$f.$$" "$f"; } 2> /dev/null
"$@"; exit $?
