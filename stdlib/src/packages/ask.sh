# shellcheck shell=sh
# sh -c THIS kup-ask FILE NAME ARGUMENTS...: runs the program NAME from a package or a file, and installs nothing.
# Exits with 125 if it cannot unpack the program.
file=$1
name=$2
shift 2

# The real upgrade runs in a systemd unit, which has no proxy of the login.
unset HTTP_PROXY HTTPS_PROXY http_proxy https_proxy

unpack() {
  case $file in
    *.deb) dpkg-deb --fsys-tarfile "$file" | tar -xO "./usr/bin/$name" ;;
    *.rpm)
      # apt keeps only verified packages in its cache, but dnf also keeps one with a bad signature.
      rpm --define '_pkgverify_level signature' --checksig "$file" >&2 || return
      # Minimal installations have cpio, and no tar. SUSE has containerd in /usr/sbin.
      if command -v cpio > /dev/null; then
        rpm2cpio "$file" | cpio -i --quiet --to-stdout "./usr/bin/$name" "./usr/sbin/$name"
      else
        rpm2archive - < "$file" | tar -xzO "./usr/bin/$name"
      fi
      ;;
  esac
}

program=$file
case $file in
  *.deb | *.rpm)
    # Hardened hosts run no program in /tmp.
    program=$(mktemp "$file.kup-XXXXXX") || exit 125
    trap 'rm -f "$program"' EXIT
    trap 'exit 125' HUP INT TERM PIPE
    { unpack > "$program" && [ -s "$program" ] && chmod 700 "$program"; } || exit 125
    ;;
esac
# sshd can give a command a socket as its input, and /dev/stdin cannot open a socket.
cat | "$program" "$@"
