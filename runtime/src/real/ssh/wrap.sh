# shellcheck shell=sh
# sh -c THIS sh COMMAND...: runs the command, and passes on its exit code.
# The explicit `exit` prevents the shell from replacing itself with the program. So if a signal kills the program, the exit code
# is 128 + n, and this does not look like a lost connection.
"$@"; exit $?
