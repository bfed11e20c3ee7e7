# The fixed objects of a new cluster, in groups. initial_objects.rs selects the groups, and replaces words such as `$VERSION`.
#
# An entry with an `image` is the short form of a workload. Its pods have one container, and the label `label` with the name of the
# workload. Its `spec` is merged into the result.

kube-proxy:
  - { kind: DaemonSet, namespace: kube-system, name: kube-proxy, label: k8s-app, image: "registry.k8s.io/kube-proxy:$VERSION",
      spec: &network { template: { spec: {
        tolerations: [{ operator: Exists }], hostNetwork: true, priorityClassName: system-node-critical } } } }

flannel-and-coredns:
  - { kind: DaemonSet, namespace: kube-flannel, name: kube-flannel-ds, label: app, image: "ghcr.io/flannel-io/flannel:v0.26.7",
      spec: *network }
  - kind: Deployment
    namespace: kube-system
    name: coredns
    label: k8s-app
    image: $COREDNS
    spec:
      replicas: 2
      selector: { matchLabels: { k8s-app: kube-dns } }
      template:
        metadata: { labels: { k8s-app: kube-dns } }
        spec:
          tolerations:
            - { key: CriticalAddonsOnly, operator: Exists }
            - { key: node-role.kubernetes.io/control-plane, effect: NoSchedule }

gpu:
  - kind: DaemonSet
    namespace: kube-system
    name: nvidia-device-plugin
    label: name
    image: nvcr.io/nvidia/k8s-device-plugin:v0.17.1
    spec:
      template: { spec: { tolerations: [{ operator: Exists }], nodeSelector: { nvidia.com/gpu.present: "true" } } }

# k3s runs flannel and kube-proxy inside its main process.
k3s:
  - { kind: Deployment, namespace: kube-system, name: coredns, label: k8s-app, image: $COREDNS, spec: { replicas: 1 } }
  - { kind: Deployment, namespace: kube-system, name: metrics-server, label: k8s-app,
      image: "rancher/mirrored-metrics-server:v0.8.0", spec: { replicas: 1 } }

rke2:
  - { kind: DaemonSet, namespace: kube-system, name: rke2-canal, label: k8s-app, image: "rancher/hardened-calico:v3.30.2",
      spec: *network }
  - { kind: Deployment, namespace: kube-system, name: rke2-coredns-rke2-coredns, label: k8s-app, image: $COREDNS,
      spec: { replicas: 2 } }

# kube-proxy, as sig-windows-tools deploys it, and an application.
windows:
  - { kind: DaemonSet, namespace: kube-system, name: kube-proxy-windows, label: k8s-app,
      image: "sigwindowstools/kube-proxy:$VERSION-flannel-hostprocess",
      spec: { template: { spec: { tolerations: [{ operator: Exists }], nodeSelector: { kubernetes.io/os: windows } } } } }
  - { kind: Deployment, namespace: shop, name: iis, label: app, image: "shop/iis:1",
      spec: { replicas: 2, template: { spec: { nodeSelector: { kubernetes.io/os: windows } } } } }

shop:
  - { kind: Deployment, namespace: shop, name: web, label: app, image: "shop/web:1", spec: { replicas: $WEB } }
  - { kind: Deployment, namespace: shop, name: api, label: app, image: "shop/api:1", spec: { replicas: $API } }
  - { kind: Deployment, namespace: shop, name: worker, label: app, image: "shop/worker:1", spec: { replicas: $WORKER } }
  - { kind: StatefulSet, namespace: shop, name: db, label: app, image: "shop/db:1", spec: { replicas: 3, serviceName: db } }

shop-budgets:
  - apiVersion: policy/v1
    kind: PodDisruptionBudget
    metadata: { name: web, namespace: shop }
    spec: { minAvailable: "75%", selector: { matchLabels: { app: web } } }
    status: { currentHealthy: 0, desiredHealthy: 0, disruptionsAllowed: 0, expectedPods: 0 }
  - apiVersion: policy/v1
    kind: PodDisruptionBudget
    metadata: { name: db, namespace: shop }
    spec: { maxUnavailable: 1, selector: { matchLabels: { app: db } } }
    status: { currentHealthy: 0, desiredHealthy: 0, disruptionsAllowed: 0, expectedPods: 0 }

# The API, and the DNS at the address that kubelets give to pods.
services:
  - apiVersion: v1
    kind: Service
    metadata:
      name: kubernetes
      namespace: default
      labels: { component: apiserver, provider: kubernetes }
    spec:
      type: ClusterIP
      clusterIP: $NET.0.1
      clusterIPs: [$NET.0.1]
      ports:
        - { name: https, protocol: TCP, port: 443, targetPort: 6443 }
    status: { loadBalancer: {} }
  - apiVersion: v1
    kind: Service
    metadata:
      name: $DNS
      namespace: kube-system
      labels: { k8s-app: kube-dns, kubernetes.io/cluster-service: "true", kubernetes.io/name: CoreDNS }
    spec:
      type: ClusterIP
      clusterIP: $NET.0.10
      clusterIPs: [$NET.0.10]
      ports:
        - { name: dns, protocol: UDP, port: 53, targetPort: 53 }
        - { name: dns-tcp, protocol: TCP, port: 53, targetPort: 53 }
    status: { loadBalancer: {} }

kubeadm:
  - apiVersion: v1
    kind: ConfigMap
    metadata: { name: kubeadm-config, namespace: kube-system }
    data:
      ClusterConfiguration: |
        apiServer: {}
        apiVersion: kubeadm.k8s.io/v1beta4
        caCertificateValidityPeriod: 87600h0m0s
        certificateValidityPeriod: 8760h0m0s
        certificatesDir: /etc/kubernetes/pki
        clusterName: kubernetes
        controlPlaneEndpoint: api.sim:6443
        controllerManager: {}
        dns: {}
        encryptionAlgorithm: RSA-2048
        etcd:
        $ETCD
        imageRepository: registry.k8s.io
        kind: ClusterConfiguration
        kubernetesVersion: $VERSION
        networking:
          dnsDomain: cluster.local
          podSubnet: 10.244.0.0/16
          serviceSubnet: 10.96.0.0/12
        proxy: {}
        scheduler: {}
  - apiVersion: v1
    kind: ConfigMap
    metadata: { name: kubelet-config, namespace: kube-system }
    data:
      kubelet: |
        apiVersion: kubelet.config.k8s.io/v1beta1
        cgroupDriver: systemd
        kind: KubeletConfiguration
        staticPodPath: /etc/kubernetes/manifests
  - apiVersion: v1
    kind: ConfigMap
    metadata: { name: coredns, namespace: kube-system }
    data:
      Corefile: |
        .:53 {
            errors
            health
            ready
            kubernetes cluster.local
            forward . /etc/resolv.conf
            cache 30
        }

managed:
  - apiVersion: v1
    kind: ConfigMap
    data: { ca.crt: $CA }
    metadata: { name: kube-root-ca.crt, namespace: kube-system }
