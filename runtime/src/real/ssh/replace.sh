# shellcheck shell=sh
# sh -c THIS sh FILE MODE: replaces the file by the standard input. After a failure, the file is as before.
# shellcheck disable=SC2015 # the last part follows the failure of any other
umask 077; cat > "$1.kup-new" &&
  chmod -- "$2" "$1.kup-new" &&
  mv -f -- "$1.kup-new" "$1" ||
  { rm -f -- "$1.kup-new"; exit 1; }
