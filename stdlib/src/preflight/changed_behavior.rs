//! Finds what the target will treat differently, from the table `changed_behavior.toml`. `check flags` passes the settings that
//! it has read, and `check removed apis` has the roles searched.

use dsl::value::{Minor, Version};
use engine::problem::Finding;
use k8s_openapi::api::rbac::v1::{ClusterRole, PolicyRule, Role};
use kube::api::ObjectMeta;
use runtime::action::Context;
use serde::Deserialize;
use serde_json::{Value as Json, json};

use super::listing;
use crate::checks::Findings;
use crate::components::settings::{self, KubeletSettings};
use crate::dated_table::{DatedTable, table};
use crate::finding::CHANGED_BEHAVIOR;
use crate::host::{facts, failure, flags};
use crate::release::removed_flags::{self, GATES};
use crate::release::{FactWeight, TableDates};
use crate::verb::Result;
use crate::{api, document};

#[derive(Deserialize)]
pub(crate) struct BehaviorTable {
    #[serde(flatten)]
    pub(super) dated: TableDates,
    change: Vec<Change>,
}

pub(crate) static TABLE: DatedTable<BehaviorTable> = table!("changed_behavior.toml");

/// A row of the table, which describes the fields.
#[derive(Deserialize)]
struct Change {
    since: Minor,
    #[serde(default)]
    repeats: bool,
    look_in: Place,
    fields: Vec<String>,
    value: Option<String>,
    #[serde(default)]
    unless: Vec<String>,
    gate: Option<String>,
    weight: FactWeight,
    effect: String,
    remedy: String,
}

#[derive(Clone, Copy, Deserialize, PartialEq, Eq)]
#[serde(rename_all = "kebab-case")]
enum Place {
    StaticPods,
    Kubelet,
    KubeProxy,
    Kubeadm,
    KubeApiserver,
    KubeControllerManager,
    Roles,
}

impl Change {
    /// Returns whether an upgrade brings this change. An unknown version counts as an old one.
    fn comes(&self, from: Option<&Version>, to: Minor) -> bool {
        self.since <= to && (self.repeats || from.is_none_or(|from| from.minor() < self.since))
    }

    /// Does the same for a kubelet, whose feature gate postpones the change for as long as the gate exists.
    fn comes_to_kubelet(&self, kubelet: &KubeletSettings, to: Minor) -> bool {
        match self.gate.as_deref().filter(|gate| is_off(kubelet, gate)) {
            Some(gate) => self.since <= to && removed_flags::gate("kubelet", gate, false, to).is_some(),
            None => self.comes(kubelet.facts.node.kubelet.as_ref(), to),
        }
    }

    /// Returns the finding's text if a document, which `subject` names, is affected.
    fn judge(&self, subject: &str, document: &Json) -> Option<String> {
        let is_set = |field: &String| !select(document, field).is_empty();
        if !self.unless.is_empty() && self.unless.iter().all(is_set) {
            return None;
        }

        let mut found = Vec::new();
        for (path, value) in self.fields.iter().flat_map(|field| select(document, field)) {
            let value = value.as_str().map_or_else(|| value.to_string(), str::to_string);
            match &self.value {
                None => found.push(path),
                Some(wanted) if *wanted == value => found.push(format!("{path}={value}")),
                Some(_) => {}
            }
        }
        (!found.is_empty()).then(|| self.sentence(&format!("{subject} sets {}", found.join(", "))))
    }

    fn sentence(&self, found: &str) -> String {
        format!("{}; from {} on, {}", failure::printable(found), self.since, self.effect)
    }

    fn report(&self, finding: Finding, findings: &mut Findings) {
        findings.put(self.weight == FactWeight::Refuse, finding.with_hint(self.remedy.as_str()));
    }
}

fn changes(place: Place) -> impl Iterator<Item = &'static Change> {
    TABLE.change.iter().filter(move |change| change.look_in == place)
}

/// Returns the values that a pattern such as `spec.volumes.*.secret` selects, with their paths. An empty string or list is unset.
fn select<'a>(document: &'a Json, pattern: &str) -> Vec<(String, &'a Json)> {
    let mut found = vec![(String::new(), document)];
    for key in pattern.split('.') {
        let mut next = Vec::new();
        for (path, value) in found {
            let fields =
                value.as_object().into_iter().flatten().filter(|(name, _)| key == "*" || key == *name);
            next.extend(fields.map(|(name, inner)| (format!("{path}.{name}"), inner)));
            let items = value.as_array().filter(|_| key == "*").into_iter().flatten();
            next.extend(items.enumerate().map(|(index, item)| (format!("{path}[{index}]"), item)));
        }
        found = next;
    }

    found.retain(|(_, value)| !value.is_null() && **value != "" && **value != json!([]));
    found.into_iter().map(|(path, value)| (path.trim_start_matches('.').to_string(), value)).collect()
}

/// Returns whether a feature gate is false. A flag overrides the configuration.
fn is_off(kubelet: &KubeletSettings, gate: &str) -> bool {
    let of_flags = kubelet.sources.iter().flat_map(|source| flags::switches(&source.flags, GATES));
    let all = removed_flags::gates_in(&kubelet.configuration).chain(of_flags);
    all.filter(|(name, _)| *name == gate).last().is_some_and(|(_, value)| !value)
}

/// Returns the path from which a kubelet reads static pods. kubeadm sets the usual one if the configuration has none.
fn manifests_path(kubelet: &KubeletSettings) -> &str {
    let path = kubelet.flag("pod-manifest-path").or(kubelet.configuration["staticPodPath"].as_str());
    path.filter(|path| !path.is_empty()).unwrap_or("/etc/kubernetes/manifests").trim_end_matches('/')
}

/// Returns the command that reads the static pods of a node, if a change concerns them.
pub(super) fn query(kubelet: &KubeletSettings, to: Minor) -> Option<facts::FactQuery> {
    let is_needed = changes(Place::StaticPods).any(|change| change.comes_to_kubelet(kubelet, to));
    is_needed.then(|| facts::folder(manifests_path(kubelet)))
}

/// Returns the manifests that the kubelet reads, by their paths. It skips subdirectories and hidden files.
fn manifests(kubelet: &KubeletSettings) -> Vec<(String, String)> {
    let path = manifests_path(kubelet);
    let directory = format!("{path}/");
    let answer = kubelet.facts.of(path);
    // The path can be a single file, whose lines grep prints without its name.
    if !answer.starts_with(&directory) {
        return vec![(path.to_string(), answer.to_string())];
    }

    let is_read = |name: &str| !name.starts_with('.') && !name.contains('/');
    let files = kubelet.facts.files_in(path).into_iter();
    files.filter(|(file, _)| file.strip_prefix(&directory).is_some_and(is_read)).collect()
}

/// Checks the kubelet of a node, and the static pods that [`query`] has read.
pub(super) fn of_node(kubelet: &KubeletSettings, to: Minor, findings: &mut Findings) {
    let node = &kubelet.facts.node.name;
    let mut documents =
        vec![(Place::Kubelet, "the kubelet configuration".into(), kubelet.configuration.clone())];
    for (path, text) in manifests(kubelet) {
        match document::documents(&text) {
            Ok(all) => {
                let pod = all.into_iter().next().filter(|pod| pod["kind"] == "Pod");
                documents.extend(pod.map(|pod| (Place::StaticPods, path, pod)));
            }
            Err(_) if text.contains("Pod") => {
                let text = format!("kup cannot parse {}, so it is not checked", failure::printable(&path));
                let hint = "fix its syntax, or move it out of the manifests directory";
                findings.warn(CHANGED_BEHAVIOR.on(node, text).with_hint(hint));
            }
            Err(_) => {}
        }
    }

    for (place, subject, document) in &documents {
        for change in changes(*place).filter(|change| change.comes_to_kubelet(kubelet, to)) {
            if let Some(text) = change.judge(subject, document) {
                change.report(CHANGED_BEHAVIOR.on(node, text), findings);
            }
        }
    }
}

/// Checks the flags of a control plane component on the node of `kubelet`.
pub(super) fn of_component(
    kubelet: &KubeletSettings,
    component: &str,
    pod: &Json,
    to: Minor,
    findings: &mut Findings,
) {
    let place = match component {
        "kube-apiserver" => Place::KubeApiserver,
        "kube-controller-manager" => Place::KubeControllerManager,
        _ => return,
    };
    let node = &kubelet.facts.node;
    // A log on the standard output is not a file.
    let given = settings::flags_of(component, pod).into_iter().filter(|(_, value)| value != "-");
    let document = Json::Object(given.map(|(name, value)| (name, value.into())).collect());

    for change in changes(place).filter(|change| change.comes(node.apiserver.as_ref(), to)) {
        if let Some(text) = change.judge(component, &document) {
            change.report(CHANGED_BEHAVIOR.on(&node.name, text), findings);
        }
    }
}

/// Checks the configurations of kubeadm and of kube-proxy.
pub(super) fn of_cluster(cx: &Context, kubeadm: &Json, proxy: &Json, to: Minor, findings: &mut Findings) {
    let from = cx.inventory.version.as_ref();
    // Each hop converts kubeadm's configuration, so only the first one reads it as it is now.
    let first_hop = from.map_or(to, |from| Minor { minor: to.minor.min(from.minor + 1), ..to });
    for (place, name, subject, document, to) in [
        (Place::Kubeadm, "kubeadm-config", "the ClusterConfiguration", kubeadm, first_hop),
        (Place::KubeProxy, "kube-proxy", "kube-proxy", proxy, to),
    ] {
        for change in changes(place).filter(|change| change.comes(from, to)) {
            if let Some(text) = change.judge(subject, document) {
                change.report(CHANGED_BEHAVIOR.at(name, text), findings);
            }
        }
    }
}

/// The parts of a Role or a ClusterRole that show what it grants.
#[derive(Clone, Deserialize)]
struct AnyRole {
    metadata: ObjectMeta,
    rules: Option<Vec<PolicyRule>>,
}

impl AnyRole {
    /// Returns whether the role grants a verb on a resource of the core group, under one of these names.
    fn grants(&self, verb: &str, names: &[&str]) -> bool {
        let has = |list: &[String], wanted: &[&str]| list.iter().any(|item| wanted.contains(&item.as_str()));
        self.rules.iter().flatten().any(|rule| {
            has(&rule.verbs, &[verb, "*"])
                && has(rule.api_groups.as_deref().unwrap_or_default(), &["", "*"])
                && has(rule.resources.as_deref().unwrap_or_default(), names)
        })
    }

    /// Returns whether the role is meant to give access to a resource, and no longer will. Reading `*` does not mean that.
    fn loses(&self, resource: &str, change: &Change) -> bool {
        let of_any = format!("*/{}", resource.rsplit('/').next().unwrap_or_default());
        self.grants(change.value.as_deref().unwrap_or("*"), &[resource])
            && !change.unless.iter().all(|verb| self.grants(verb, &[resource, &of_any, "*"]))
    }
}

/// Checks the Roles and ClusterRoles, if a change concerns them. The permission to list them is optional.
pub(super) async fn of_roles(cx: &Context, to: Minor, findings: &mut Findings) -> Result<()> {
    let kube = api::client(&cx.ports)?;
    for change in changes(Place::Roles).filter(|change| change.comes(cx.inventory.version.as_ref(), to)) {
        let mut judge = |role: AnyRole| {
            let lost =
                change.fields.iter().map(String::as_str).filter(|resource| role.loses(resource, change));
            let lost = Vec::from_iter(lost).join(", ");
            if !lost.is_empty() {
                let kind = if role.metadata.namespace.is_some() { "Role" } else { "ClusterRole" };
                let verb = change.value.as_deref().unwrap_or_default();
                let text = change.sentence(&format!("`{verb}` is granted on {lost}"));
                let name = format!("{kind}/{}", api::full_name(&role.metadata));
                change.report(CHANGED_BEHAVIOR.on(&name, text), findings);
            }
        };
        let unseen = [
            listing::each::<Role, _>("list Roles", &kube, false, &mut judge).await?,
            listing::each::<ClusterRole, _>("list ClusterRoles", &kube, false, &mut judge).await?,
        ];
        if unseen.iter().any(Option::is_some) {
            let roles =
                format!("kup may not list all roles, so {} are not checked", change.fields.join(", "));
            findings.note(change.sentence(&roles));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
