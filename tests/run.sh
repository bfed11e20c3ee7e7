#!/usr/bin/env bash
# tests/run.sh [NAME...]: builds kup and runs its tests, or those whose names contain one of the NAMEs. It needs only Rust, a
# C compiler and git, and installs nothing. It uses cargo-nextest if that is installed. With `--ignored` first, it runs the
# tests that measure time instead, one at a time.
#   KUP_TIER=quick    the default: long tests try a sample of their cases, and a test is skipped if its tool is missing or
#                     has an unknown version
#   KUP_TIER=full     more cases, and a missing tool is a failure; the crash and read sweeps try every seventh point
#   KUP_TIER=long     every point, and also the tests with compiled tools
#   KUP_OFFSET=N      where the full tier's sweeps start (default: derived from the commit)
#   KUP_CACHE=DIR     the folder for tools (default ~/.cache/kup)
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/setup.sh

export KUP_TIER=${KUP_TIER:-quick}
case $KUP_TIER in
  quick | long) ;;
  full)
    commit=$(git rev-parse HEAD 2> /dev/null || echo 0)
    export KUP_OFFSET=${KUP_OFFSET:-$((16#${commit:0:4}))}
    say "sampling the sweeps with KUP_OFFSET=$KUP_OFFSET"
    ;;
  *) echo "KUP_TIER must be quick, full or long, not \`$KUP_TIER\`" >&2; exit 2 ;;
esac
[ "${1:-}" != --ignored ] || threads=1

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# A test that skips itself adds a line with its name and what it needs. For the test runner, it has passed.
export KUP_SKIPPED=$work/skipped
touch "$KUP_SKIPPED"

# Passes on the progress and the failures of `cargo test`, without the frame around each test program.
quietly() {
  local line in_failures=false
  while IFS= read -r line; do
    case $line in
      failures:) in_failures=true ;;
      "test result: "*) in_failures=false; continue ;;
      "" | "running "*) $in_failures || continue ;;
    esac
    printf '%s\n' "$line"
  done
}

say "building the tests; the first time, this takes some minutes"
cargo test "${test_build[@]}" --tests --no-run --quiet

say "running the tests"
status=0
if runner=$(nextest); then
  report=target/nextest/default/times.xml
  rm -f "$report"
  "$runner" nextest run "${test_build[@]}" --cargo-quiet --test-threads "$threads" -- "$@" || status=$?
  # Without a report, nextest has not started the tests, and has printed the reason.
  [ -f "$report" ] || exit "$status"
  counts=$(sed -n 's/^<testsuites.* tests="\([0-9]*\)".* failures="\([0-9]*\)" errors="\([0-9]*\)".*/\1 \2 \3/p' "$report" \
    | awk '{ print $1 - $2 - $3, $2 + $3 }')
else
  cargo test "${test_build[@]}" --tests --no-fail-fast --quiet -- --test-threads "$threads" "$@" | tee "$work/output" | quietly \
    || status=$?
  counts=$(awk '/^test result: / { passed += $4; failed += $6 } END { print passed + 0, failed + 0 }' "$work/output")
fi
read -r passed failed <<< "$counts"

# A test can have several lines. Its first need counts.
awk -F '\t' '!seen[$1]++ { print $2 }' "$KUP_SKIPPED" > "$work/needs"
skipped=$(grep -c '' "$work/needs" || true)
if [ "$skipped" -gt 0 ]; then
  say "the skipped tests need:"
  sort "$work/needs" | uniq -c | sort -k 1,1nr -k 2
  [ "$KUP_TIER" != quick ] || echo "tests/all.sh installs the programs, and runs these tests with each version. It needs root on Debian or Ubuntu."
fi
say "$((passed - skipped)) passed, $failed failed, $skipped skipped"
if [ "$status" != 0 ] && [ "$failed" = 0 ]; then echo "error: the tests did not run to their end; the reason is above" >&2; fi
exit "$status"
