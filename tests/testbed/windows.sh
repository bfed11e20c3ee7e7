#!/usr/bin/env bash
# windows.sh: upgrades a mock of a Windows worker, whose scripts run in the real PowerShell. It needs root, the programs of
# tests/scripts/get-tools.sh and of `tests/scripts/get-tools.sh windows`, and a built kup.
#   KUP=PATH    the kup to test, instead of the last build of tests/run.sh
set -euo pipefail
cd "$(dirname "$0")/../.."
here=$PWD/tests/testbed
. tests/setup.sh
cache=$KUP_CACHE
kup=${KUP:-$built_kup}
ip=127.0.0.1
say() { printf '== [%4ds] %s\n' "$SECONDS" "$*" >&2; }
die() { say "ERROR: $*"; exit 1; }

pwsh=$cache/tools/pwsh/bin/pwsh
[ -x "$kup" ] || die "$kup is missing; tests/run.sh builds it"
[ -x "$pwsh" ] || die "$pwsh is missing; \`tests/scripts/get-tools.sh windows\` installs it"
[ -x /usr/sbin/sshd ] || die "sshd is missing; tests/scripts/get-tools.sh installs it"

# shellcheck source=tests/testbed/loopback.sh
. "$here/loopback.sh"
isolate "$here/windows.sh"
mkdir -p /run/sshd

# shellcheck source=tests/testbed/control-plane.sh
. "$here/control-plane.sh"

PYTHONPATH=$here/churn:$here/clouds python3 -B "$here/windows/upgrade.py" "$(realpath "$kup")" "$dir" "$ip" "$token" "$pwsh" ||
  die "the test has failed; the reasons are printed above"
stayed_inside
say "done"
