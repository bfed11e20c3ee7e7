#!/usr/bin/env bash
# tests/lint.sh: checks the formatting, runs the linters of each language, and checks the dependencies.
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/setup.sh

tests/get-tools.sh conda
cargo fmt --all --check
tests/lint-scripts.sh
with_tools actionlint
tests/lab/matrix/page.py --check
with_tools cargo-deny --locked --log-level error check licenses bans sources
# With `--release`, clippy and the tests share the build scripts and the macros of the libraries.
cargo clippy --workspace --all-targets --locked --release --quiet -- -D warnings
