#!/usr/bin/env bash
# packaging/notes.sh VERSION < CHANGELOG.md: prints the notes of a release. It fails if the changelog has no such section,
# or still says that the version is not released.
set -euo pipefail
version=${1:?name a version, such as 0.5.0}

notes=$(awk -v version="$version" '/^## / { inside = ($2 == version && !/not released/); next } inside')
if [ -z "$notes" ]; then
  echo "the changelog has no released version $version; its heading must be \`## $version\`" >&2
  exit 1
fi
printf '%s\n' "$notes"
