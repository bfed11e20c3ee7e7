# shellcheck shell=sh
# sh -c THIS kup-test-host: prints the facts of a node, each as "GROUP NAME VALUE". A line with only a group says that the script
# could read this group. It leaves out what changes by itself.
export LC_ALL=C

# The mounts of pods and containers come and go, and so do those below an automount.
awk '
  $3 == "autofs" { automounts[$2 "/"] = 1; next }
  { for (folder in automounts) if (index($2 "/", folder) == 1) next }
  $2 ~ /^\/(proc|sys|dev|run|snap|var\/run)(\/|$)/ || $2 ~ /\/(pods|plugins|sandboxes|overlay-containers)\// { next }
  $2 != "/" && $3 ~ /^(overlay|nsfs|squashfs|rpc_pipefs|fuse\..*)$/ { next }
  { print "mount", $2, $3 ($4 ~ /^ro(,|$)/ ? ", read-only" : "") }
' /proc/1/mounts && echo mount

# Ports from 30000 on belong to Services.
if listening=$(ss -Hltnp); then
  echo "$listening" | awk '
    $4 ~ /^(127\.|\[::1\]|\[::ffff:127\.)/ { next }
    { port = $4; sub(/.*:/, "", port); split($0, quoted, "\"") }
    port + 0 < 30000 && quoted[2] != "" { print "port", port, quoted[2] }
  ' && echo port
fi

# A service that starts on demand also stops by itself.
if services=$(systemctl show '*.service' -p Id,SubState,UnitFileState,TriggeredBy,Job); then
  echo "$services" | awk -v RS= -F '\n' '
    { split("", unit); for (i = 1; i <= NF; i++) { at = index($i, "="); unit[substr($i, 1, at - 1)] = substr($i, at + 1) } }
    { name = unit["Id"]; sub(/\.service$/, "", name); state = unit["SubState"] }
    name ~ /@|^kup-/ || unit["TriggeredBy"] != "" || unit["UnitFileState"] == "transient" { next }
    state ~ /^(failed|auto-restart)/ { print "service", name, "failed"; next }
    unit["UnitFileState"] !~ /^(enabled|disabled|generated|masked)/ { next }
    state ~ /^(running|reload)/ { print "service", name, "running"; next }
    state ~ /^start/ || unit["Job"] != "" { print "service", name, "starting" }
  ' && echo service
fi

routed=$(awk '$2 == "00000000" { print "/sys/class/net/" $1 "/mtu" }' /proc/net/route)
for file in $routed /sys/class/net/*/device; do
  link=${file%/*}
  [ ! -e "$file" ] || echo "mtu ${link##*/} $(cat "$link/mtu")"
done

for setting in net.ipv4.ip_forward net.ipv6.conf.all.forwarding net.ipv4.conf.all.rp_filter net.bridge.bridge-nf-call-iptables \
  fs.inotify.max_user_instances fs.inotify.max_user_watches kernel.pid_max vm.max_map_count; do
  value=$(cat "/proc/sys/$(echo "$setting" | tr . /)" 2> /dev/null)
  echo "system $setting ${value:-missing}"
done
echo "system swap $(awk 'END { print (NR > 1 ? "on" : "off") }' /proc/swaps)"

# The kubelet gives these servers to the DNS of the cluster.
cat /run/systemd/resolve/resolv.conf /etc/resolv.conf 2> /dev/null | awk '$1 == "nameserver" { print "name-server", $2 }'
