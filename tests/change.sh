#!/usr/bin/env bash
# tests/change.sh [COMMIT]: the check for each change. It runs the linters, and the tests that matter for the files that
# differ from COMMIT. By default, this is the commit at which the branch has left its upstream branch, or else HEAD.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/setup.sh

base=${1:-$(git merge-base HEAD '@{upstream}' 2> /dev/null || echo HEAD)}
changed=$(git diff --name-only "$base" -- && git ls-files --others --exclude-standard)
filter=$(tests/select.sh <<< "$changed")

say "linters"
tests/lint.sh
say "tests: $filter"
KUP_TIER=quick "$(nextest)" nextest run --locked --test-threads "$threads" --filterset "$filter"
say "done; tests/all.sh runs all other tests"
