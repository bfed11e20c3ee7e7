# shellcheck shell=sh
# sh -c THIS kup-rewrite RESOURCE: writes each object of a resource back unchanged, and fails unless all were written.
# An empty patch cannot conflict with other clients. `kubectl replace` can, and it changes the last-applied annotation.
export KUBECONFIG=/etc/kubernetes/admin.conf
objects=$(kubectl get "$1" --all-namespaces -o go-template='{{range .items}}
{"apiVersion": "{{.apiVersion}}", "kind": "{{.kind}}", "metadata": {"name": {{printf "%q" .metadata.name}}
{{- with .metadata.namespace}}, "namespace": "{{.}}"{{end}}}}{{end}}') || exit
[ -n "$objects" ] || exit 0
errors=$(printf '%s\n' "$objects" | kubectl patch -f - --type=merge -p '{}' 2>&1 > /dev/null) && exit
status=$?
# Only a deleted object needs no key. An object in a missing namespace is also NotFound, but it still exists.
deleted="^Error from server (NotFound): $1 \".*\" not found\$"
printf '%s\n' "$errors" | grep -v -e "$deleted" -e '^Warning: ' >&2 && exit 1
[ "$status" = 1 ] && printf '%s\n' "$errors" | grep -q -e "$deleted"
