//! Creates the local volumes of a workload: a PersistentVolume on a node, and its bound claim.

use serde_json::{Value, json};

use crate::object::pod;
use crate::shape::{Workload, WorkloadKind};

/// The name of the volume in a pod, and the beginning of the name of its claim.
const LOCAL: &str = "local";

impl Workload {
    /// Lets the pods of a workload's object use their local volumes.
    pub(super) fn mount_local_volumes(&self, object: &mut Value) {
        if self.local_volumes.is_empty() {
            return;
        }

        if self.kind == WorkloadKind::StatefulSet {
            object["spec"]["volumeClaimTemplates"] =
                json!([{"metadata": {"name": LOCAL}, "spec": claim_spec()}]);
        } else {
            let spec = &mut object["spec"]["template"]["spec"];
            pod::add_claim(spec, LOCAL, &format!("{LOCAL}-{}", self.name));
        }
    }

    /// Returns the volumes and their claims.
    pub(super) fn volume_objects(&self) -> Vec<Value> {
        let namespace = &self.namespace;
        let mut objects = Vec::new();
        for (index, node) in self.local_volumes.iter().enumerate() {
            let mut claim = format!("{LOCAL}-{}", self.name);
            if self.kind == WorkloadKind::StatefulSet {
                claim += &format!("-{index}");
            }
            let volume = format!("{namespace}.{claim}");

            let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
            objects.push(json!({
                "apiVersion": "v1",
                "kind": "PersistentVolume",
                "metadata": {"name": volume},
                "spec": {
                    "accessModes": ["ReadWriteOnce"],
                    "capacity": {"storage": "1Gi"},
                    "claimRef": {"kind": "PersistentVolumeClaim", "namespace": namespace, "name": claim},
                    "local": {"path": format!("/mnt/{volume}")},
                    "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}},
                },
                "status": {"phase": "Bound"},
            }));

            let mut spec = claim_spec();
            spec["volumeName"] = json!(volume);
            objects.push(json!({
                "apiVersion": "v1",
                "kind": "PersistentVolumeClaim",
                "metadata": {"name": claim, "namespace": namespace},
                "spec": spec,
                "status": {"phase": "Bound"},
            }));
        }
        objects
    }
}

fn claim_spec() -> Value {
    json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}})
}
