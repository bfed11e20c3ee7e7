# The settings that the scripts in this folder share.
started=$SECONDS
say() { printf '\n== [%4ds] %s\n' $((SECONDS - started)) "$*"; }

export KUP_CACHE=${KUP_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/kup}
export PATH=$PATH:$KUP_CACHE/tools/zypper/bin

# How the scripts build the tests, in the root of the repository. They reuse the release build of the README's first command.
test_build=(--locked --release)
# The kup of the last build.
built_kup=${CARGO_TARGET_DIR:-target}/release/kup

# Many tests wait for ssh or for other programs, so there are more threads than processors.
threads=$((3 * $(getconf _NPROCESSORS_ONLN)))

# Runs a command with the programs from conda-forge. They are not always on the PATH, because the tests must not find its
# Python or its openssl.
with_tools() { PATH=$KUP_CACHE/tools/conda/bin:$PATH "$@"; }

# Prints the path of cargo-nextest, and fails if it is not installed.
nextest() { with_tools command -v cargo-nextest; }
