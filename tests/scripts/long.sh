#!/usr/bin/env bash
# tests/scripts/long.sh [PART...]: the long tier, for the night and before a release. It needs Go, and what tests/all.sh needs.
#   advisories  asks the database of RustSec about the dependencies; it needs the network, but not root
#   install     installs kup from its packages and from git, and checks the packages for users
#   tests       all tests of tests/all.sh with every crash point and failed read, and those with compiled tools
#   seeds       the random tests with many more seeds
#   timing      the tests that measure time; nothing else should run on the machine
#   clusters    the tests on a real API server, also with the commands of the clouds and with PowerShell, and on a real cluster
# Without a PART, it runs all six.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/setup.sh

[ $# -gt 0 ] || set -- advisories install tests seeds timing clusters
for part in "$@"; do
  case $part in
    advisories | install | tests | seeds | timing | clusters) ;;
    *) echo "there is no part \`$part\`; the parts are advisories, install, tests, seeds, timing and clusters" >&2; exit 2 ;;
  esac
done

if [ "$*" = advisories ]; then tests/scripts/get-tools.sh conda; else tests/scripts/get-tools.sh; fi
for part in "$@"; do
  say "$part"
  case $part in
    advisories) with_tools cargo-deny --locked check advisories ;;
    install) KUP_INSTALL_GIT=1 tests/install.sh ;;
    tests)
      tests/scripts/get-tools.sh compiled
      tests/scripts/get-tools.sh packages
      KUP_TIER=long tests/run.sh
      ;;
    seeds)
      KUP_TIER=full KUP_SEEDS=10000 KUP_FUZZ=100000 tests/run.sh random_runs random_plans no_input_causes
      KUP_TIER=full KUP_SEEDS=1000 tests/run.sh laws::random random_rollbacks skipped_steps::random many_seeds
      # Five tests take this many seeds each, at several seconds per seed. nextest ends a test after an hour.
      KUP_TIER=full KUP_SEEDS=400 tests/run.sh printed_commands::
      KUP_TIER=full KUP_SEEDS=200 tests/run.sh random_shapes
      KUP_TIER=full KUP_SEEDS=100 tests/run.sh addons_keep_the_promise_together
      KUP_TIER=full KUP_SEEDS=2 tests/run.sh recovery::rebuild
      KUP_TIER=full KUP_SEEDS=50000 tests/run.sh random_extension
      ;;
    timing) KUP_TIER=long tests/run.sh --ignored ;;
    clusters)
      tests/testbed/run.sh
      tests/testbed/shapes.sh
      tests/testbed/churn.sh
      tests/scripts/get-tools.sh clouds
      tests/testbed/clouds.sh
      tests/scripts/get-tools.sh windows
      tests/testbed/windows.sh
      tests/lab/run.sh
      KUP=$(realpath "$built_kup") tests/lab/careful.sh
      ;;
  esac
done
say "done"
