# shellcheck shell=sh
# sh -c THIS kup-processes: lists the names of the processes, and the manifests of the running and the stopped static pods.
# Most nodes lack one of the folders, so the exit code is always 0.
ps -e -o comm=; ls /etc/kubernetes/manifests /etc/kubernetes/kup-stopped; true
