# The settings that the scripts in this folder share.
started=$SECONDS
say() { printf '\n== [%4ds] %s\n' $((SECONDS - started)) "$*"; }

export KUP_CACHE=${KUP_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/kup}
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$KUP_CACHE/target}
export PATH=$PATH:$KUP_CACHE/tools/zypper/bin

# Many tests wait for ssh or for other programs, so there are more threads than processors.
threads=$((3 * $(getconf _NPROCESSORS_ONLN)))

# Runs a command with the programs from conda-forge. They are not always on the PATH, because the tests must not find its
# Python or its openssl.
with_tools() { PATH=$KUP_CACHE/tools/conda/bin:$PATH "$@"; }

# Prints the path of cargo-nextest, and fails if it is not installed.
nextest() { with_tools command -v cargo-nextest; }

# Call this in the root of the repository before cargo builds. Cargo compares modification times, and the files of
# another checkout can be older than the build results.
use_this_checkout() {
  mkdir -p "$CARGO_TARGET_DIR"
  if [ "$(cat "$CARGO_TARGET_DIR/checkout" 2> /dev/null)" != "$PWD" ]; then
    find . -path ./target -prune -o -path ./.git -prune -o -type f -exec touch {} +
    echo "$PWD" > "$CARGO_TARGET_DIR/checkout"
  fi
}
