#!/usr/bin/env bash
# tests/all.sh: installs real tools such as etcd, an API server and helm. Then it runs the style checks and all tests that need no
# real cluster: those of tests/run.sh, the unit tests, the long tests and the tests with these tools. It also needs Go and npm.
# tests/lab/run.sh runs the others.
#   KUP_CACHE=DIR              the folder for build results and tools (default ~/.cache/kup)
#   KUP_COLLECTOR=1            also builds the OpenTelemetry Collector for its test, in some minutes
set -euo pipefail
cd "$(dirname "$0")/.."
. tests/setup.sh

# A test fails if its tool is missing.
export KUP_ALL_TOOLS=1

# On Debian and Ubuntu, root installs missing packages, and so does CI. Other users get their list.
need() { # need COMMAND PACKAGE: adds the package to the list if the command is missing
  command -v "$1" > /dev/null || missing+=("$2")
}
missing=()
command -v cc > /dev/null || missing+=(gcc libc6-dev)
need ssh openssh-client; need sudo sudo; need git git; need nvim neovim; need prometheus prometheus; need tmux tmux
need prometheus-alertmanager prometheus-alertmanager
need dnf dnf; need rpmbuild rpm; need busybox busybox-static; need createrepo_c createrepo-c
[ -e /usr/lib/python3/dist-packages/dnf-plugins/versionlock.py ] || missing+=(dnf-plugins-core)
need etcd etcd-server; need etcdctl etcd-client; need openssl openssl
[ -x /usr/sbin/sshd ] || missing+=(openssh-server)
if [ "$(uname -s)" = Linux ]; then need jq jq; need gpg gpg; need mkfs.ext4 e2fsprogs; need ip iproute2; need python3 python3; python3 -c "import ensurepip" 2> /dev/null || missing+=(python3-venv); need nsenter util-linux; fi
as_root=(env DEBIAN_FRONTEND=noninteractive)
[ "$(id -u)" = 0 ] || as_root=(sudo -n "${as_root[@]}")
if [ ${#missing[@]} -gt 0 ] && command -v apt-get > /dev/null && { [ "$(id -u)" = 0 ] || [ -n "${CI:-}" ]; }; then
  say "installing ${missing[*]}"
  { "${as_root[@]}" apt-get update -q && "${as_root[@]}" apt-get install -y -q --no-install-recommends "${missing[@]}"; } > /dev/null \
    || say "some packages could not be installed"
elif [ ${#missing[@]} -gt 0 ]; then
  say "these Debian packages, or their equivalents, are missing: ${missing[*]}"
fi

# tree-sitter is built once. Later versions need libclang.
if ! command -v tree-sitter > /dev/null && [ ! -x "$cache/tools/bin/tree-sitter" ]; then
  say "installing tree-sitter"
  nice cargo install tree-sitter-cli --version 0.25.10 --locked --quiet --root "$cache/tools" --target-dir "$cache/tools/target" \
    || say "it could not be installed"
fi
# Debian has etcd 3.4. Later versions have other tools, so they are built from source.
for v in 3.5.11 3.6.5; do
  [ -x "$cache/tools/etcd-$v/etcdutl" ] && continue
  say "building etcd $v"
  { command -v go > /dev/null && tests/lab/go.sh etcd $v "$cache/tools/etcd-$v"; } || say "it could not be built (this needs Go 1.24)"
done
# The API server and kubectl of the lab are also used without it.
if [ ! -x "$cache/tools/kubernetes-1.34.4/kube-apiserver" ]; then
  say "building the Kubernetes API server and kubectl"
  { command -v go > /dev/null && KUBEBUILDER_ASSETS=${KUBEBUILDER_ASSETS:-${LAB:-/var/lib/kup-lab}/bin/v1.34.4} \
    tests/lab/go.sh k8s 1.34.4 "$cache/tools/kubernetes-1.34.4" kubectl kube-apiserver; } \
    || say "they could not be built (this needs Go 1.24)"
fi
# Later versions of helm send protobuf, which the simulated API server does not support.
if [ ! -x "$cache/tools/helm-3.16.4/helm" ]; then
  say "building helm"
  { command -v go > /dev/null && tests/lab/go.sh module "$cache/tools/helm-3.16.4/helm" ./cmd/helm helm.sh/helm/v3@v3.16.4; } \
    || say "it could not be built (this needs Go)"
fi
if [ -n "${KUP_COLLECTOR:-}" ] && [ ! -x "$cache/tools/otelcol-0.165.0/otelcol" ]; then
  say "building the OpenTelemetry Collector"
  { command -v go > /dev/null && nice go build -C tests/lab/tools/otelcol -trimpath -ldflags "-s -w" -o "$cache/tools/otelcol-0.165.0/otelcol" .; } \
    || say "it could not be built (this needs Go 1.26)"
fi
# The tools that package the extension for VS Code are installed again after a change of its lock file.
if command -v npm > /dev/null && ! cmp -s editors/vscode/package-lock.json "$cache/tools/vscode/package-lock.json"; then
  say "installing the tools that package the extension for VS Code"
  rm -rf "$cache/tools/vscode" && mkdir -p "$cache/tools/vscode"
  cp editors/vscode/package.json editors/vscode/package-lock.json "$cache/tools/vscode"
  (cd "$cache/tools/vscode" && nice npm ci --ignore-scripts --no-audit --no-fund --silent) \
    || { rm -rf "$cache/tools/vscode"; say "it could not be installed"; }
fi
# The real `aws` connects to the simulated EKS. It also contains the model of the EKS API.
if command -v python3 > /dev/null && [ ! -x "$cache/tools/aws/bin/aws" ]; then
  say "installing the AWS CLI"
  { rm -rf "$cache/tools/aws" && python3 -m venv "$cache/tools/aws" && nice "$cache/tools/aws/bin/pip" install --quiet awscli==1.46.3; } \
    || { rm -rf "$cache/tools/aws"; say "it could not be installed"; }
fi
# An independent PowerShell grammar parses the scripts for Windows nodes.
if command -v python3 > /dev/null && [ ! -x "$cache/tools/powershell/bin/python" ]; then
  say "installing a grammar of PowerShell"
  { rm -rf "$cache/tools/powershell" && python3 -m venv "$cache/tools/powershell" \
    && nice "$cache/tools/powershell/bin/pip" install --quiet tree-sitter==0.25.2 tree-sitter-powershell==0.26.4; } \
    || { rm -rf "$cache/tools/powershell"; say "it could not be installed"; }
fi

say "style"
cargo fmt --all --check
tests/lab/matrix/page.py --check
# With the profile of the tests, build scripts and procedural macros are compiled only once.
cargo clippy --workspace --all-targets --locked --quiet --release -- -D warnings

say "tests"
tests --quiet --no-run
started_tests=$SECONDS
# The tests of the libraries run at the same time as those of the program, because both wait most of the time.
libraries=(--lib --bins)
for file in */tests/*.rs */tests/*/main.rs; do
  name=${file#*/tests/} name=${name%/main.rs}
  libraries+=(--test "${name%.rs}")
done
output=$(mktemp)
tests --no-fail-fast "${libraries[@]}" -- --skip rehearsal::tests > "$output" 2>&1 &
short_tests || failed=yes
wait $! || failed=yes
cat "$output" && rm "$output"
[ -z "${failed:-}" ]
say "these tests took $((SECONDS - started_tests)) s"

say "10,000 random schedules, a cluster with 500 workers, and large inputs"
# No other tests run at this time, because these tests measure durations.
KUP_SEEDS=10000 tests --quiet --lib random_runs
tests --quiet --test kup five_hundred
tests --quiet --test kup linear_time -- --test-threads=1

say "tests with real tools: aws, dnf, etcd, Prometheus and others"
tests --test kup tools:: || failed=yes
say "rehearsals: every kind of fault, many seeds, and broken builds that the observers must catch"
tests --quiet --lib rehearsal::tests || failed=yes
say "tests of all shipped playbooks: crashes, faults, rights, and their own tests"
for test in crash:: rehearsal:: rights:: pass_their_tests; do tests --quiet --test kup "$test" || failed=yes; done

say "packages: installs kup outside of the checkout"
tests/install.sh || failed=yes

[ -z "${failed:-}" ]
say "done"
