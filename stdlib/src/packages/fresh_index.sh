# shellcheck shell=sh
# sh -c THIS kup-fresh-index TOOL ARGUMENTS...: runs a query of apt-get, apt-cache or zypper with a newly downloaded package
# index. The node's own index stays as it is. Exits with 125 if the download fails.
tool=$1
shift

index=$(mktemp -d /var/tmp/kup-index-XXXXXX 2> /dev/null || mktemp -d) || exit 125
trap 'rm -rf "$index"' EXIT
trap 'exit 125' HUP INT TERM PIPE

case $tool in
  apt-get | apt-cache)
    # apt downloads as the user _apt.
    { chmod 755 "$index" && mkdir -m 755 "$index/lists"; } || exit 125
    {
      # These hooks would record that the node's own index is up to date.
      printf '#clear APT::Update::%s;\n' Pre-Invoke Post-Invoke Post-Invoke-Success
      printf 'Dir::State::Lists "%s";\n' "$index/lists"
      echo 'Dir::Cache::pkgcache ""; Dir::Cache::srcpkgcache ""; Acquire::Languages "none";'
    } > "$index/apt.conf"
    # A list of versions does not need the repositories of other vendors.
    apt-get -c "$index/apt.conf" update -qq -o APT::Update::Error-Mode=any || [ "$tool" = apt-cache ] || exit 125
    "$tool" -c "$index/apt.conf" "$@"
    ;;
  zypper)
    zypper --cache-dir "$index" -n -q refresh || exit 125
    zypper --cache-dir "$index" "$@"
    ;;
esac
