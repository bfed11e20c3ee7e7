# shellcheck shell=sh
# sh -c THIS kup-snapshot-hash FILE: prints the SHA-256 hash of the database in a snapshot. The next lines have the hash that etcd
# has appended to it, as hexadecimal bytes.
head -c -32 "$1" | sha256sum; tail -c 32 "$1" | od -An -v -tx1
