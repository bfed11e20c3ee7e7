# The settings that the scripts in this folder share.
started=$SECONDS
say() { printf '\n== [%4ds] %s\n' $((SECONDS - started)) "$*"; }

export KUP_CACHE=${KUP_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/kup}
export PATH=$PATH:$KUP_CACHE/tools/zypper/bin

# How cargo builds the tests, in the root of the repository. Always the whole workspace: for a single package, cargo selects
# other features and builds the libraries again.
test_build=(--workspace --locked --release)
case ${KUP_BUILD:-release} in
  release) test_build+=(--config 'build.rustc-wrapper="tests/rustc.sh"') ;;
  quick) test_build+=(--config tests/profile.toml) ;;
  *) echo "KUP_BUILD must be release or quick, not \`$KUP_BUILD\`" >&2; exit 2 ;;
esac
# The kup of the last build.
built_kup=${CARGO_TARGET_DIR:-target}/release/kup

# Many tests wait for ssh or for other programs, so there are more threads than processors.
threads=$((3 * $(getconf _NPROCESSORS_ONLN)))

# Runs a command with the programs from conda-forge. They are not always on the PATH, because the tests must not find its
# Python or its openssl.
with_tools() { PATH=$KUP_CACHE/tools/conda/bin:$PATH "$@"; }

# Prints the path of cargo-nextest, and fails if it is not installed.
nextest() { with_tools command -v cargo-nextest; }
