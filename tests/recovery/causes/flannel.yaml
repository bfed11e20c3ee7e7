apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: kube-flannel-ds
  namespace: kube-flannel
  labels: { app: kube-flannel-ds }
spec:
  selector:
    matchLabels: { app: kube-flannel-ds }
  template:
    metadata:
      labels: { app: kube-flannel-ds }
    spec:
      hostNetwork: true
      priorityClassName: system-node-critical
      tolerations: [{ operator: Exists }]
      containers:
        - name: kube-flannel-ds
          image: ghcr.io/flannel-io/flannel:v0.27.0
          env: [{ name: FLANNELD_IFACE, value: eth1 }]
