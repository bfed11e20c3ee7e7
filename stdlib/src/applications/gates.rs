//! Gates for operators. Ready pods do not prove that a database has caught up, or that a storage system has all its copies. So
//! kup also asks the objects of known operators, before a drain and after it. One that was unhealthy before must not get worse.

mod discovery;
mod found;
mod spelling;
mod table;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::applications::{NodeNote, Noted, Problems};
use jiff::Timestamp;
use kube::api::ListParams;

pub(crate) use self::found::Found;
pub(crate) use self::table::TABLE;
use self::table::{Evidence, text};
pub use self::table::{Gate, check, rows};
use super::controller::title;
use super::waiting::Obstacle;
use super::{State, Watch};
use crate::verb::*;

/// How long the objects must be healthy after a node is back. An operator needs time to notice a problem.
const HOLD: Duration = Duration::from_secs(30);

/// How long all lanes use the same list of objects.
const LIST_AGE: Duration = Duration::from_secs(5);

/// The objects of one request, and the time at which kup read them.
type Answer = (Arc<Vec<Json>>, Duration);

/// Reads the objects of operators.
#[derive(Default)]
pub(crate) struct Operators {
    /// The rows whose API group the cluster has.
    rows: Option<Arc<Vec<Gate>>>,
    /// The version of each CRD.
    versions: BTreeMap<String, String>,
    /// The last answer for each request.
    lists: BTreeMap<(String, String), Answer>,
    /// A sentence for each CRD that kup may not read.
    pub(crate) forbidden: indexmap::IndexMap<String, String>,
}

/// An object of an operator.
pub(crate) struct Object {
    /// `NAMESPACE/KIND/NAME`.
    pub(super) name: String,
    problems: Problems,
    /// What its row says about it in a plan.
    advice: Vec<String>,
    is_about_nodes: bool,
    limit: Duration,
}

/// The objects that a caller needs.
#[derive(Clone, Copy)]
enum Wanted<'w> {
    All,
    /// Those that depend on this node.
    OfNode(&'w str),
    /// Those in the note of a node, which came back at this time.
    Noted(&'w str, &'w NodeNote, Timestamp),
}

impl Operators {
    /// Returns what a plan says about the objects of operators: what each gate finds, their problems, and the advice of their rows.
    pub(crate) async fn for_plan(kube: &kube::Client, own: &str) -> Result<Found> {
        let mut operators = Operators::default();
        let mut found = operators.found(kube, own).await?;
        let objects = operators.objects(kube, own, Wanted::All, Duration::ZERO).await?;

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

    /// Returns the wanted objects of all active gates, each with its problems. `own` is the text of the user's file.
    async fn objects(
        &mut self,
        kube: &kube::Client,
        own: &str,
        wanted: Wanted<'_>,
        now: Duration,
    ) -> Result<Vec<Object>> {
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
                    Wanted::All => (None, None),
                    Wanted::OfNode(node) if self.depends_on(kube, gate, object, node, now).await? => {
                        (Some(node), None)
                    }
                    Wanted::Noted(node, note, returned) if note.objects.contains(&name) => {
                        (Some(node), Some(returned))
                    }
                    Wanted::OfNode(_) | Wanted::Noted(..) => continue,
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
                found.push(Object {
                    name,
                    problems: gate.problems(Evidence { object, pods: &pods, taints: &taints, returned }),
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
        gate: &Gate,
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
    async fn depends_on(
        &mut self,
        kube: &kube::Client,
        gate: &Gate,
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

    async fn rows(&mut self, kube: &kube::Client, own: &str) -> Result<Arc<Vec<Gate>>> {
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
    async fn of_crd(&mut self, kube: &kube::Client, crd: &str, now: Duration) -> Result<Arc<Vec<Json>>> {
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
    async fn list(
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

impl State {
    /// Returns the first object that is worse than before, unless a user has just accepted it.
    fn worse_object(&self, objects: &[Object]) -> Option<Obstacle> {
        for object in objects {
            if self.notes.accepted.contains(&object.name) {
                continue;
            }
            let Some(before) = self.notes.objects.get(&object.name) else { continue };

            for (problem, size) in &object.problems {
                if before.get(problem).is_none_or(|known| size > known) {
                    let reason = Reason::from(format!("{} has not recovered", title(&object.name)))
                        .because(problem.as_str());
                    return Some(Obstacle { limit: object.limit, ..Obstacle::other(&object.name, reason) });
                }
            }
        }
        None
    }

    /// Returns the first object that cannot spare a node: it is worse than before, or another one of its nodes is away.
    pub(super) fn obstacle_of_objects(
        &self,
        node: &str,
        objects: &[Object],
        now: Duration,
    ) -> Option<Obstacle> {
        for object in objects {
            if !object.is_about_nodes || self.notes.accepted.contains(&object.name) {
                continue;
            }

            for (other, note) in &self.notes.nodes {
                if other == node || !note.objects.contains(&object.name) {
                    continue;
                }
                // A node still counts as away for a while after its return, because the operator needs time to notice a problem.
                let is_away = self.back_since.get(other).is_none_or(|since| now < *since + HOLD);
                if is_away {
                    let reason = format!(
                        "{} also depends on {other}, which must return to service first",
                        title(&object.name)
                    );
                    return Some(Obstacle { limit: object.limit, ..Obstacle::other(&object.name, reason) });
                }
            }
        }

        // The drain of this node may itself have made the objects worse.
        if self.pods.is_reserved(node) { None } else { self.worse_object(objects) }
    }

    /// Returns the problems of the objects that kup sees for the first time, or that a user has accepted.
    pub(super) fn objects_to_note(&self, objects: &[Object]) -> BTreeMap<String, Problems> {
        let is_new = |object: &&Object| {
            !self.notes.objects.contains_key(&object.name) || self.notes.accepted.contains(&object.name)
        };
        objects.iter().filter(is_new).map(|object| (object.name.clone(), object.problems.clone())).collect()
    }
}

impl Watch {
    /// Returns the objects that depend on a node.
    pub(super) async fn objects_of(&self, node: &str) -> Result<Vec<Object>> {
        self.read_objects(Wanted::OfNode(node)).await
    }

    async fn read_objects(&self, wanted: Wanted<'_>) -> Result<Vec<Object>> {
        let operators = &mut self.shared.lock().await.operators;
        let objects = operators.objects(&self.kube, &self.settings.gates, wanted, self.now()).await?;
        for warning in operators.forbidden.values() {
            self.state().warn(warning.clone());
        }
        Ok(objects)
    }

    /// Returns why the objects of a node have not recovered.
    pub(super) async fn obstacle_of_operators(
        &self,
        node: &str,
        note: &NodeNote,
    ) -> Result<Option<Obstacle>> {
        let Some(first) = note.objects.first() else { return Ok(None) };
        let back_for = self.now() - self.state().back_since.get(node).copied().unwrap_or(self.now());
        let returned = timestamp(self.session.ports.clock.wall().saturating_sub(back_for));
        let objects = self.read_objects(Wanted::Noted(node, note, returned)).await?;

        // Compare the objects with their notes. The problems of new and of accepted objects are normal from now on.
        let mut state = self.state();
        let now = self.now();
        let worse = state.worse_object(&objects);
        let to_note = state.objects_to_note(&objects);
        if !to_note.is_empty() {
            self.record(&mut state, Noted { node: node.to_string(), objects: to_note, ..Noted::default() });
        }

        let wait = state.waits.entry(node.to_string()).or_default();
        if worse.is_some() {
            wait.healthy_since = None;
            return Ok(worse);
        }

        // No object is worse than before. This must last for a while.
        let since = *wait.healthy_since.get_or_insert(now);
        if now >= since + HOLD {
            return Ok(None);
        }
        let reason = format!("{} must stay healthy for {}", title(first), duration_value(HOLD));
        Ok(Some(Obstacle { since, limit: 2 * HOLD, ..Obstacle::other(first, reason) }))
    }
}
