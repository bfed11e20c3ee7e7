#!/usr/bin/env bash
# tests/run.sh: builds kup, and tests its commands, playbooks and documentation on simulated clusters. It needs only Rust, a C
# compiler and git, and installs nothing. A test whose tool is missing is skipped. tests/all.sh runs all other tests too.
#   KUP_CACHE=DIR              the folder for build results (default ~/.cache/kup)
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/setup.sh

say "tests"
short_tests
say "done"
