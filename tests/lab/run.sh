#!/usr/bin/env bash
# run.sh: creates a real cluster on this machine, compares the simulator with it, and upgrades it with faults.
# An hour on two cores, and an hour more to build its four versions of Kubernetes.
set -euo pipefail
cd "$(dirname "$0")/../.."
tests/lab/check-requirements.sh
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-${KUP_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/kup}/target}
tests/lab/down.sh > /dev/null 2>&1 || true
tests/lab/build.sh
cargo test --workspace --locked --test lab -- --test-threads=1 --nocapture "$@"
tests/lab/down.sh
