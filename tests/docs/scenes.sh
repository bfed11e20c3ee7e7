# shellcheck shell=bash
# What the examples in the help need: runs, files and repositories. `examples.rs` calls one of these functions before
# each example, in an empty folder. It gives them `kup`, a simulated cluster in SHAPE, and a version in TARGET.

# Starts an upgrade that must pause.
paused_upgrade() {
  local code=0
  kup upgrade "$TARGET" --sim "$SHAPE" --key prod-1 --yes --quiet "$@" < /dev/null || code=$?
  [ "$code" = 3 ]
}

broken_worker() { paused_upgrade --fault F23@w2; }

repaired_worker() {
  broken_worker
  kup runs repair w2
}

# The upgrade has ended, and waits for the approval that closes its way back.
open_rollback_window() { paused_upgrade --rollback-window 7d; }

packed_run() {
  repaired_worker
  kup runs pack prod-1 prod-1.kuprun
  export KUP_STATE_DIR=$PWD/other-machine
}

unpacked_run() {
  packed_run
  kup runs unpack prod-1.kuprun
}

# A simulation would end at once. So this run has a real command on this machine, which reads a pipe until the shell ends.
running_run() {
  mkfifo pipe
  printf '[[host]]\nname = "unused"\n' > hosts.toml
  cat > wait.kup << END
playbook "Wait"
stage wait { run command "cat $PWD/pipe" on=local { allow undo-or-say-so "it only reads" } }
END
  kup run wait.kup --hosts hosts.toml --no-cluster --yes < /dev/null > wait.log 2>&1 &
  exec 3> pipe
  trap 'exec 3>&-; wait' EXIT
}

inventory() { printf '[kube_control_plane]\ncp1\n[kube_node]\nw1\n' > inventory.ini; }

manifests() {
  mkdir manifests
  printf 'apiVersion: apps/v1\nkind: Deployment\nmetadata: { name: web }\n' > manifests/web.yaml
}

playbook() { kup new playbook.kup < /dev/null; }

# Writes a fleet. The arguments say whether its second wave is open, and which key has the version.
fleet() {
  cat > fleet.toml << END
playbook = "std/kubeadm-minor"
${2:-target} = "$TARGET"
wave = [{ name = "canary", clusters = ["dev"] }, { name = "prod", clusters = ["prod"], open = ${1:-true} }]
cluster = { dev.sim = "$SHAPE", prod.sim = "$SHAPE" }
END
}

fleet_with_jobs() {
  fleet true set.target
  echo 'jobs.image = "registry.example/kup"' >> fleet.toml
}

# The first wave is done, and the second one is closed.
closed_wave() {
  fleet false
  kup fleet run --yes --quiet < /dev/null || true
}

# Commits a new version of a package to the folder `storage`.
release() {
  printf '## Flushes the disks.\ntask flush () { run command "sync %s" on=local }\n' "$1" > storage/storage.kup
  git -C storage add .
  git -C storage -c user.name=tester -c user.email=tester@example.com commit --quiet --message "$1"
  git -C storage tag "$1"
}

repository() {
  git init --quiet storage
  release v1.0
  release v1.1
  mkdir project
  cd project || return
}

package() {
  repository
  kup add ../storage@v1.0
}

# An agent starts the server, and asks for its tools.
agent() {
  echo '{"jsonrpc":"2.0","id":1,"method":"tools/list"}' > messages
  exec < messages
}

# An editor starts the language server, and ends it.
editor() {
  local message
  for message in '"id":1,"method":"initialize","params":{"capabilities":{}}' '"method":"initialized","params":{}' \
    '"id":2,"method":"shutdown"' '"method":"exit"'; do
    message="{\"jsonrpc\":\"2.0\",$message}"
    printf 'Content-Length: %d\r\n\r\n%s' "${#message}" "$message"
  done > messages
  exec < messages
}
