apiVersion: v1
kind: Namespace
metadata:
  name: {namespace}
---
apiVersion: v1
kind: Namespace
metadata:
  name: {journals}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kup
  namespace: {namespace}
---
# The pods store their run journals in Secrets. They cannot read the Secrets that hold cluster credentials.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kup
  namespace: {journals}
rules:
- apiGroups: [""]
  resources: [secrets]
  verbs: [get, create, update, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: kup
  namespace: {journals}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: kup
subjects:
- kind: ServiceAccount
  name: kup
  namespace: {namespace}
---
# The command for each cluster.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {fleet}
  namespace: {namespace}
  labels:
    kup.dev/fleet: {fleet}
data:
