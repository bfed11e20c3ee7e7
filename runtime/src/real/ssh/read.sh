# shellcheck shell=sh
# sh -c THIS sh FILE: prints the file. Exits with 66 if it does not exist.
test -e "$1" || exit 66; exec cat -- "$1"
