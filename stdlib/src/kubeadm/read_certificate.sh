# shellcheck shell=sh
# Prints the certificates in a PEM file without its private key, or nothing if the file does not exist.
[ ! -e "$1" ] || sed -n '/^-----BEGIN CERTIFICATE-----/,/^-----END CERTIFICATE-----/p' "$1"
