# shellcheck shell=sh
# sh -c THIS kup-copy-sqlite DATABASE COPY: copies a SQLite database that is in use, with its write-ahead log.
# The log repairs each page that changed during the copy, unless it has begun again. Its header shows this.
state() {
  if [ -s "$1-wal" ]; then head -c 32 "$1-wal" | od -An -v -tx1; else stat -c '%s %y' "$1"; fi
}
umask 077
tries=0
while [ "$tries" -lt 30 ]; do
  before=$(state "$1") || exit
  cp "$1" "$2" || exit
  if [ -e "$1-wal" ]; then cp "$1-wal" "$2-wal" || exit; else : > "$2-wal"; fi
  if [ "$(state "$1")" = "$before" ]; then exit 0; fi
  tries=$((tries + 1))
  sleep 0.3
done
echo "$1 kept changing during all $tries copy attempts" >&2
exit 1
