# The device plugin of tools/gpu-plugin, on w1.
apiVersion: v1
kind: Namespace
metadata: {name: gpu-operator}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: gpu-plugin, namespace: gpu-operator}
spec:
  selector: {matchLabels: {app: gpu-plugin}}
  template:
    metadata: {labels: {app: gpu-plugin}}
    spec:
      nodeSelector: {kubernetes.io/hostname: w1}
      containers:
      - name: plugin
        image: localhost/gpu-plugin:1
        imagePullPolicy: Never
        volumeMounts:
        - {name: sockets, mountPath: /var/lib/kubelet/device-plugins}
        - {name: switch, mountPath: /switch}
      volumes:
      - {name: sockets, hostPath: {path: /var/lib/kubelet/device-plugins}}
      - {name: switch, hostPath: {path: /var/lib/gpu-plugin, type: DirectoryOrCreate}}
