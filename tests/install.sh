#!/usr/bin/env bash
# tests/install.sh: installs kup from the packages of its crates, outside of the checkout, and runs the main job with it.
# Then it makes the packages for users, and checks them.
#   KUP_INSTALL_GIT=1          also installs kup with `cargo install --git`, which builds it a second time
set -euo pipefail
trap 'echo "tests/install.sh:$LINENO: failed: $BASH_COMMAND" >&2' ERR
cd "$(dirname "$0")/.."
cache=${KUP_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/kup}
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}
# Always the same folder: in another one, cargo would keep the results of each run.
work=$cache/install
rm -rf "$work" "$CARGO_TARGET_DIR/package"
mkdir -p "$work/.cargo" "$work/home"
packaging=$PWD/packaging
main_job=(run std/kubeadm-minor --sim --set target=v1.34.2 --yes --quiet)

echo "cargo package, cargo install"
# In a new clone, the libraries are missing. After `tests/all.sh`, this downloads nothing.
cargo fetch --locked --quiet --target "$(rustc -vV | sed -n 's/^host: //p')"
cargo package --no-verify --allow-dirty --offline --quiet
for package in "$CARGO_TARGET_DIR"/package/*.crate; do
  tar -xzmf "$package" -C "$work" # with new times, because cargo compares them
done
# No registry has the libraries of kup, so they come from their folders.
echo '[patch.crates-io]' > "$work/.cargo/config.toml"
for folder in "$work"/kup-[a-z]*; do
  name=$(basename "$folder")
  echo "${name%-[0-9]*} = { path = '$folder' }" >> "$work/.cargo/config.toml"
done
cd "$work"/kup-[0-9]*
cargo update --workspace --offline --quiet
cargo install --path . --locked --offline --quiet --no-track --root "$work"
kup=$work/bin/kup
cd "$work/home"
env -i HOME="$PWD" PATH=/usr/bin:/bin "$kup" "${main_job[@]}"

if [ -n "${KUP_INSTALL_GIT:-}" ]; then
  echo "cargo install --git"
  # A repository with a single commit, because the checkout of a CI job can lack the history.
  mkdir "$work/repository"
  git -C "$packaging/.." archive HEAD | tar -x -C "$work/repository"
  git -C "$work/repository" init --quiet
  git -C "$work/repository" add --all
  git -C "$work/repository" -c user.name=test -c user.email=test@localhost commit --quiet --message test
  cargo install --git "file://$work/repository" --locked --quiet --no-track --root "$work/git" kup
  env -i HOME="$PWD" PATH=/usr/bin:/bin "$work/git/bin/kup" "${main_job[@]}"
fi

echo "archive, completions, manual pages"
"$packaging/archive.sh" "$kup" "$work/kup.tar.gz"
mkdir "$work/local"
tar -xzf "$work/kup.tar.gz" -C "$work/local"
cmp "$kup" "$work/local/bin/kup"
bash -euc '
  source "$1/share/bash-completion/completions/kup"
  COMP_WORDS=(kup rollb) COMP_CWORD=1
  _kup kup rollb kup
  [ "${COMPREPLY[*]}" = rollback ]' bash "$work/local"
grep -q 'Run a playbook' "$work/local/share/man/man1/kup-run.1"

if command -v dpkg-deb > /dev/null; then
  echo "Debian package"
  "$packaging/deb.sh" "$kup" "$work/kup.deb" > /dev/null
  [ "kup $(dpkg-deb --field "$work/kup.deb" Version)" = "$("$kup" --version)" ]
  dpkg-deb --contents "$work/kup.deb" > "$work/contents"
  for file in bin/kup share/man/man1/kup.1.gz share/bash-completion/completions/kup \
    share/fish/vendor_completions.d/kup.fish share/zsh/vendor-completions/_kup; do
    grep -q " root/root .* ./usr/$file\$" "$work/contents" || { echo "the Debian package has no $file"; exit 1; }
  done
fi
if command -v rpmbuild > /dev/null; then
  echo "RPM package"
  "$packaging/rpm.sh" "$kup" "$work/kup.rpm"
  rpm -qlp "$work/kup.rpm" | grep -qx /usr/share/man/man1/kup.1.gz
fi
# Without a container engine, chroot runs the programs of the image. Only root can do that.
if command -v busybox > /dev/null && [ "$(id -u)" = 0 ]; then
  echo "container image"
  "$packaging/image.py" "$kup" "$work/image.tar"
  mkdir -p "$work/image/dev"
  chmod 755 "$work/image"
  : > "$work/image/dev/null"
  layer=$(tar -xOf "$work/image.tar" manifest.json | grep -o 'blobs/[^"]*' | tail -n 1)
  # If the image has no entry for a folder, only root can read it, as with older versions of Docker.
  tar -xOf "$work/image.tar" "$layer" | (umask 077 && tar -xz -C "$work/image")
  chroot "$work/image" /usr/bin/ssh -V
  chroot "$work/image" /usr/bin/kup "${main_job[@]}"
  chroot --userspec=1000:1000 "$work/image" /usr/bin/kup --version
fi
echo "kup can be installed"
