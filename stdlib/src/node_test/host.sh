# shellcheck shell=sh
# sh -c THIS kup-test-host: prints the facts of a node, each as "GROUP NAME VALUE". A line with only a group says that the script
# could read this group. It leaves out what changes by itself.
export LC_ALL=C

# The mounts of pods and containers come and go, and so do those below an automount. udisks mounts disks below /run/media.
awk '
  $3 == "autofs" { automounts[$2 "/"] = 1 }
  $3 != "autofs" { for (folder in automounts) if (index($2 "/", folder) == 1) next }
  $2 ~ /^\/(proc|sys|dev|run|snap|var\/run)(\/|$)/ && $2 !~ /^\/run\/(media|mnt|mount)\// { next }
  $2 ~ /\/(pods|plugins|sandboxes|overlay-containers)\// { next }
  $2 != "/" && $3 ~ /^(overlay|nsfs|squashfs|rpc_pipefs|fuse\.(snapfuse|fuse-overlayfs))$/ { next }
  { print "mount", $2, $3 ($4 ~ /^ro(,|$)/ ? ", read-only" : "") }
' /proc/1/mounts && echo mount
cat /etc/systemd/system/*.mount /usr/lib/systemd/system/*.mount /run/systemd/generator.late/*.mount 2> /dev/null |
  awk 'sub(/^Where=/, "") { print "at-boot", $0 }'
# A later line replaces an earlier one.
cat /etc/systemd/system/*.wants/*.mount /etc/systemd/system/*.requires/*.mount 2> /dev/null |
  awk 'sub(/^Where=/, "") { print "at-boot", $0, "enabled" }'
awk '$1 !~ /^#/ && $2 ~ /^\// && ($4 !~ /noauto/ || $4 ~ /automount/) { sub(/\/$/, "", $2); print "at-boot", $2, "enabled" }' /etc/fstab
# The kernel lists a mount at the target of a symlink.
awk '$1 ~ /^(\/dev\/|(PART)?(UUID|LABEL)=)/ && $2 ~ /^\/./ && $3 != "swap" && $4 !~ /noauto|automount|_netdev/ { print $2 }' /etc/fstab |
  while read -r folder; do readlink -f "$folder"; done |
  awk '!/^\/(proc|sys|dev|run|snap)\/|\/(pods|plugins)\/| / { print "at-boot", $0, "disk" }'
{ cat /etc/fstab; ls /etc/systemd/system/*.wants /run/systemd/generator*/*.wants; } 2> /dev/null |
  awk '$1 !~ /^#/ && (($3 == "swap" && $4 !~ /noauto/) || $1 ~ /\.swap$|^(dphys-swapfile|zramswap|zram-config)\./) { print "at-boot swap" }'

# Ports from 30000 on belong to Services.
if listening=$(ss -Hltnp); then
  echo "$listening" | awk '
    $4 ~ /^(127\.|\[::1\]|\[::ffff:127\.)/ { next }
    { port = $4; sub(/.*:/, "", port); split($0, quoted, "\"") }
    port + 0 < 30000 && quoted[2] != "" { print "port", port, quoted[2] }
  ' && echo port
fi

# A service that starts on demand also stops by itself, and one that only sets something up has no process.
if units=$(systemctl show '*.service' '*.socket' -p Id,SubState,UnitFileState,TriggeredBy,WantedBy,RequiredBy,Job); then
  echo "$units" | awk -v RS= -F '\n' '
    { split("", unit); for (i = 1; i <= NF; i++) { at = index($i, "="); unit[substr($i, 1, at - 1)] = substr($i, at + 1) } }
    { name = unit["Id"]; state = unit["SubState"]; trigger = unit["TriggeredBy"]; file = unit["UnitFileState"] }
    !sub(/\.service$/, "", name) { closed[name] = state ~ /^(dead|failed)/; next }
    name ~ /^kup-|^(user|user-runtime-dir|sshd?|.*getty)@|wait-online/ || file == "transient" { next }
    state ~ /^(failed|auto-restart)/ { print "service", name, "failed"; next }
    state ~ /^start/ || unit["Job"] != "" { print "service", name, "starting"; next }
    state !~ /^(running|reload|exited)/ { if (trigger ~ /\.socket/) sockets[name] = trigger; next }
    file == "disabled" && trigger unit["WantedBy"] unit["RequiredBy"] == "" { print "not-enabled", name }
    state == "exited" || trigger != "" || file !~ /^(enabled|disabled|generated|masked)/ { print "service", name, "active"; next }
    { print "service", name, "running" }
    END { for (name in sockets) if (!closed[sockets[name]]) print "service", name, "idle" }
  ' && echo service
fi

# Network plugins and VPN pods add routes to single pods, through tunnels, and with a protocol of their own.
if routes=$(ip -o -4 route show 2> /dev/null && { ip -o -6 route show 2> /dev/null | sed 's|^default|::/0|'; }); then
  echo "$routes" | awk '
    { split("", field); for (i = 2; i < NF; i++) field[$i] = $(i + 1) }
    $1 !~ /^default$|[.:]/ || field["dev"] ~ /^(tun|flannel|cilium|antrea|ovn)/ || ($1 !~ /\// && field["via"] == "") { next }
    field["proto"] ~ /^(boot|static)?$/ { print "route", $1, "static" }
    field["proto"] ~ /^(dhcp|ra)$/ { print "route", $1, "dynamic" }
  ' && echo route
fi

# A CSINode keeps its drivers across a reboot. Each running one has a socket, which only its own network namespace lists.
# shellcheck disable=SC2012 # these names are numbers
ls -iL /proc/[0-9]*/ns/net 2> /dev/null | awk '!seen[$1]++ {
  file = $2; sub(/ns\/net$/, "net/unix", file)
  while ((getline < file) > 0) {
    is_driver = sub(/(-reg|\/csi)\.sock$/, "", $8) || ($8 ~ /regist/ && sub(/\.sock$/, "", $8))
    if (is_driver && $4 == "00010000") { sub(/.*\//, "", $8); print "csi-socket", $8 }
  }
  close(file)
}' && echo csi-socket

# Old rules keep working while kube-proxy fails to write new ones. Its metrics have the times of the last change and the last sync.
metrics=$(echo "$listening" | awk '/"kube-proxy"/ && $4 ~ /:10249$/ { sub(/^(\*|0\.0\.0\.0|\[::\])/, "127.0.0.1", $4); print $4; exit }')
if [ -n "$metrics" ]; then
  curl -gs --noproxy '*' --max-time 2 "http://$metrics/metrics" | awk -v now="$(date +%s)" '
    { family = $1 ~ /"IPv6"/ ? "IPv6" : $1 ~ /"IPv4"/ ? "IPv4" : "all" }
    /^process_start_time_seconds/ { print "proxy now", now }
    /^kubeproxy_sync_proxy_rules_last_timestamp_seconds/ { print "proxy synced-" family, $NF }
    /^kubeproxy_sync_proxy_rules_last_queued_timestamp_seconds/ { print "proxy queued-" family, $NF }
  '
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
