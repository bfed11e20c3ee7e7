# shellcheck shell=sh
# sh -c THIS sh FILE: prints the file. Exits with 66 if it does not exist.
test -e "$1" || exit 66
{ error=$(cat -- "$1" 2>&1 >&3) && exit; } 3>&1

# Another process can delete the file after the test.
case $error in *': No such file or directory') exit 66 ;; esac
printf '%s\n' "$error" >&2
exit 1
