# shellcheck shell=sh
# sh -c THIS kup-pin PIN INDEX NAMES...: prints the priorities that one stanza of apt's preferences gives to the packages of an
# index. The node's own index often lacks them, because it is for an older minor release.
directory=$(mktemp -d) || exit
trap 'rm -rf "$directory"' EXIT
trap 'exit 1' HUP INT TERM PIPE

printf '%s\n' "$1" > "$directory/preferences" || exit
printf '%s\n' "$2" > "$directory/Packages" || exit
shift 2

apt-cache policy --with-source "$directory/Packages" \
  -o Dir::Etc::Preferences="$directory/preferences" -o Dir::Etc::PreferencesParts=/dev/null \
  -o Dir::Etc::SourceList=/dev/null -o Dir::Etc::SourceParts=/dev/null -o Dir::State::status=/dev/null \
  -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= "$@"
