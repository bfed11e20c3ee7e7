# shellcheck shell=sh
# Sets `user` to the id of the user, or leaves it empty. A user who can change the host name is root (0). For others, Linux
# provides the id without a new process (proc(5), the second number of `Uid`).
# shellcheck disable=SC2034 # the greeting of the shell prints it
if [ -w /proc/sys/kernel/hostname ]; then user=0; else
while read -r key _ user _; do [ "$key" != Uid: ] || break; done 2> /dev/null < /proc/self/status
fi
