#!/usr/bin/env bash
# run.sh: creates a real cluster on this machine, compares the simulator with it, and upgrades it with faults.
# An hour on two cores, and an hour more to build its four versions of Kubernetes.
set -euo pipefail
cd "$(dirname "$0")/../.."
tests/lab/check-requirements.sh
. tests/setup.sh
tests/lab/down.sh > /dev/null 2>&1 || true
tests/lab/build.sh
cargo test "${test_build[@]}" --test lab -- --test-threads=1 --nocapture "$@"
tests/lab/down.sh
