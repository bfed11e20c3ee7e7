//! Reads the custom resources of known operators, and finds their problems with the rules of each gate.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use engine::problem::Failure;
use engine::workloads::{GateProblems, NodeNote};
use jiff::Timestamp;
use kube::api::ListParams;
use runtime::failed_read::if_available;
use serde_json::Value as Json;

use super::discovery;
use super::table::{GateEvidence, OperatorGate, rows, text};
use crate::api;
use crate::verb::Result;

/// How long all lanes use the same list of objects.
const LIST_AGE: Duration = Duration::from_secs(5);

/// The objects of one request, and the time at which kup read them.
type CachedObjects = (Arc<Vec<Json>>, Duration);

/// Reads the objects of operators.
#[derive(Default)]
pub(crate) struct OperatorReader {
    /// The rows whose API group the cluster has.
    rows: Option<Arc<Vec<OperatorGate>>>,
    /// The version of each CRD.
    pub(crate) versions: BTreeMap<String, String>,
    /// The last answer for each request.
    lists: BTreeMap<(String, String), CachedObjects>,
    /// A sentence for each CRD that kup may not read.
    pub(crate) forbidden: indexmap::IndexMap<String, String>,
}

/// An object of an operator.
pub(crate) struct OperatorObject {
    /// `NAMESPACE/KIND/NAME`.
    pub(crate) name: String,
    pub(crate) problems: GateProblems,
    /// What its row says about it in a plan.
    pub(crate) advice: Vec<String>,
    pub(crate) is_about_nodes: bool,
    pub(crate) limit: Duration,
}

/// The objects that a caller needs.
#[derive(Clone, Copy)]
pub(crate) enum WantedObjects<'w> {
    All,
    /// Those that depend on this node.
    OfNode(&'w str),
    /// Those in the note of a node, which came back at this time.
    Noted(&'w str, &'w NodeNote, Timestamp),
}

impl OperatorReader {
    /// Returns the wanted objects of all active gates, each with its problems. `own` is the text of the user's file.
    pub(crate) async fn objects(
        &mut self,
        kube: &kube::Client,
        own: &str,
        wanted: WantedObjects<'_>,
        now: Duration,
    ) -> Result<Vec<OperatorObject>> {
        let mut found = Vec::new();
        for gate in self.rows(kube, own).await?.iter() {
            let objects = self.of_crd(kube, &gate.crd, now).await?;
            for object in objects.iter() {
                if !gate.is_for(object) {
                    continue;
                }

                let [namespace, kind, name] =
                    ["metadata.namespace", "kind", "metadata.name"].map(|field| text(object, field));
                let name = format!("{namespace}/{kind}/{name}");

                // Skip an object that is not wanted. Otherwise, the rules may need its node, and when this came back.
                let (node, returned) = match wanted {
                    WantedObjects::All => (None, None),
                    WantedObjects::OfNode(node) if self.depends_on(kube, gate, object, node, now).await? => {
                        (Some(node), None)
                    }
                    WantedObjects::Noted(node, note, returned) if note.objects.contains(&name) => {
                        (Some(node), Some(returned))
                    }
                    WantedObjects::OfNode(_) | WantedObjects::Noted(..) => continue,
                };

                // Read what the rules need besides the object.
                let pods = self.pods_for_rules(kube, gate, object, now).await?;
                let live = match node {
                    Some(node) if gate.reads_taints() => api::find_live_node(kube, node).await?,
                    _ => None,
                };
                let taints: Vec<String> =
                    live.into_iter().flat_map(|node| node.taints).map(|taint| taint.key).collect();

                let advice = gate.advice.iter().filter(|rule| rule.applies_to(object));
                found.push(OperatorObject {
                    name,
                    problems: gate.problems(GateEvidence { object, pods: &pods, taints: &taints, returned }),
                    advice: advice.map(|rule| rule.text.clone()).collect(),
                    is_about_nodes: gate.is_about_nodes(),
                    limit: gate.timeout.unwrap_or_default().0,
                });
            }
        }
        Ok(found)
    }

    /// Returns the pods of an object, if a rule of its gate reads their annotations.
    async fn pods_for_rules(
        &mut self,
        kube: &kube::Client,
        gate: &OperatorGate,
        object: &Json,
        now: Duration,
    ) -> Result<Arc<Vec<Json>>> {
        let reads_pods = gate.healthy.iter().any(|rule| rule.pod_annotation.is_some());
        if !reads_pods {
            return Ok(Arc::default());
        }
        let Some(selector) = gate.selector(object) else { return Ok(Arc::default()) };

        let path = format!("/api/v1/namespaces/{}/pods", text(object, "metadata.namespace"));
        let params = ListParams::default().labels(&selector);
        Ok(self.list(kube, &path, params, now).await?.unwrap_or_default())
    }

    /// Returns whether an object depends on a node.
    pub(crate) async fn depends_on(
        &mut self,
        kube: &kube::Client,
        gate: &OperatorGate,
        object: &Json,
        node: &str,
        now: Duration,
    ) -> Result<bool> {
        let namespace = text(object, "metadata.namespace");

        // The gate can select the pods of the object. One of them must be on the node.
        if let Some(selector) = gate.selector(object) {
            let params = ListParams::default().fields(&format!("spec.nodeName={node}"));
            let pods = self.list(kube, "/api/v1/pods", params, now).await?.unwrap_or_default();
            let is_in_namespace =
                |pod: &&Json| namespace.is_empty() || pod["metadata"]["namespace"] == *namespace;
            let labels: Vec<(&str, &str)> =
                selector.split(',').filter_map(|label| label.split_once('=')).collect();
            let is_own =
                |pod: &Json| labels.iter().all(|(key, value)| pod["metadata"]["labels"][*key] == *value);
            return Ok(pods.iter().filter(is_in_namespace).any(is_own));
        }

        // Or it names other objects that are parts of this one, each on a node.
        if let Some(parts) = &gate.parts {
            let name = text(object, "metadata.name");
            let is_own = |part: &Json| text(part, &parts.node) == node && text(part, &parts.owner) == name;
            return Ok(self.of_crd(kube, &parts.crd, now).await?.iter().any(is_own));
        }

        // Or a field names the node. Without one, the object depends on all nodes. A gate without rules only gives advice.
        Ok(!gate.healthy.is_empty() && gate.node.as_ref().is_none_or(|field| text(object, field) == node))
    }

    pub(crate) async fn rows(&mut self, kube: &kube::Client, own: &str) -> Result<Arc<Vec<OperatorGate>>> {
        if let Some(rows) = &self.rows {
            return Ok(rows.clone());
        }

        let discovery = if_available(api::find("list the API groups", api::get(kube, "/apis")).await)?;
        if discovery.is_none() {
            let warning = "kup is not allowed to list the API groups, so it does not wait for operators' custom resources";
            self.forbidden.insert("/apis".to_string(), warning.to_string());
        }
        let discovery = discovery.flatten().unwrap_or_default();
        let mut rows = rows(own).map_err(Failure::last)?;

        for gate in &mut rows {
            for crd in std::iter::once(&mut gate.crd).chain(gate.parts.as_mut().map(|parts| &mut parts.crd)) {
                if let Some((name, version)) = discovery::resource(kube, &discovery, crd).await? {
                    crd.clone_from(&name);
                    self.versions.insert(name, version);
                }
            }
        }

        rows.retain(|gate| self.versions.contains_key(&gate.crd));
        Ok(self.rows.insert(Arc::new(rows)).clone())
    }

    /// Lists the objects of a CRD. There are none if kup may not read them.
    pub(crate) async fn of_crd(
        &mut self,
        kube: &kube::Client,
        crd: &str,
        now: Duration,
    ) -> Result<Arc<Vec<Json>>> {
        let (plural, group) = crd.split_once('.').unwrap_or_default();
        let Some(version) = self.versions.get(crd) else { return Ok(Arc::default()) };
        let objects =
            self.list(kube, &format!("/apis/{group}/{version}/{plural}"), ListParams::default(), now).await?;

        let warning = format!("kup is not allowed to list {crd}, so it does not wait for them to be healthy");
        if objects.is_none() {
            self.forbidden.insert(crd.to_string(), warning);
        }
        Ok(objects.unwrap_or_default())
    }

    /// Lists objects, unless a lane has just done so. Returns `None` if kup may not read them.
    pub(crate) async fn list(
        &mut self,
        kube: &kube::Client,
        path: &str,
        params: ListParams,
        now: Duration,
    ) -> Result<Option<Arc<Vec<Json>>>> {
        self.lists.retain(|_, (_, at)| now < *at + LIST_AGE);
        let selector = params.field_selector.clone().or(params.label_selector.clone());
        let key = (path.to_string(), selector.unwrap_or_default());

        if let Some((objects, _)) = self.lists.get(&key) {
            return Ok(Some(objects.clone()));
        }
        let objects = api::objects(&format!("list {path}"), kube, path, params).await?.map(Arc::new);
        if let Some(objects) = &objects {
            self.lists.insert(key, (objects.clone(), now));
        }
        Ok(objects)
    }
}
