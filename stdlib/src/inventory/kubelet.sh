# shellcheck shell=sh
# sh -c THIS kup-kubelet FILE...: prints how systemd starts the kubelet, and the lines of the files that name the socket of the runtime.
# `cat` reports each file that the user cannot read, so that kup can ask again as root.
systemctl show kubelet -p ExecStart,FragmentPath,EnvironmentFiles; cat "$@" |
  grep 'container-runtime-endpoint\|containerRuntimeEndpoint'
