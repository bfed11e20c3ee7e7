#!/usr/bin/env bash
# tests/scripts/lint.sh: checks the formatting, runs the linters of each language, and checks the dependencies.
set -euo pipefail
cd "$(dirname "$0")/../.."
. tests/setup.sh

tests/scripts/get-tools.sh conda
cargo fmt --all --check
tests/scripts/lint-scripts.sh
with_tools actionlint
tests/lab/matrix/page.py --check
python3 -B tests/lab/matrix/test_figures.py
with_tools cargo-deny --locked --log-level error check licenses bans sources

# The tests reuse the build of the README's first command only if they add no feature to its libraries.
libraries() { cargo tree --locked --prefix none --format '{p} {f}' "$@" | sed 's| (\*)$||' | sort -u; }
changed=$(comm -23 <(libraries --package kup --edges normal,build) <(libraries --workspace --edges normal,build,dev))
[ -z "$changed" ] || { echo "error: the tests add features to these libraries; add them in Cargo.toml too: $changed" >&2; exit 1; }

# Unlike `--release`, the default profile is incremental. A separate directory lets a build run at the same time.
clippy() { cargo clippy --target-dir "${CARGO_TARGET_DIR:-target}/lint" --workspace --locked --quiet "$@" -- -D warnings; }
clippy --all-targets
# `--all-targets` omits the tests that need a cluster.
clippy --test lab --test testbed
