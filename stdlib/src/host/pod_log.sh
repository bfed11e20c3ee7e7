# shellcheck shell=sh
# sh -c THIS kup-pod-log NAMESPACE_POD: prints the end of each log of a pod, the newest last.
# The kubelet restarts a container at least every five minutes, so an older log belongs to another problem.
# shellcheck disable=SC2038 # the names of pods and containers have no spaces and no quotes
find /var/log/pods -path "*/$1_*.log" -mmin -10 -exec ls -tr {} + | xargs -r tail -q -n 100
