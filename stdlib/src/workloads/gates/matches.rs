//! Says what each gate finds in a cluster. A gate of the user that finds nothing holds no drain back, so a plan warns of it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::problem::{Failure, Finding};
use kube::api::ListParams;
use serde_json::Value as Json;

use super::operators::{OperatorReader, WantedObjects};
use super::table::{OperatorGate, own_rows, text};
use crate::checks::MOST_NAMED;
use crate::verb::{Result, count, first_of};
use crate::workloads::controller::title;

/// What the gates find before a run.
#[derive(Default)]
pub(crate) struct GateMatches {
    /// A line for each gate with objects, such as `RabbitMQ: 1 object, on w1, w2`.
    pub(crate) lines: Vec<String>,
    /// A warning for each gate of the user that finds no resource, no object, no node or no field.
    pub(crate) warnings: Vec<Finding>,
}

impl OperatorReader {
    /// Returns what a plan says about the objects of operators: what each gate finds, their problems, and the advice of their rows.
    pub(crate) async fn for_plan(kube: &kube::Client, own: &str) -> Result<GateMatches> {
        let mut operators = OperatorReader::default();
        let mut found = operators.found(kube, own).await?;
        let objects = operators.objects(kube, own, WantedObjects::All, Duration::ZERO).await?;

        // Objects with the same problem share a warning.
        let mut by_text: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for object in objects {
            let problems =
                object.problems.keys().map(|problem| format!("{problem}; kup waits only if this gets worse"));
            for text in problems.chain(object.advice) {
                by_text.entry(text).or_default().push(title(&object.name));
            }
        }

        let lines = by_text.into_iter().map(|(text, objects)| format!("{}: {text}", first_of(&objects, 3)));
        found.warnings.extend(lines.chain(operators.forbidden.into_values()).map(Finding::plain));
        Ok(found)
    }

    /// Returns what each gate finds. `own` is the text of the user's file.
    async fn found(&mut self, kube: &kube::Client, own: &str) -> Result<GateMatches> {
        let active = self.rows(kube, own).await?;
        let has_file = !own.is_empty();
        let own = own_rows(own).map_err(Failure::last)?;
        let mut found = GateMatches::default();
        if has_file && own.is_empty() {
            found.warnings.push(Finding::plain("the `gates` file contains no `[[gate]]`"));
        }

        // Only the gates of the user get warnings.
        let mut warn = |gate: &OperatorGate, what: String| {
            if own.iter().any(|own| own.name == gate.name) {
                let text = format!("gate `{}` {what}", gate.name);
                found.warnings.push(Finding::plain(text).with_hint("fix the `gates` file"));
            }
        };
        for gate in own.iter().filter(|gate| !gate.off && active.iter().all(|row| row.name != gate.name)) {
            warn(gate, format!("is inactive because the cluster has no resource `{}`", gate.crd));
        }

        // Each gate with rules and objects gets a line that says on which nodes they depend.
        let mut lines = Vec::new();
        for gate in active.iter() {
            let all = self.of_crd(kube, &gate.crd, Duration::ZERO).await?;
            // A missing right has its own warning.
            if gate.healthy.is_empty() || self.forbidden.contains_key(&gate.crd) {
                continue;
            }

            let objects: Vec<&Json> = all.iter().filter(|object| gate.is_for(object)).collect();
            if objects.is_empty() {
                let name = gate.object.as_ref().map_or(String::new(), |name| format!(" `{name}`"));
                warn(gate, format!("matches no object{name} of type `{}`", gate.crd));
                continue;
            }

            let nodes: Vec<String> = self.nodes_of(kube, gate, &objects).await?.into_iter().collect();
            let place = if !gate.is_about_nodes() {
                "for each node".to_string()
            } else if nodes.is_empty() {
                warn(gate, format!("{}, so it never delays a drain", no_node(gate, objects[0])));
                "on no node".to_string()
            } else {
                format!("on {}", first_of(&nodes, MOST_NAMED))
            };
            lines.push(format!("{}: {}, {place}", gate.name, count(objects.len(), "object")));

            for subject in gate.healthy.iter().filter_map(|rule| rule.missing_in(&objects)) {
                warn(gate, format!("reads {subject}, which no object has"));
            }
        }
        Ok(GateMatches { lines, ..found })
    }

    /// Returns the nodes on which some objects depend.
    async fn nodes_of(
        &mut self,
        kube: &kube::Client,
        gate: &OperatorGate,
        objects: &[&Json],
    ) -> Result<BTreeSet<String>> {
        let mut nodes = BTreeSet::new();
        // A gate finds the nodes by the pods of an object, by its parts, or in one of its fields.
        if gate.pods.is_some() {
            for object in objects {
                let Some(selector) = gate.selector(object) else { continue };
                let path = match text(object, "metadata.namespace").as_str() {
                    "" => "/api/v1/pods".to_string(),
                    namespace => format!("/api/v1/namespaces/{namespace}/pods"),
                };
                let params = ListParams::default().labels(&selector);
                let pods = self.list(kube, &path, params, Duration::ZERO).await?.unwrap_or_default();
                nodes.extend(pods.iter().map(|pod| text(pod, "spec.nodeName")));
            }
        } else if let Some(parts) = &gate.parts {
            let names: BTreeSet<String> =
                objects.iter().map(|object| text(object, "metadata.name")).collect();
            for part in self.of_crd(kube, &parts.crd, Duration::ZERO).await?.iter() {
                if names.contains(&text(part, &parts.owner)) {
                    nodes.insert(text(part, &parts.node));
                }
            }
        } else if let Some(field) = &gate.node {
            nodes.extend(objects.iter().map(|object| text(object, field)));
        }

        // A pod or an object without a node has given an empty name.
        nodes.remove("");
        Ok(nodes)
    }
}

/// Says why an object depends on no node.
fn no_node(gate: &OperatorGate, object: &Json) -> String {
    if let Some(selector) = gate.selector(object) {
        format!("matches no pod with the label `{selector}`")
    } else if let Some(parts) = &gate.parts {
        format!("matches no `{}` object with `{}` and `{}`", parts.crd, parts.owner, parts.node)
    } else {
        format!("finds no node in `{}`", gate.node.as_deref().unwrap_or_default())
    }
}
