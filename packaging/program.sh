#!/usr/bin/env bash
# packaging/program.sh FILE: builds the published kup for this machine. For Linux it is static, so it runs on every
# distribution. That needs rustup and musl-gcc, which is in the Debian package musl-tools.
set -euo pipefail
mkdir -p "$(dirname "$1")"
file=$(cd "$(dirname "$1")" && pwd)/$(basename "$1")
cd "$(dirname "$0")/.."
host=$(rustc -vV | sed -n 's/^host: //p')
target=${host/linux-gnu/linux-musl}
if [ "$target" != "$host" ]; then
  rustup target add "$target"
  export "CC_${target//-/_}=musl-gcc"
fi
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-target}
cargo build --release --locked --target "$target"
cp "$CARGO_TARGET_DIR/$target/release/kup" "$file"
