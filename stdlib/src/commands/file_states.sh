# shellcheck shell=sh
# sh -c THIS kup-file-states LIMIT [PATH | glob:PATTERN]...: prints `TYPE MODE UID:GID SHA256 PATH` for each path that exists, and
# for everything below it. It follows no symlink. It exits with 3 if there are more than LIMIT lines; 0 means no limit.
limit=$1
shift
count=0
# A pattern can contain spaces.
IFS=

show() {
  [ -e "$1" ] || [ -L "$1" ] || return 0
  count=$((count + 1))
  [ "$limit" = 0 ] || [ "$count" -le "$limit" ] || exit 3

  if [ -L "$1" ]; then
    type=symlink sum=$(readlink "$1" | sha256sum)
  elif [ -f "$1" ]; then
    type='file' sum=$(sha256sum < "$1")
  elif [ -d "$1" ]; then
    type=directory sum=-
  else
    type=special sum=-
  fi || exit 1
  access=$(stat -c '%a %u:%g' "$1") || exit 1
  printf '%s %s %s %s\n' "$type" "$access" "${sum%% *}" "$1"

  [ "$type" = directory ] || return 0
  for entry in "$1"/* "$1"/.[!.]* "$1"/..?*; do show "$entry"; done
}

for word; do
  path=${word#glob:}
  if [ "$path" = "$word" ] || [ -e "$path" ]; then
    show "$path"
    continue
  fi
  for match in $path; do
    case ${match##*/} in . | .. | .*.kup-*) ;; *) show "$match" ;; esac
  done
done
