//! The objects that all new clusters of a kind have: the system components, their configuration, and the shop.

use indoc::{formatdoc, indoc};
use serde_json::{Value, json};

use crate::world::layout::KubeadmLayout;

/// Returns the kube-proxy of kubeadm.
pub(super) fn kube_proxy(version: &str) -> Vec<Value> {
    let image = format!("registry.k8s.io/kube-proxy:{version}");
    let proxy = workload("DaemonSet", "kube-system", "kube-proxy", "k8s-app", &image);
    vec![with_spec(proxy, network_spec())]
}

/// Returns the network and the DNS. `coredns` is the image of CoreDNS.
pub(super) fn flannel_and_coredns(coredns: &str) -> Vec<Value> {
    let image = "ghcr.io/flannel-io/flannel:v0.26.7";
    let flannel = workload("DaemonSet", "kube-flannel", "kube-flannel-ds", "app", image);
    let dns_spec = json!({
        "replicas": 2,
        "template": {
            "spec": {
                "tolerations": [
                    {"key": "CriticalAddonsOnly", "operator": "Exists"},
                    {"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"},
                ],
            },
        },
    });
    let dns = cluster_dns("coredns", coredns);
    vec![with_spec(flannel, network_spec()), with_spec(dns, dns_spec)]
}

/// Returns the Deployment of CoreDNS. Its pods have the same label in each distribution.
fn cluster_dns(name: &str, image: &str) -> Value {
    let labels = json!({"k8s-app": "kube-dns"});
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}}});
    let mut deployment = with_spec(workload("Deployment", "kube-system", name, "k8s-app", image), spec);
    deployment["metadata"]["labels"] = labels;
    deployment
}

/// Returns the device plugin for nodes with GPUs.
pub(super) fn gpu_plugin() -> Vec<Value> {
    let image = "nvcr.io/nvidia/k8s-device-plugin:v0.17.1";
    let plugin_spec = json!({
        "template": {
            "spec": {
                "tolerations": [{"operator": "Exists"}],
                "nodeSelector": {"nvidia.com/gpu.present": "true"},
            },
        },
    });
    let plugin = workload("DaemonSet", "kube-system", "nvidia-device-plugin", "name", image);
    vec![with_spec(plugin, plugin_spec)]
}

/// Returns the workloads of k3s. It runs flannel and kube-proxy inside its main process.
pub(super) fn k3s(coredns: &str) -> Vec<Value> {
    let dns = cluster_dns("coredns", coredns);
    let image = "rancher/mirrored-metrics-server:v0.8.0";
    let metrics = workload("Deployment", "kube-system", "metrics-server", "k8s-app", image);
    vec![with_spec(dns, json!({"replicas": 1})), with_spec(metrics, json!({"replicas": 1}))]
}

/// Returns the workloads of RKE2.
pub(super) fn rke2(coredns: &str) -> Vec<Value> {
    let image = "rancher/hardened-calico:v3.30.2";
    let canal = workload("DaemonSet", "kube-system", "rke2-canal", "k8s-app", image);
    let dns = cluster_dns("rke2-coredns-rke2-coredns", coredns);
    vec![with_spec(canal, network_spec()), with_spec(dns, json!({"replicas": 2}))]
}

/// Returns kube-proxy, as sig-windows-tools deploys it, and a workload.
pub(super) fn windows(version: &str) -> Vec<Value> {
    let image = format!("sigwindowstools/kube-proxy:{version}-flannel-hostprocess");
    let proxy_spec = json!({
        "template": {
            "spec": {
                "tolerations": [{"operator": "Exists"}],
                "nodeSelector": {"kubernetes.io/os": "windows"},
            },
        },
    });
    let proxy = workload("DaemonSet", "kube-system", "kube-proxy-windows", "k8s-app", &image);
    let iis_spec = json!({
        "replicas": 2,
        "template": {"spec": {"nodeSelector": {"kubernetes.io/os": "windows"}}},
    });
    let iis = workload("Deployment", "shop", "iis", "app", "shop/iis:1");
    vec![with_spec(proxy, proxy_spec), with_spec(iis, iis_spec)]
}

/// Returns the workloads of the shop, with these numbers of replicas.
pub(super) fn shop(web: usize, api: usize, worker: usize) -> Vec<Value> {
    let db_spec = json!({"replicas": 3, "serviceName": "db"});
    vec![
        with_spec(workload("Deployment", "shop", "web", "app", "shop/web:1"), json!({"replicas": web})),
        with_spec(workload("Deployment", "shop", "api", "app", "shop/api:1"), json!({"replicas": api})),
        with_spec(
            workload("Deployment", "shop", "worker", "app", "shop/worker:1"),
            json!({"replicas": worker}),
        ),
        with_spec(workload("StatefulSet", "shop", "db", "app", "shop/db:1"), db_spec),
    ]
}

/// Returns the disruption budgets of the shop.
pub(super) fn shop_budgets() -> Vec<Value> {
    vec![
        budget("shop", "web", json!({"minAvailable": "75%", "selector": {"matchLabels": {"app": "web"}}})),
        budget("shop", "db", json!({"maxUnavailable": 1, "selector": {"matchLabels": {"app": "db"}}})),
    ]
}

/// Returns the Services of the API, and of the DNS at the address that kubelets give to pods. Both addresses begin with `net`.
pub(super) fn services(net: &str, dns: &str) -> Vec<Value> {
    vec![
        json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {
                "name": "kubernetes",
                "namespace": "default",
                "labels": {"component": "apiserver", "provider": "kubernetes"},
            },
            "spec": {
                "type": "ClusterIP",
                "clusterIP": format!("{net}1"),
                "clusterIPs": [format!("{net}1")],
                "ports": [{"name": "https", "protocol": "TCP", "port": 443, "targetPort": 6443}],
            },
            "status": {"loadBalancer": {}},
        }),
        json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {
                "name": dns,
                "namespace": "kube-system",
                "labels": {
                    "k8s-app": "kube-dns",
                    "kubernetes.io/cluster-service": "true",
                    "kubernetes.io/name": "CoreDNS",
                },
            },
            "spec": {
                "type": "ClusterIP",
                "clusterIP": format!("{net}10"),
                "clusterIPs": [format!("{net}10")],
                "ports": [
                    {"name": "dns", "protocol": "UDP", "port": 53, "targetPort": 53},
                    {"name": "dns-tcp", "protocol": "TCP", "port": 53, "targetPort": 53},
                ],
            },
            "status": {"loadBalancer": {}},
        }),
    ]
}

/// Returns the ConfigMaps of kubeadm. `etcd` has the lines of this section in the ClusterConfiguration.
pub(super) fn kubeadm_config_maps(etcd: &str, version: &str, layout: &KubeadmLayout) -> Vec<Value> {
    let KubeadmLayout { certificates, api_port, ipv6 } = layout;
    let pods = if *ipv6 { "fd00:244::/56" } else { "10.244.0.0/16" };
    let services = if *ipv6 { "fd00:96::/112" } else { "10.96.0.0/12" };

    let configuration = formatdoc! {"
        apiServer: {{}}
        apiVersion: kubeadm.k8s.io/v1beta4
        caCertificateValidityPeriod: 87600h0m0s
        certificateValidityPeriod: 8760h0m0s
        certificatesDir: {certificates}
        clusterName: kubernetes
        controlPlaneEndpoint: api.sim:{api_port}
        controllerManager: {{}}
        dns: {{}}
        encryptionAlgorithm: RSA-2048
        etcd:
        {etcd}
        imageRepository: registry.k8s.io
        kind: ClusterConfiguration
        kubernetesVersion: {version}
        networking:
          dnsDomain: cluster.local
          podSubnet: {pods}
          serviceSubnet: {services}
        proxy: {{}}
        scheduler: {{}}
    "};

    let kubelet = indoc! {"
        apiVersion: kubelet.config.k8s.io/v1beta1
        cgroupDriver: systemd
        kind: KubeletConfiguration
        staticPodPath: /etc/kubernetes/manifests
    "};

    let corefile = indoc! {"
        .:53 {
            errors
            health
            ready
            kubernetes cluster.local
            forward . /etc/resolv.conf
            cache 30
        }
    "};

    vec![
        json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": "kubeadm-config", "namespace": "kube-system"},
            "data": {"ClusterConfiguration": configuration},
        }),
        json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": "kubelet-config", "namespace": "kube-system"},
            "data": {"kubelet": kubelet},
        }),
        json!({
            "apiVersion": "v1",
            "kind": "ConfigMap",
            "metadata": {"name": "coredns", "namespace": "kube-system"},
            "data": {"Corefile": corefile},
        }),
    ]
}

/// Returns the ConfigMaps of a managed cluster with this certificate authority.
pub(super) fn managed_config_maps(ca: &str) -> Vec<Value> {
    vec![json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "data": {"ca.crt": ca},
        "metadata": {"name": "kube-root-ca.crt", "namespace": "kube-system"},
    })]
}

/// Returns the settings of a DaemonSet that provides the network of each node.
fn network_spec() -> Value {
    json!({
        "template": {
            "spec": {
                "tolerations": [{"operator": "Exists"}],
                "hostNetwork": true,
                "priorityClassName": "system-node-critical",
            },
        },
    })
}

/// Merges settings into the `spec` of a workload.
fn with_spec(mut workload: Value, spec: Value) -> Value {
    json_patch::merge(&mut workload["spec"], &spec);
    workload
}

/// Returns a workload whose pods have one container, and a label with its name.
pub(super) fn workload(kind: &str, namespace: &str, name: &str, label: &str, image: &str) -> Value {
    let labels = json!({label: name});
    json!({
        "apiVersion": "apps/v1",
        "kind": kind,
        "metadata": {"name": name, "namespace": namespace, "labels": labels},
        "spec": {
            "selector": {"matchLabels": labels},
            "template": {
                "metadata": {"labels": labels},
                "spec": {
                    "containers": [{"name": name, "image": image}],
                    "terminationGracePeriodSeconds": 30,
                },
            },
        },
        "status": {},
    })
}

/// Returns an active Namespace.
pub(super) fn namespace(name: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Namespace",
        "metadata": {"name": name, "labels": {"kubernetes.io/metadata.name": name}},
        "spec": {"finalizers": ["kubernetes"]},
        "status": {"phase": "Active"},
    })
}

/// Returns a PodDisruptionBudget that its controller has not seen yet.
pub(super) fn budget(namespace: &str, name: &str, spec: Value) -> Value {
    json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": name, "namespace": namespace},
        "spec": spec,
        "status": {"currentHealthy": 0, "desiredHealthy": 0, "disruptionsAllowed": 0, "expectedPods": 0},
    })
}
