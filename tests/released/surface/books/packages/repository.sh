# shellcheck shell=sh
# Creates the repository of the package in shop/, with the commit in its kup.lock and a newer tag. git then finds it instead of git.example.
set -e
git config --global protocol.allow never
git config --global protocol.file.allow always
git config --global "url.$HOME/.insteadOf" https://git.example/
export GIT_AUTHOR_NAME=ops GIT_AUTHOR_EMAIL=ops@example.com GIT_AUTHOR_DATE=2026-01-01T00:00:00Z
export GIT_COMMITTER_NAME=ops GIT_COMMITTER_EMAIL=ops@example.com GIT_COMMITTER_DATE=2026-01-01T00:00:00Z
cp -r shop/lib/ops "$HOME/ops" && cd "$HOME/ops"
git init -q && git config core.fileMode false && git add . && git commit -qm v1.0 && git tag v1.0
echo sync >> clean.sh && git commit -qam v1.1 && git tag v1.1
