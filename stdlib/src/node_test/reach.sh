# shellcheck shell=sh
# sh -c THIS kup-test-reach PID TIMES TARGET...: connects TIMES times to each target, all at once, from the network of a process,
# or of the node if PID is 0. A target is tcp,ADDRESS,PORT or dns,ADDRESS,QUERY.
# Prints "NUMBER open|refused|unreachable|silent" for each connection that it could try, or "NUMBER rcode-N" for a DNS error.
# shellcheck disable=SC2016 # bash expands these lines
tcp='exec 3<>"/dev/tcp/$0/$1"'
# The query goes through a file, because bash begins a new datagram at a line break, and after 4,096 bytes.
# Only the wait for the answer is timed: on a busy node, the other commands alone can take seconds.
dns='exec 3<>"/dev/udp/$0/53" || exit
file=$(mktemp) && exec 4>"$file" 5<"$file" && rm "$file" && printf "$1" >&4 || exit 125
set -o pipefail
cat <&5 >&3 && header=($(timeout 2 dd bs=4 count=1 <&3 | od -An -tu1)) && [ ${#header[@]} = 4 ] || exit
exit $((header[3] % 16 ? 64 + header[3] % 16 : 0))'

export LC_ALL=C
pid=$1 times=$2
shift 2
inside() {
  if [ "$pid" = 0 ]; then "$@"; else nsenter -t "$pid" -n "$@"; fi
}

connect() {
  if [ "${target%%,*}" = tcp ]; then code=$tcp limit=2; else code=$dns limit=20; fi
  rest=${target#*,}
  said=$(inside timeout "$limit" bash -c "$code" "${rest%%,*}" "${rest#*,}" 2>&1)
  status=$?
  case $status:$said in
    0:*) echo "$number open" ;;
    [67]?:*) echo "$number rcode-$((status - 64))" ;;
    124:*) echo "$number silent" ;;
    12[567]:* | *nsenter* | *'not found'*) echo "$said" >&2 ;;
    *refused*) echo "$number refused" ;;
    *) echo "$number unreachable" ;;
  esac
}

number=0
for target in "$@"; do
  begun=0
  while [ "$begun" -lt "$times" ]; do
    connect &
    begun=$((begun + 1))
  done
  number=$((number + 1))
done
wait
