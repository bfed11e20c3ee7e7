#!/usr/bin/env bash
# tests/scripts/oldest-rust.sh: checks that kup compiles with the Rust that Cargo.toml names as the oldest. It needs rustup.
set -euo pipefail
cd "$(dirname "$0")/../.."

oldest=$(sed -n 's/^rust-version = "\(.*\)"$/\1.0/p' Cargo.toml)
rustup run "$oldest" rustc --version || rustup toolchain install --profile minimal "$oldest"
cargo "+$oldest" check --workspace --locked
