# The DaemonSet kube-proxy and the Deployment coredns as kubeadm writes them, without their images, ports and probes.
# Source: kubernetes/kubernetes, cmd/kubeadm/app/phases/addons/{proxy,dns}/manifests.go, v1.29 to v1.37.
metadata: { name: kube-proxy }
spec:
  template:
    metadata:
      labels: { k8s-app: kube-proxy }
    spec:
      containers:
      - name: kube-proxy
        command: [/usr/local/bin/kube-proxy, --config=/var/lib/kube-proxy/config.conf, --hostname-override=$(NODE_NAME)]
        env: [{ name: NODE_NAME, valueFrom: { fieldRef: { apiVersion: v1, fieldPath: spec.nodeName } } }]
        securityContext: { privileged: true }
        volumeMounts:
        - { name: kube-proxy, mountPath: /var/lib/kube-proxy }
        - { name: xtables-lock, mountPath: /run/xtables.lock }
        - { name: lib-modules, mountPath: /lib/modules }
      nodeSelector: { kubernetes.io/os: linux }
      serviceAccount: kube-proxy
      serviceAccountName: kube-proxy
      tolerations: [{ operator: Exists }]
---
metadata: { name: coredns }
spec:
  template:
    metadata:
      labels: { k8s-app: kube-dns }
    spec:
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - weight: 100
            podAffinityTerm:
              labelSelector: { matchExpressions: [{ key: k8s-app, operator: In, values: [kube-dns] }] }
              topologyKey: kubernetes.io/hostname
      containers:
      - name: coredns
        args: [-conf, /etc/coredns/Corefile]
        resources: { limits: { memory: 170Mi }, requests: { cpu: 100m, memory: 70Mi } }
        securityContext:
          allowPrivilegeEscalation: false
          capabilities: { add: [NET_BIND_SERVICE], drop: [ALL] }
          readOnlyRootFilesystem: true
        volumeMounts: [{ name: config-volume, mountPath: /etc/coredns }]
      dnsPolicy: Default
      nodeSelector: { kubernetes.io/os: linux }
      serviceAccount: coredns
      serviceAccountName: coredns
      tolerations:
      - { key: CriticalAddonsOnly, operator: Exists }
      - { key: node-role.kubernetes.io/control-plane, effect: NoSchedule }
