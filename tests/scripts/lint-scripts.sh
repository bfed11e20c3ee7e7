#!/usr/bin/env bash
# tests/scripts/lint-scripts.sh: runs shellcheck and ruff on the shell and Python files of the repository in the current folder, and
# mypy on Python that is not a test. It leaves out the files in lint-exempt.txt.
set -euo pipefail
here=$(dirname "$0")/..
# shellcheck source=tests/setup.sh
. "$here/setup.sh"

files=$(git -c core.quotePath=false ls-files --cached --others --exclude-standard)
shell=()
python=()
typed=()
while IFS= read -r file; do
  [ -f "$file" ] || continue
  first_line=
  read -r first_line < "$file" || true
  if [[ $file =~ \.(sh|bash)$ || $first_line =~ ^#!.*[/\ ](ba|da)?sh($|\ ) ]]; then
    shell+=("$file")
  elif [[ $file = *.py || $first_line =~ ^#!.*python ]]; then
    python+=("$file")
    [[ /$file = */tests/* ]] || typed+=("$file")
  fi
done < <(grep -vxFf "$here/lint-exempt.txt" <<< "$files")

status=0
[ ${#shell[@]} = 0 ] || with_tools shellcheck --external-sources "${shell[@]}" || status=1
[ ${#python[@]} = 0 ] || with_tools ruff check --no-cache --quiet "${python[@]}" || status=1
# One at a time, because mypy refuses two scripts with the same name. It reads exempt modules, but does not report them.
for file in ${typed[@]+"${typed[@]}"}; do
  with_tools mypy --strict --follow-imports silent --cache-dir "$KUP_CACHE/mypy" --no-error-summary "$file" || status=1
done
exit "$status"
