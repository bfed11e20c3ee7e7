# Lets Cilium take over the nodes with this label. Older Cilium releases use apiVersion cilium.io/v2alpha1.
apiVersion: cilium.io/v2
kind: CiliumNodeConfig
metadata: { name: cilium-default, namespace: kube-system }
spec:
  nodeSelector: { matchLabels: { io.cilium.migration/cilium-default: "true" } }
  defaults:
    write-cni-conf-when-ready: /host/etc/cni/net.d/05-cilium.conflist
    custom-cni-conf: "false"
    cni-chaining-mode: none
    cni-exclusive: "true"
