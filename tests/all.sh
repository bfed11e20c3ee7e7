#!/usr/bin/env bash
# tests/all.sh: the full check. It installs real tools, runs the linters, and then runs the tests, with a sample of crash
# points. A missing tool is a failure. It needs root on Debian or Ubuntu, npm, and micromamba or conda.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/setup.sh

# The downloads leave the CPUs idle, so the linters run meanwhile. They only need the programs from conda-forge.
say "tools and linters"
tests/scripts/get-tools.sh conda
tests/scripts/get-tools.sh &
tools=$!
tests/scripts/lint.sh
wait "$tools"
say "tests"
KUP_TIER=full tests/run.sh
say "done"
