//! The entries with which kup tests whether an evicted pod can be replaced, and frees a restored lock. They change nothing.

use serde_json::{Value, json};

use super::Comparison::{Code, Json, Words};
use super::{Comparison, Entry, Request, case, members};

pub(super) fn entries() -> Vec<Entry> {
    let generated = json!({"generateName": "contract-"});
    let mount = json!([{"name": "data", "mountPath": "/data"}]);
    let get = |path| Entry::Request(Request { method: "GET", path, body: Value::Null, alike: Json });
    vec![
        Entry::Request(Request {
            method: "POST",
            path: "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
            body: json!({
                "apiVersion": "authorization.k8s.io/v1", "kind": "SelfSubjectAccessReview",
                "spec": {"resourceAttributes": {"verb": "create", "resource": "pods"}},
            }),
            alike: Json,
        }),
        dry_run(&generated, &json!([]), Words(&["\"phase\":\"Pending\""])),
        dry_run(&generated, &mount, Words(&["spec.containers[0].volumeMounts[0].name: Not found"])),
        // The server validates a pod before it notices that the name is taken.
        dry_run(&json!({"name": "etcd-cp1"}), &json!([]), Words(&["already exists"])),
        dry_run(&json!({"name": "etcd-cp1"}), &mount, Code),
        get("/apis/apps/v1/namespaces/default/replicasets?fieldSelector=metadata.name%3Dnope"),
        get("/api/v1/namespaces/default/events?fieldSelector=reason%3DFailedCreate"),
        Entry::Command(case("w1", "crictl inspecti -q registry.k8s.io/kube-proxy:v1.33.13", Code)),
        Entry::Command(case("w1", "crictl inspecti -q registry.k8s.io/nope:1", Words(&["no such image"]))),
        Entry::Etcd(members::ctl("del /registry/leases/kube-system/kup", Words(&["0"]))),
    ]
}

fn dry_run(metadata: &Value, mounts: &Value, alike: Comparison) -> Entry {
    let container = json!({"name": "app", "image": "app:1", "volumeMounts": mounts});
    let body =
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": [container]}});
    Entry::Request(Request {
        method: "POST",
        path: "/api/v1/namespaces/kube-system/pods?dryRun=All",
        body,
        alike,
    })
}
