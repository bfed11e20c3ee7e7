# shellcheck shell=bash
# bash -c THIS kup-dns SERVER QUERY: sends QUERY as one datagram to port 53, and prints the response as hexadecimal bytes.
# Prints nothing if there is no response within three seconds.
# The query goes through a file, because it can contain newline characters, and both bash and `dd` of uutils before 0.6 write
# line by line.
# shellcheck disable=SC2059 # QUERY is a format: each of its bytes is an escape sequence
exec 3<>"/dev/udp/$1/53" &&
  f=$(mktemp) &&
  trap 'rm -f "$f"' EXIT &&
  printf "$2" >"$f" &&
  cat "$f" >&3 &&
  timeout 3 dd bs=4096 count=1 status=none <&3 | od -An -v -tx1
