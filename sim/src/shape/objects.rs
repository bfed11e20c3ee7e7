//! Parses the `objects` of a shape, and counts the pods that a shape asks for.

use std::collections::HashMap;

use runtime::yaml::{self, YamlDialect};
use serde_json::Value;

use super::validation::invalid;
use super::{Pool, Shape, ShapeError, WorkloadKind};
use crate::object;

/// Returns the objects, also those in a `List` as kubectl prints it.
pub(crate) fn parse(shape: &Shape) -> Result<Vec<Value>, ShapeError> {
    let mut objects = Vec::new();
    if shape.objects.is_empty() {
        return Ok(objects);
    }

    let documents = yaml::documents(&shape.objects, YamlDialect::Manifest);
    for document in documents.map_err(|error| ShapeError(error.about("`objects`").message))? {
        if document["kind"] == "List" {
            objects.extend(object::items(&document["items"]).cloned());
        } else if !document.is_null() {
            objects.push(document);
        }
    }

    for (number, one) in (1..).zip(&mut objects) {
        if let (Some(prefix), "") = (one["metadata"]["generateName"].as_str(), object::name(one)) {
            one["metadata"]["name"] = format!("{prefix}{number}").into();
        }
        let name = object::name(one);
        if name.is_empty() || !one["apiVersion"].is_string() || !one["kind"].is_string() {
            return invalid(format!(
                "`objects`: object {number} needs `apiVersion`, `kind` and `metadata.name`"
            ));
        }
        for field in ["spec", "status"] {
            if !one[field].is_null() && !one[field].is_object() {
                return invalid(format!("`objects`: the `{field}` of `{name}` must be a map"));
            }
        }
        if one["apiVersion"] == "v1" && one["kind"] == "Node" && !shape.has_node(name) {
            return invalid(format!("`objects`: unknown node `{name}`; add it to a `[[pool]]`"));
        }
    }
    Ok(objects)
}

impl Shape {
    /// Removes the workloads that no object refers to, and all PDBs. A large cluster then starts much faster.
    pub fn remove_applications(&mut self) {
        if let Some(workloads) = &mut self.workloads {
            workloads.retain(|one| one.namespace == "kube-system" || self.objects.contains(&one.name));
            workloads.iter_mut().for_each(|one| one.needs = None);
            self.budgets.clear();
        }
    }

    /// Returns how many pods the workloads and the objects of a valid shape ask for.
    pub fn pod_count(&self) -> usize {
        let nodes_in = |is_used: &dyn Fn(&Pool) -> bool| {
            self.pools.iter().filter(|pool| is_used(pool)).map(|pool| pool.count).sum()
        };

        // By kind, namespace and name, because an object can patch a workload.
        let mut pods: HashMap<[&str; 3], usize> = HashMap::new();
        for workload in self.workloads.iter().flatten() {
            let (kind, count) = match workload.kind {
                WorkloadKind::Deployment => ("Deployment", workload.replicas),
                WorkloadKind::StatefulSet => ("StatefulSet", workload.replicas),
                WorkloadKind::Pod => ("Pod", 1),
                WorkloadKind::DaemonSet => (
                    "DaemonSet",
                    nodes_in(&|pool| workload.pools.is_empty() || workload.pools.contains(&pool.name)),
                ),
            };
            pods.insert([kind, &workload.namespace, &workload.name], count);
        }

        let objects = parse(self).unwrap_or_default();
        for one in objects.iter().filter(|one| object::controller(one).is_none()) {
            let namespace = Some(object::namespace(one)).filter(|name| !name.is_empty()).unwrap_or("default");
            let key = [object::text(one, "kind"), namespace, object::name(one)];
            let count = match key[0] {
                "Deployment" | "ReplicaSet" | "StatefulSet" => match one["spec"]["replicas"].as_u64() {
                    Some(replicas) => usize::try_from(replicas).unwrap_or(usize::MAX),
                    None => pods.get(&key).copied().unwrap_or(1),
                },
                "DaemonSet" => {
                    pods.get(&key).copied().unwrap_or_else(|| nodes_in(&|pool| may_select(one, pool)))
                }
                "Pod" => 1,
                _ => continue,
            };
            pods.insert(key, count);
        }
        pods.into_values().fold(0, usize::saturating_add)
    }
}

/// Returns whether the `nodeSelector` of a DaemonSet may match a pool. A pool does not list the labels that the kubelet sets.
fn may_select(daemon_set: &Value, pool: &Pool) -> bool {
    object::fields(&daemon_set["spec"]["template"]["spec"]["nodeSelector"]).all(|(key, value)| {
        key.starts_with("kubernetes.io/") || pool.labels.get(key).is_some_and(|own| value == own)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_adds_pods_unless_it_patches_a_workload() {
        for (kind, name, spec, pods) in [
            ("Deployment", "web", "replicas: 2", 2),
            ("Deployment", "web", "paused: true", 5),
            ("Deployment", "other", "paused: true", 6),
            ("StatefulSet", "web", "replicas: 2", 7),
            ("DaemonSet", "logs", "template: { spec: { nodeSelector: { kubernetes.io/os: linux } } }", 15),
            ("DaemonSet", "driver", "template: { spec: { nodeSelector: { gpu: a100 } } }", 5),
        ] {
            let text = format!(
                "version = 'v1.33.4'\ncontrol_plane = 1\n\
                 objects = '{{ apiVersion: apps/v1, kind: {kind}, metadata: {{ name: {name} }}, spec: {{ {spec} }} }}'\n\
                 pool = [{{ name = 'w', count = 10 }}]\nworkload = [{{ name = 'web', replicas = 5 }}]"
            );
            assert_eq!(Shape::from_toml(&text).unwrap().pod_count(), pods, "{kind} {name} {spec}");
        }
    }
}
