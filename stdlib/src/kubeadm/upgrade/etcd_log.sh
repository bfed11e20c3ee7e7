# shellcheck shell=sh
# sh -c THIS kup-etcd-log: prints the lines in the logs of etcd's pods with which it refuses old data.
grep -hs 'detected disallowed' /var/log/pods/kube-system_etcd-*/etcd/*.log
