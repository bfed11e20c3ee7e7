# shellcheck shell=sh
# sh -c THIS sh systemd-run ARGUMENTS...: starts a unit with the umask of this shell, but never a weaker one than systemd's 022.
umask go-w; program=$1; shift; exec "$program" -p "UMask=$(umask)" "$@"
