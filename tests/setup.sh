# The settings that tests/run.sh and tests/all.sh share. Both read this file in the root of the repository.
started=$SECONDS
say() { printf '\n== [%4ds] %s\n' $((SECONDS - started)) "$*"; }
cache=${KUP_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/kup}
mkdir -p "$cache"
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$cache/target}
mkdir -p "$CARGO_TARGET_DIR"
# Cargo compares modification times. After a change of the checkout, its files can be older than the build results.
if [ "$(cat "$CARGO_TARGET_DIR/checkout" 2> /dev/null)" != "$PWD" ]; then
  find . -path ./target -prune -o -path ./.git -prune -o -type f -exec touch {} +
  echo "$PWD" > "$CARGO_TARGET_DIR/checkout"
fi
# Many tests wait for ssh or for other programs, so there are more threads than processors.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-$((4 * $(getconf _NPROCESSORS_ONLN)))}

export KUP_CACHE=$cache

# All tests use the same release build, because a second build would take longer than the tests. It is always a
# build of the whole workspace, because cargo selects other features for a single package.
tests() { cargo test --workspace --release --locked "$@"; }

# Runs the tests of the program that take seconds. Each of the others has its own line in tests/all.sh.
short_tests() {
  tests --no-fail-fast --test kup -- \
    --skip crash:: --skip rehearsal:: --skip rights:: --skip pass_their_tests --skip five_hundred --skip linear_time --skip tools::
}
