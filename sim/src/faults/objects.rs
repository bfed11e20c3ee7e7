//! The objects that faults add to the API.

use serde_json::{Value, json};

/// Returns the controller of [`running_pod`].
pub(super) fn stateful_set(app: &str, name: &str, volumes: &[Value]) -> Value {
    json!({
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": {"name": name, "namespace": "default", "labels": {"app": name}},
        "spec": {
            "replicas": 1,
            "serviceName": name,
            "selector": {"matchLabels": {"app": name}},
            "template": {
                "metadata": {"labels": {"app": name}},
                "spec": {
                    "containers": [{"name": "app", "image": format!("{app}:1")}],
                    "volumes": volumes,
                },
            },
        },
        "status": {
            "observedGeneration": 1,
            "replicas": 1,
            "readyReplicas": 1,
            "currentReplicas": 1,
            "updatedReplicas": 1,
            "availableReplicas": 1,
        },
    })
}

/// Returns the pod `NAME-0`, which runs on a node. `owner` is the UID of its controller.
pub(super) fn running_pod(
    app: &str,
    name: &str,
    volumes: &[Value],
    node: &str,
    owner: &str,
    now: &str,
) -> Value {
    let status = json!({
        "phase": "Running",
        "conditions": [
            {"type": "PodScheduled", "status": "True", "lastTransitionTime": now},
            {"type": "Initialized", "status": "True", "lastTransitionTime": now},
            {"type": "ContainersReady", "status": "True", "lastTransitionTime": now},
            {"type": "Ready", "status": "True", "lastTransitionTime": now},
        ],
        "containerStatuses": [{
            "name": "app",
            "image": format!("{app}:1"),
            "imageID": "",
            "ready": true,
            "started": true,
            "restartCount": 0,
            "state": {"running": {"startedAt": now}},
            "lastState": {},
        }],
        "startTime": now,
    });

    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": format!("{name}-0"),
            "namespace": "default",
            "labels": {"app": name},
            "ownerReferences": [{
                "apiVersion": "apps/v1",
                "kind": "StatefulSet",
                "name": name,
                "uid": owner,
                "controller": true,
                "blockOwnerDeletion": true,
            }],
        },
        "spec": {
            "nodeName": node,
            "containers": [{"name": "app", "image": format!("{app}:1")}],
            "volumes": volumes,
            "terminationGracePeriodSeconds": 30,
        },
        "status": status,
    })
}

/// Returns a disruption budget that never allows the eviction of the pod with the label `app`.
pub(super) fn budget(name: &str, app: &str) -> Value {
    json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"maxUnavailable": 0, "selector": {"matchLabels": {"app": app}}},
        "status": {
            "observedGeneration": 1,
            "disruptionsAllowed": 0,
            "currentHealthy": 1,
            "desiredHealthy": 1,
            "expectedPods": 1,
        },
    })
}

/// F30: the claim of the pod.
pub(super) fn volume_claim(node: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": format!("attached-{node}"), "namespace": "default"},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "volumeName": format!("pv-{node}"),
            "resources": {"requests": {"storage": "1Gi"}},
        },
        "status": {"phase": "Bound", "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "1Gi"}},
    })
}

/// F30: the volume of the pod.
pub(super) fn volume(node: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "PersistentVolume",
        "metadata": {"name": format!("pv-{node}")},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "1Gi"},
            "claimRef": {
                "kind": "PersistentVolumeClaim",
                "namespace": "default",
                "name": format!("attached-{node}"),
            },
            "csi": {"driver": "csi.example.com", "volumeHandle": format!("attached-{node}")},
        },
        "status": {"phase": "Bound"},
    })
}

/// F30: the attachment of the volume to the node.
pub(super) fn volume_attachment(node: &str) -> Value {
    json!({
        "apiVersion": "storage.k8s.io/v1",
        "kind": "VolumeAttachment",
        "metadata": {"name": format!("csi-attached-{node}-0")},
        "spec": {
            "attacher": "csi.example.com",
            "nodeName": node,
            "source": {"persistentVolumeName": format!("pv-{node}")},
        },
        "status": {"attached": true},
    })
}

/// F32: a required webhook whose Service has no endpoints, as if its pods had run on this node.
pub(super) fn webhook(node: &str) -> Value {
    json!({
        "apiVersion": "admissionregistration.k8s.io/v1",
        "kind": "ValidatingWebhookConfiguration",
        "metadata": {"name": format!("policy-{node}")},
        "webhooks": [{
            "name": format!("policy-{node}.shop.io"),
            "admissionReviewVersions": ["v1"],
            "sideEffects": "None",
            "failurePolicy": "Fail",
            "clientConfig": {"service": {"namespace": "shop", "name": format!("policy-{node}")}},
            "rules": [{
                "apiGroups": [""],
                "apiVersions": ["v1"],
                "operations": ["CREATE"],
                "resources": ["pods"],
            }],
        }],
    })
}

/// F43: a request of the node's kubelet, one hour old at the start.
pub(super) fn certificate_request(node: &str) -> Value {
    json!({
        "apiVersion": "certificates.k8s.io/v1",
        "kind": "CertificateSigningRequest",
        "metadata": {"name": format!("csr-{node}"), "creationTimestamp": "2025-12-31T23:00:00Z"},
        "spec": {
            "request": "",
            "signerName": "kubernetes.io/kubelet-serving",
            "username": format!("system:node:{node}"),
            "usages": ["digital signature", "server auth"],
        },
        "status": {},
    })
}

/// F47: the API of metrics-server, whose pod does not answer.
pub(super) fn api_service(now: &str) -> Value {
    json!({
        "apiVersion": "apiregistration.k8s.io/v1",
        "kind": "APIService",
        "metadata": {"name": "v1beta1.metrics.k8s.io"},
        "spec": {
            "group": "metrics.k8s.io",
            "version": "v1beta1",
            "groupPriorityMinimum": 100,
            "versionPriority": 100,
            "service": {"name": "metrics-server", "namespace": "kube-system", "port": 443},
        },
        "status": {
            "conditions": [{
                "type": "Available",
                "status": "False",
                "reason": "FailedDiscoveryCheck",
                "message": "failing or missing response from https://10.96.93.1:443/apis/metrics.k8s.io/v1beta1",
                "lastTransitionTime": now,
            }],
        },
    })
}

/// F55: a version of cert-manager that is no longer supported, without pods.
pub(super) fn old_addon() -> Value {
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": "cert-manager", "namespace": "default", "labels": {"app": "cert-manager"}},
        "spec": {
            "replicas": 0,
            "selector": {"matchLabels": {"app": "cert-manager"}},
            "template": {
                "metadata": {"labels": {"app": "cert-manager"}},
                "spec": {
                    "containers": [{
                        "name": "cert-manager",
                        "image": "quay.io/jetstack/cert-manager-controller:v1.12.3",
                    }],
                },
            },
        },
        "status": {},
    })
}

/// F64: a disruption budget that Longhorn manages.
pub(super) fn operator_budget(name: &str) -> Value {
    let mut budget = budget(name, name);
    budget["metadata"]["labels"] = json!({"longhorn.io/managed-by": "longhorn-manager"});
    budget
}
