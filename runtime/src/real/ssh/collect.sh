# shellcheck shell=sh
# The functions of a persistent shell. They collect the output in the variable `said`, so it is always lines of text.
# `kup_cat` reads plain files without a new process. If it fails, `said` is as before.
kup_say() { said="$said$1
"; }
kup_run() {
output=$(exec "$@" 4>&-); code=$?
[ -z "$output" ] || kup_say "$output"
return $code
}
kup_cat() {
for file; do [ -f "$file" ] && [ -r "$file" ] || return; done
before=$said
for file; do
  while IFS= read -r line || [ -n "$line" ]; do kup_say "$line"; done < "$file" || { said=$before; return 1; }
done
}
