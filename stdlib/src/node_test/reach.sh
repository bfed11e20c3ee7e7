# shellcheck shell=sh
# sh -c THIS kup-test-reach PID TARGET...: tries all targets at once from the network of a process, or of the node if PID is 0.
# A target is tcp,ADDRESS,PORT or dns,ADDRESS,QUERY. Prints "NUMBER open|refused|unreachable|silent" for each one that it could try.
# shellcheck disable=SC2016 # bash expands these lines
tcp='exec 3<>"/dev/tcp/$0/$1"'
dns='exec 3<>"/dev/udp/$0/53" && printf "$1" >&3 && read -r -n 1 <&3'

export LC_ALL=C
pid=$1
shift
inside() {
  if [ "$pid" = 0 ]; then "$@"; else nsenter -t "$pid" -n "$@"; fi
}

number=0
for target in "$@"; do
  (
    if [ "${target%%,*}" = tcp ]; then code=$tcp; else code=$dns; fi
    rest=${target#*,}
    said=$(inside timeout 2 bash -c "$code" "${rest%%,*}" "${rest#*,}" 2>&1)
    case $?:$said in
      0:*) echo "$number open" ;;
      124:*) echo "$number silent" ;;
      12[567]:* | *nsenter*) echo "$said" >&2 ;;
      *refused*) echo "$number refused" ;;
      *) echo "$number unreachable" ;;
    esac
  ) &
  number=$((number + 1))
done
wait
