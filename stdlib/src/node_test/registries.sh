# shellcheck shell=sh
# sh -c THIS kup-test-registries REPOSITORY...: lets the runtime ask for a tag that does not exist, so that it downloads nothing.
# Prints "REPOSITORY ERROR" for each one.
command -v crictl > /dev/null || exit 127
for repository in "$@"; do
  echo "$repository $(timeout 4 crictl pull "$repository:kup-node-test" 2>&1 | tail -n 1)" &
done
wait
