#!/usr/bin/env bash
# key-rotation.sh: tests std/encryption-key on one node, with Secrets, ConfigMaps and a custom resource.
#   1. Files that omit a resource of the node's file are refused.
#   2. kup is killed while it rewrites objects with the new key. After a resume, all have that key and are readable.
#   3. With `*.*`, a denied write keeps the old key, and a rollback returns to it. A rotation then covers everything in etcd.
# KUP selects the binary. IS_UP=1 uses a cluster that runs already. $LAB/log/key-rotation has the output.
set -euo pipefail
export CPS=${CPS:-cp1} WORKERS=""
# shellcheck source=/dev/null
. "$(dirname "$0")/env.sh"
KUP=${KUP:-$HERE/../../target/release/kup}
OUT=$LAB/log/key-rotation
FILE=/etc/kubernetes/pki/encryption.yaml
MANIFEST=/etc/kubernetes/manifests/kube-apiserver.yaml
COUNT=200
export KUP_STATE_DIR=$OUT/state
ROTATE=(run std/encryption-key --set "path=$FILE"
  --set 'added=file(added)' --set 'first=file(first)' --set 'only=file(only)')

# kup NAME CODE ARGUMENT...: keeps the output in $OUT/NAME.log, and expects an exit code.
kup() {
  local code=0 began=$SECONDS
  op "$KUP" "${@:3}" --ssh-config "$SSH_CONFIG" --yes > "$OUT/$1.log" 2>&1 < /dev/null || code=$?
  say "$1: exit code $code after $((SECONDS - began)) s"
  [ "$code" = "$2" ] || { tail -n 30 "$OUT/$1.log" >&2; die "the exit code should be $2"; }
}
expect() { grep -qF -- "$2" "$OUT/$1.log" || die "$OUT/$1.log does not contain: $2"; }
# has_switched NAME PATTERN: looks for an event from the stage `switch` on.
has_switched() { sed -n '/"step":"switch\//,$p' "$OUT/$1.log" | grep -- "$2" > /dev/null; }
key() { printf 'the-key-named-%-18s' "$1" | base64; }
# entry RESOURCES KEY...: prints an entry of the configuration. The key `-` is plain text.
entry() {
  printf -- '- resources: [%s]\n  providers:\n' "$1"
  for name in "${@:2}"; do
    if [ "$name" = - ]; then echo "  - identity: {}"; else echo "  - aescbc: {keys: [{name: $name, secret: $(key "$name")}]}"; fi
  done
}
header() { printf 'apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources:\n'; }
named() { header; entry "secrets, configmaps" "$@"; entry "pandas.zoo.example, absent.zoo.example" "$@"; }
# stored: prints how many values in etcd have each key.
stored() {
  op kubectl -n kube-system exec "etcd-$CPS" -- etcdctl --cacert /etc/kubernetes/pki/etcd/ca.crt \
    --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key get --prefix /registry -w json |
    jq -r '.kvs[].value | .[:32] | @base64d | (capture("^k8s:enc:aescbc:v1:(?<key>[a-z]+):").key // "plain")' | sort | uniq -c | xargs
}
objects() { op kubectl -n zoo get secrets,configmaps,pandas -l kept -o json | jq -c '[.items[] | [.metadata.uid, .metadata.annotations, .data]]'; }
# all_have KEY: fails if an object has changed, or if etcd has another key.
all_have() {
  local keys
  keys=$(stored)
  say "values in etcd: $keys"
  [ "$(objects)" = "$before" ] || die "the objects have changed"
  [ -z "$(sed -E "s/[0-9]+ ($1|plain) ?//g" <<< "$keys")" ] || die "etcd has another key than $1"
}

rm -rf "$OUT"
mkdir -p "$OUT"
cd "$OUT"
[ -n "${IS_UP:-}" ] || "$HERE/up.sh"

named one - | on "$CPS" "cat > $FILE; sed '/- kube-apiserver\$/a\\    - --encryption-provider-config=$FILE' $MANIFEST > /root/new.yaml"
on "$CPS" "mv /root/new.yaml $MANIFEST"
await 180 "the API server does not encrypt" on "$CPS" "pgrep -f encryption-provide[r] && curl -skf https://127.0.0.1:6443/readyz" > /dev/null
await 60 "the load balancer does not find the API server" op kubectl create namespace zoo
op kubectl create -f - << 'END'
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: pandas.zoo.example }
spec:
  group: zoo.example
  scope: Namespaced
  names: { plural: pandas, kind: Panda }
  versions:
    - { name: v1, served: true, storage: true, schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } } }
END
op kubectl wait --for=condition=Established crd/pandas.zoo.example
for kind in v1:Secret v1:ConfigMap zoo.example/v1:Panda; do
  jq -n --arg kind $kind --argjson count $COUNT '$kind | split(":") as [$api, $kind] | range($count)
    | {apiVersion: $api, kind: $kind, metadata: {name: "o\(.)", labels: {kept: "yes"}}, data: {a: "Yg=="}}'
done | op kubectl -n zoo apply -f - > /dev/null
before=$(objects)
say "values in etcd: $(stored)"

{ header; entry secrets one two -; } > added
{ header; entry secrets two one -; } > first
{ header; entry secrets two; } > only
kup omitted 4 "${ROTATE[@]}"
expect omitted "cannot read the \`configmaps\`"

# Another client creates, changes and deletes objects during the rotation.
while [ ! -e stop ]; do
  for change in "create configmap zz" "label configmap zz a=b" "delete configmap zz"; do
    # shellcheck disable=SC2086
    op kubectl -n zoo $change || sleep 1
  done
done > /dev/null 2>&1 &
trap 'touch "$OUT/stop"' EXIT

named one two - > added
named two one - > first
named two > only
"$HERE/op" "$KUP" "${ROTATE[@]}" --ssh-config "$SSH_CONFIG" --yes --json > killed.log 2>&1 < /dev/null &
run=$!
await 600 "kup does not rewrite the ConfigMaps" has_switched killed 'kup-rewrite.*configmaps'
kill -KILL $run
say "killed; values in etcd: $(stored)"
kup resumed 0 resume
touch stop
all_have two

{ header; entry "secrets, configmaps, pandas.zoo.example, absent.zoo.example" two three; entry "'*.*'" - three; } > added
{ header; entry "secrets, configmaps, pandas.zoo.example, absent.zoo.example" three two; entry "'*.*'" three -; } > first
{ header; entry "'*.*'" three; } > only
"$HERE/op" "$KUP" "${ROTATE[@]}" --ssh-config "$SSH_CONFIG" --yes --json > denied.log 2>&1 < /dev/null &
run=$!
await 600 "kup does not switch the key" has_switched denied .
op kubectl create -f - << 'END'
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: { name: frozen }
spec:
  matchConstraints: { resourceRules: [{ apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [configmaps], resourceNames: [o7] }] }
  validations: [{ expression: "false" }]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: { name: frozen }
spec: { policyName: frozen, validationActions: [Deny] }
END
wait $run && die "kup has ignored a denied write"
expect denied "rewriting configmaps"
[ "$(on "$CPS" "cat $FILE")" = "$(cat first)" ] || die "the node does not have both keys"
op kubectl delete validatingadmissionpolicybinding frozen
kup rolled-back 0 rollback
all_have two
kup everything 0 "${ROTATE[@]}"
all_have three

for name in one two three; do ! grep -rqF "$(key $name)" ./*.log state || die "kup has shown the key $name"; done
say "passed"
[ -n "${IS_UP:-}" ] || "$HERE/down.sh"
