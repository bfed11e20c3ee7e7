#!/usr/bin/env bash
# tests/scripts/change.sh [COMMIT]: the check for each change. It runs the linters, and the tests that matter for the files that
# differ from COMMIT. By default, this is the commit at which the branch has left its upstream branch, or else HEAD.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/setup.sh

base=${1:-$(git merge-base HEAD '@{upstream}' 2> /dev/null || echo HEAD)}
changed=$(git diff --name-only "$base" -- && git ls-files --others --exclude-standard)
filter=$(tests/scripts/select.sh <<< "$changed")

# A filter alone would still compile the tests of all crates. With `kup`, cargo picks the usual features.
packages=(--package kup)
while read -r package; do
  packages+=(--package "$package")
done < <(grep -oE 'package\([a-z-]+' <<< "$filter" | cut -d '(' -f 2)

tests/scripts/get-tools.sh conda
say "linters and tests: $filter"
nice tests/scripts/lint.sh &
linters=$!
status=0
KUP_TIER=quick "$(nextest)" nextest run --locked "${packages[@]}" --test-threads "$threads" --filterset "$filter" || status=$?
wait "$linters"
[ "$status" = 0 ] || exit "$status"
say "done; tests/all.sh runs all other tests"
