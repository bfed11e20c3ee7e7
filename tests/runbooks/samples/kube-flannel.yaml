# What of flannel's own manifest the trial needs: its namespace, its configuration, its DaemonSet.
apiVersion: v1
kind: Namespace
metadata:
  name: kube-flannel
  labels:
    k8s-app: flannel
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: kube-flannel-cfg
  namespace: kube-flannel
data:
  net-conf.json: |
    { "Network": "10.244.0.0/16", "Backend": { "Type": "vxlan" } }
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: kube-flannel-ds
  namespace: kube-flannel
spec:
  selector:
    matchLabels:
      app: kube-flannel-ds
  template:
    metadata:
      labels:
        app: kube-flannel-ds
    spec:
      containers:
      - name: kube-flannel-ds
        image: ghcr.io/flannel-io/flannel:v0.27.4
