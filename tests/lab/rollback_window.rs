//! The way back after a minor upgrade, on a real cluster: the new control plane behaves like the old version, and is rolled
//! back. No object may change, and no request to the Service may fail. Then the upgrade is done again and finished.
//!
//! `KUP_KILLS=90-200 cargo test --test lab each_record -- --ignored` also kills kup after each of these records.

use std::collections::BTreeSet;
use std::fs;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::support::Lab;
use crate::upgrade::journal;

const CONTROL_PLANE: [&str; 3] = ["cp1", "cp2", "cp3"];

/// A custom kind with two versions.
const CRD: &str = "apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: { name: boats.lab.example }
spec:
  group: lab.example
  names: { kind: Boat, plural: boats }
  scope: Namespaced
  versions:
  - { name: v1, served: true, storage: true, schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } } }
  - { name: v1beta1, served: true, storage: false, schema: { openAPIV3Schema: { type: object, x-kubernetes-preserve-unknown-fields: true } } }
";

/// Objects of many kinds. None of them starts a pod or has an effect on others.
const OBJECTS: &str = r#"{ apiVersion: lab.example/v1beta1, kind: Boat, metadata: { name: one }, sails: 2 }
---
{ apiVersion: v1, kind: ConfigMap, metadata: { name: one }, data: { a: b }, binaryData: { c: AAEC } }
---
{ apiVersion: v1, kind: Secret, metadata: { name: one }, stringData: { a: b } }
---
{ apiVersion: v1, kind: ServiceAccount, metadata: { name: one } }
---
{ apiVersion: v1, kind: Service, metadata: { name: one }, spec: { selector: { app: none }, ports: [{ port: 80 }] } }
---
{ apiVersion: v1, kind: LimitRange, metadata: { name: one }, spec: { limits: [{ type: PersistentVolumeClaim, max: { storage: 1Gi } }] } }
---
{ apiVersion: v1, kind: ResourceQuota, metadata: { name: one }, spec: { hard: { persistentvolumeclaims: 9 } } }
---
{ apiVersion: v1, kind: PersistentVolume, metadata: { name: one }, spec: { storageClassName: none, capacity: { storage: 1Mi }, accessModes: [ReadWriteOnce], hostPath: { path: /none } } }
---
{ apiVersion: v1, kind: PersistentVolumeClaim, metadata: { name: one }, spec: { storageClassName: other, accessModes: [ReadWriteOnce], resources: { requests: { storage: 1Mi } } } }
---
{ apiVersion: apps/v1, kind: Deployment, metadata: { name: one }, spec: { replicas: 0, selector: { matchLabels: { app: none } }, template: { metadata: { labels: { app: none } }, spec: { containers: [{ name: a, image: none }] } } } }
---
{ apiVersion: apps/v1, kind: StatefulSet, metadata: { name: one }, spec: { replicas: 0, serviceName: one, selector: { matchLabels: { app: none } }, template: { metadata: { labels: { app: none } }, spec: { containers: [{ name: a, image: none }] } } } }
---
{ apiVersion: batch/v1, kind: CronJob, metadata: { name: one }, spec: { suspend: true, schedule: "0 0 1 1 *", jobTemplate: { spec: { template: { spec: { restartPolicy: Never, containers: [{ name: a, image: none }] } } } } } }
---
{ apiVersion: batch/v1, kind: Job, metadata: { name: one }, spec: { suspend: true, template: { spec: { restartPolicy: Never, containers: [{ name: a, image: none }] } } } }
---
{ apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: { name: one }, spec: { maxReplicas: 2, scaleTargetRef: { apiVersion: apps/v1, kind: Deployment, name: none } } }
---
{ apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: { name: one }, spec: { maxUnavailable: 1, selector: { matchLabels: { app: none } } } }
---
{ apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: { name: one }, spec: { podSelector: { matchLabels: { app: none } }, policyTypes: [Ingress] } }
---
{ apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: { name: one }, spec: { ingressClassName: one, defaultBackend: { service: { name: one, port: { number: 80 } } } } }
---
{ apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: { name: one }, spec: { controller: lab.example/none } }
---
{ apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: { name: one }, rules: [{ apiGroups: [""], resources: [pods], verbs: [get] }] }
---
{ apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: { name: one }, roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: one }, subjects: [{ kind: ServiceAccount, name: one, namespace: default }] }
---
{ apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: { name: one }, value: 7 }
---
{ apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: { name: one }, provisioner: lab.example/none }
---
{ apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: { name: lab.example }, spec: { attachRequired: false } }
---
{ apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: { name: one }, handler: none }
---
{ apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: { name: one }, spec: { holderIdentity: one, leaseDurationSeconds: 15 } }
---
{ apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, metadata: { name: one }, spec: { matchingPrecedence: 9000, priorityLevelConfiguration: { name: global-default } } }
---
{ apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: { name: one }, spec: { matchConstraints: { resourceRules: [{ apiGroups: [lab.example], apiVersions: [v1], operations: [CREATE], resources: [none] }] }, validations: [{ expression: "true" }] } }
"#;

#[test]
fn a_new_control_plane_goes_back_without_a_trace_and_the_next_one_finishes() {
    let lab = Lab::up("cp1 cp2 cp3", "w1 w2");
    let before = installed(&lab, &CONTROL_PLANE);
    let probe = lab.probe();

    let switch = kup(&lab, "run std/kubeadm-minor --yes --set target=v1.34.4 --set rollback_window=7d", 3);
    let status = lab.kup(&["status"]).output().expect("kup starts");
    let status = String::from_utf8_lossy(&status.stdout);
    for text in ["the end of the soak at", "kup resume", "kup rollback"] {
        assert!(status.contains(text), "no `{text}` in:\n{status}");
    }
    assert_eq!(versions(&lab), ("34".to_string(), "33".to_string()));
    assert!(!has_new_api(&lab), "v1.33 does not serve resource.k8s.io");

    let files = [("crd.yaml", CRD), ("objects.yaml", OBJECTS)].map(|(name, text)| {
        let path = lab.folder.path().join(name);
        fs::write(&path, text).expect("a file");
        path.display().to_string()
    });
    lab.kubectl(&["apply", "-f", &files[0]]);
    lab.kubectl(&["wait", "--for=condition=Established", "-f", &files[0]]);
    lab.kubectl(&["apply", "-f", &files[1]]);
    // The controllers complete some of these objects, for example with the annotation of a Deployment.
    std::thread::sleep(Duration::from_secs(10));
    let written = objects(&lab, &files);
    assert!(written.len() > 25, "{} objects", written.len());

    let back = kup(&lab, "rollback --yes", 0);
    assert_eq!(installed(&lab, &CONTROL_PLANE), before);
    assert_eq!(versions(&lab).0, "33");
    for (now, then) in objects(&lab, &files).iter().zip(&written) {
        assert_eq!(now, then, "an object has changed");
    }

    let again = kup(&lab, "run std/kubeadm-minor --yes --set target=v1.34.4 --set rollback_window=1m", 3);
    let finish = kup(&lab, &format!("approve {}", lab.last_run()), 0);
    let (requests, failed, report) = probe.end();
    eprintln!(
        "new programs in {switch} s, back in {back} s; again in {again} s, with 60 s of waiting, and finished in {finish} s; \
         {} objects compared; {requests} requests, {failed} failed",
        written.len()
    );
    assert!(requests > 1000 && failed == 0, "no request of the Service failed: {report}");
    assert_eq!(versions(&lab), ("34".to_string(), "34".to_string()));
    assert!(has_new_api(&lab), "v1.34 serves resource.k8s.io");
    let kubelets = ["get", "nodes", "-o", "jsonpath={.items[*].status.nodeInfo.kubeletVersion}"];
    assert_eq!(lab.kubectl(&kubelets), ["v1.34.4"; 5].join(" "));
    let now = installed(&lab, &CONTROL_PLANE).join("\n");
    assert!(!now.contains("emulated-version") && !now.contains("v1.33.13"), "{now}");
    for (now, then) in objects(&lab, &files).iter().zip(&written) {
        assert_eq!(now, then, "an object has changed");
    }
}

/// Kills kup after each record of a range: first during the upgrade, and if the range is longer, also during the
/// rollback. The cluster must be as before.
#[test]
#[ignore = "needs a range of journal records in KUP_KILLS"]
fn an_upgrade_that_is_killed_after_each_record_goes_back() {
    let range = std::env::var("KUP_KILLS").expect("set KUP_KILLS to a range such as `90-200`");
    let numbers: Vec<usize> = range.split('-').flat_map(str::parse).collect();
    let [mut next, last] = numbers[..] else { panic!("KUP_KILLS is `{range}`, and not like `90-200`") };
    // One node of each kind is enough, because kup continues one step after another.
    let lab = Lab::up("cp1", "w1");
    let before = installed(&lab, &["cp1"]);
    let upgrade = "run std/kubeadm-minor --yes --set target=v1.34.4 --set rollback_window=7d";
    for (mut line, again) in [(upgrade, "resume --yes"), ("rollback --yes", "rollback --yes")] {
        while next <= last
            && let Some(written) = killed(&lab, line, next)
        {
            (next, line) = (written + 1, again);
        }
    }
    kup(&lab, "rollback --yes", 0);
    assert_eq!(installed(&lab, &["cp1"]), before);
}

/// Runs a command of kup until the journal has this number of records, and kills it. Returns the number of records, or
/// `None` if the command has ended before.
fn killed(lab: &Lab, line: &str, wanted: usize) -> Option<usize> {
    let mut kup = command(lab, line).stdout(Stdio::null()).spawn().expect("kup starts");
    while records(lab).len() < wanted {
        if let Some(status) = kup.try_wait().expect("an exit code") {
            assert!(matches!(status.code(), Some(0 | 3)), "kup {line}: {status}");
            return None;
        }
        std::thread::sleep(Duration::from_millis(1));
    }
    kup.kill().and_then(|()| kup.wait()).expect("kup is killed");
    let records = records(lab);
    eprintln!("killed after record {}: {}", records.len(), records.last().map_or("", String::as_str));
    Some(records.len())
}

/// Returns the kinds and steps of the records so far. A resumed run writes some of them again: these count once, so that
/// the run makes progress between two kills.
fn records(lab: &Lab) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let named = journal(lab).into_iter().map(|event| {
        ["type", "step", "scope"].map(|field| event[field].as_str().unwrap_or_default()).join(" ")
    });
    named.filter(|name| seen.insert(name.clone())).collect()
}

/// Returns a command of kup, with the folder for snapshots.
fn command(lab: &Lab, line: &str) -> Command {
    let mut command = lab.kup(&line.split(' ').collect::<Vec<_>>());
    if line.starts_with("run ") {
        command.arg("--set").arg(format!("snapshots={}", lab.folder.path().join("snapshots").display()));
    }
    command
}

/// Runs a command of kup, and checks its exit code. Returns how many seconds it took.
fn kup(lab: &Lab, line: &str, code: i32) -> u64 {
    let start = Instant::now();
    eprintln!("$ kup {line}");
    let ran = command(lab, line).output().expect("kup starts");
    eprintln!("{}{}", String::from_utf8_lossy(&ran.stdout), String::from_utf8_lossy(&ran.stderr));
    assert_eq!(ran.status.code(), Some(code), "kup {line}");
    start.elapsed().as_secs()
}

/// Returns everything that an upgrade changes on the control plane: manifests, packages, repositories, kube-proxy and the
/// configuration of kubeadm.
fn installed(lab: &Lab, control_plane: &[&str]) -> Vec<String> {
    let read = "cat /etc/kubernetes/manifests/*.yaml /etc/apt/sources.list.d/*; apt-mark showhold; kubeadm version -o short; \
        dpkg-query -W kubeadm kubelet kubectl";
    let mut all: Vec<String> = control_plane.iter().map(|node| lab.on(node, read)).collect();
    for (kind, name, field) in [
        ("configmap", "kubeadm-config", "{.data.ClusterConfiguration}"),
        ("configmap", "kubelet-config", "{.data.kubelet}"),
        ("daemonset", "kube-proxy", "{.spec.template.spec.containers[0].image}"),
        ("deployment", "coredns", "{.spec.template.spec.containers[0].image}"),
    ] {
        let path = format!("jsonpath={field}");
        all.push(lab.kubectl(&["-n", "kube-system", "get", kind, name, "-o", &path]));
    }
    all
}

/// Returns the minor version of an API server, and the one that it behaves like.
fn versions(lab: &Lab) -> (String, String) {
    let version: Value =
        serde_json::from_str(&lab.kubectl(&["get", "--raw", "/version"])).expect("a version");
    let text = |field: &str| version[field].as_str().unwrap_or_default().to_string();
    (text("minor"), text("emulationMinor"))
}

/// Returns whether the API has a group that v1.34 serves by default, and v1.33 does not.
fn has_new_api(lab: &Lab) -> bool {
    lab.kubectl(&["get", "--raw", "/apis"]).contains("\"resource.k8s.io\"")
}

/// Returns the objects of these files, without what the cluster changes by itself.
fn objects(lab: &Lab, files: &[String]) -> Vec<Value> {
    let mut all = Vec::new();
    for file in files {
        let said = lab.kubectl(&["get", "-f", file, "-o", "json"]);
        let found: Value = serde_json::from_str(&said).expect("objects");
        all.extend(found["items"].as_array().cloned().unwrap_or_else(|| vec![found]));
    }
    for object in &mut all {
        object["status"] = Value::Null;
        object["metadata"]["managedFields"] = Value::Null;
        object["metadata"]["resourceVersion"] = Value::Null;
        without_nulls(object);
    }
    all
}

/// Removes empty fields, because v1.33 prints some that v1.34 leaves out.
fn without_nulls(value: &mut Value) {
    match value {
        Value::Object(map) => {
            map.retain(|_, value| !value.is_null());
            map.values_mut().for_each(without_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(without_nulls),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}
