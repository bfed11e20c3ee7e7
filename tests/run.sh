#!/usr/bin/env bash
# tests/run.sh [NAME...]: builds kup and runs its tests, or those whose names contain one of the NAMEs. It needs only Rust, a
# C compiler and git, and installs nothing. It uses cargo-nextest if that is installed.
#   KUP_TIER=quick    the default: long tests try a sample of their cases, and a test whose tool is missing is skipped
#   KUP_TIER=full     all cases, and a missing tool is a failure
#   KUP_TIER=long     only the tests that measure time, one after the other
#   KUP_CACHE=DIR     the folder for tools (default ~/.cache/kup)
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/setup.sh

export KUP_TIER=${KUP_TIER:-quick}
case $KUP_TIER in
  quick | full) ;;
  long) threads=1; set -- --ignored "$@" ;;
  *) echo "KUP_TIER must be quick, full or long, not \`$KUP_TIER\`" >&2; exit 2 ;;
esac

if runner=$(nextest); then
  "$runner" nextest run "${test_build[@]}" --test-threads "$threads" -- "$@"
else
  cargo test "${test_build[@]}" --tests --no-fail-fast -- --test-threads "$threads" "$@"
fi
