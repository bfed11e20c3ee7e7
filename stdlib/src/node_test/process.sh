# shellcheck shell=sh
# sh -c THIS kup-test-process CONTAINER: prints what the process of a container has got, each as "GROUP NAME VALUE". Prints
# nothing if there is no such process.
export LC_ALL=C

# A helper of the runtime can be in a cgroup of the same name, but it has the network of the node.
network=$(readlink /proc/1/ns/net)
process=$(grep -ls "$1" /proc/[0-9]*/cgroup | while read -r file; do
  own=$(readlink "${file%/*}/ns/net")
  if [ -n "$own" ] && [ "$own" != "$network" ]; then echo "${file%/*}"; break; fi
done)
[ -n "$process" ] || exit 0

echo "given pid ${process##*/}"
tr '\0' '\n' < "$process/environ" | sed -n 's/^KUBERNETES_SERVICE_HOST=/given api /p; s/^KUBERNETES_SERVICE_PORT=/given api-port /p'
awk '$1 == "nameserver" { print "given dns", $2; exit }' "$process/root/etc/resolv.conf"
awk '$1 == "search" { for (i = 2; i <= NF; i++) if ($i ~ /^svc\./) { print "given domain", $i; exit } }' "$process/root/etc/resolv.conf"

awk -F '  +' '/^Max / { name = substr($1, 5); gsub(/ /, "-", name); print "limit", name, $2, $3 }' "$process/limits"
awk '$1 == "Seccomp:" && $2 != 0 { print "confinement seccomp" }' "$process/status"
case $(cat "$process/attr/current" 2> /dev/null | tr -d '\0') in
  *'(enforce)') echo 'confinement AppArmor' ;;
  *:container_t:*) echo 'confinement SELinux' ;;
esac
echo confinement
[ ! -e "$process/root/sys/class/net/eth0/mtu" ] || echo "mtu pods $(cat "$process/root/sys/class/net/eth0/mtu")"
