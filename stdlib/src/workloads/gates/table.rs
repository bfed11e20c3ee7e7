//! The rows of `gates.toml` and of a user's file, and the problems that a row finds in an object.

use std::time::Duration;

use dsl::written::WrittenValue;
use engine::workloads::GateProblems;
use jiff::Timestamp;
use runtime::syntax::toml_mistake;
use serde::Deserialize;
use serde_json::Value as Json;

use super::spelling;
use crate::dated_table::{DatedTable, table};
use crate::verb::Result;

pub(crate) static TABLE: DatedTable<GateTable> = table!("gates.toml" in "..");

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct GateTable {
    #[serde(default, rename = "known_until")]
    _known_until: Option<String>,
    #[serde(default)]
    gate: Vec<OperatorGate>,
}

/// What the objects of one CRD must say.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct OperatorGate {
    pub(super) name: String,
    /// The name of the CRD: `PLURAL.GROUP`.
    pub(super) crd: String,
    /// The labels of an object's pods, with `{name}` and `{namespace}` for those of the object. It depends on their nodes.
    pub(super) pods: Option<String>,
    /// The field that names the only node of an object.
    pub(super) node: Option<String>,
    /// Other objects that name the nodes of an object.
    pub(super) parts: Option<Parts>,
    /// The name of the only object that matters.
    pub(super) object: Option<String>,
    pub(super) healthy: Vec<Rule>,
    /// The rules whose `text` the plan shows if they do not hold.
    pub(super) advice: Vec<Rule>,
    /// How long an object may be unhealthy.
    pub(super) timeout: Option<WrittenValue<Duration>>,
    /// Whether this row only removes the one with its name.
    pub(super) off: bool,
    #[serde(rename = "source")]
    _source: String,
}

/// The objects of another CRD, each of which belongs to an object and is on a node.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Parts {
    pub(super) crd: String,
    pub(super) node: String,
    pub(super) owner: String,
}

/// One thing that must hold.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Rule {
    field: Option<String>,
    /// The type of a condition in `status.conditions`. The rule is about its status.
    condition: Option<String>,
    /// The annotation of the object's pods that has the field, as JSON.
    pub(super) pod_annotation: Option<String>,
    /// The values of `role` in this annotation for which the rule does not apply.
    #[serde(deserialize_with = "spelling::values")]
    except_roles: Vec<String>,
    #[serde(deserialize_with = "spelling::values")]
    is: Vec<String>,
    #[serde(deserialize_with = "spelling::values")]
    is_not: Vec<String>,
    same_as: Option<String>,
    no_new_keys: bool,
    newer_than_node: bool,
    no_taint: Option<String>,
    pub(super) text: String,
}

/// An object with all else that a rule can read.
#[derive(Clone, Copy)]
pub(super) struct GateEvidence<'e> {
    pub(super) object: &'e Json,
    pub(super) pods: &'e [Json],
    /// The keys of the node's taints.
    pub(super) taints: &'e [String],
    /// When the node came back, if it was drained.
    pub(super) returned: Option<Timestamp>,
}

/// Returns the active rows: those of the table, with those of a user's file. Fails with the place of a mistake in the file.
pub fn rows(own: &str) -> Result<Vec<OperatorGate>, String> {
    let own = own_rows(own)?;
    let built_in = TABLE.gate.iter().filter(|gate| own.iter().all(|own| own.name != gate.name));
    Ok(built_in.chain(&own).filter(|gate| !gate.off).cloned().collect())
}

/// Returns the rows of a user's file, in their usual spelling.
pub(super) fn own_rows(own: &str) -> Result<Vec<OperatorGate>, String> {
    let table: GateTable =
        toml::from_str(own).map_err(|error| toml_mistake(own, error.span(), error.message()))?;
    let mut rows = table.gate;
    for gate in &mut rows {
        gate.respell();
        gate.check().map_err(|mistake| format!("gate `{}` {mistake}", gate.name))?;
    }
    Ok(rows)
}

/// Fails if a user's file has a mistake, or a part that could never match. Only a new plan is so strict, because a paused run of
/// an older kup must continue with its file.
pub fn check(own: &str) -> Result<(), String> {
    for gate in own_rows(own)? {
        if let Some(mistake) = gate.wrong_part() {
            return Err(format!("gate `{}` {mistake}", gate.name));
        }
    }
    Ok(())
}

impl OperatorGate {
    fn respell(&mut self) {
        let is_meant = |gate: &&OperatorGate| self.off && gate.name.eq_ignore_ascii_case(self.name.trim());
        if let Some(built_in) = TABLE.gate.iter().find(is_meant) {
            self.name.clone_from(&built_in.name);
        }
        self.crd = spelling::crd(&self.crd);
        self.pods = self.pods.as_deref().map(spelling::label);
        self.node = self.node.as_deref().map(spelling::field);

        if let Some(parts) = &mut self.parts {
            parts.crd = spelling::crd(&parts.crd);
            parts.node = spelling::field(&parts.node);
            parts.owner = spelling::field(&parts.owner);
        }
        for rule in self.healthy.iter_mut().chain(&mut self.advice) {
            rule.field = rule.field.as_deref().map(spelling::field);
            rule.same_as = rule.same_as.as_deref().map(spelling::field);
        }
    }

    /// Returns the first part that could never match.
    fn wrong_part(&self) -> Option<String> {
        let mut fields: Vec<&String> = self.node.iter().collect();
        fields.extend(self.parts.iter().flat_map(|parts| [&parts.node, &parts.owner]));

        let mut mistakes = vec![self.pods.as_deref().and_then(spelling::label_mistake)];
        for rule in self.healthy.iter().chain(&self.advice) {
            fields.extend(rule.field.iter().chain(&rule.same_as));
            if rule.condition.is_some() {
                mistakes.extend(
                    rule.is.iter().chain(&rule.is_not).map(|status| spelling::status_mistake(status)),
                );
            }
            if rule.condition.is_some() && rule.field.is_some() && rule.same_as.is_none() {
                mistakes.push(Some(
                    "has a rule with `field` and `condition`; use a separate rule for each".to_string(),
                ));
            }
        }

        mistakes.extend(fields.into_iter().map(|field| spelling::field_mistake(field)));
        mistakes.into_iter().flatten().next()
    }

    /// Returns whether an object of its CRD matters.
    pub(super) fn is_for(&self, object: &Json) -> bool {
        self.object.as_ref().is_none_or(|name| object["metadata"]["name"] == **name)
    }

    /// Returns whether a rule reads the taints of a node.
    pub(super) fn reads_taints(&self) -> bool {
        self.healthy.iter().any(|rule| rule.no_taint.is_some())
    }

    /// Fails if the row could never find a problem, or cannot be understood.
    fn check(&self) -> Result<(), &'static str> {
        let needs_pods = self.healthy.iter().any(|rule| rule.pod_annotation.is_some());
        let mistakes = [
            (self.name.is_empty(), "needs a `name`"),
            (
                self.off && TABLE.gate.iter().all(|gate| gate.name != self.name),
                "is `off`, but kup has no gate with this name; `kup tables --write DIR` exports the built-in gates",
            ),
            (!self.off && !self.crd.contains('.'), "needs a `crd` such as `clusters.postgresql.cnpg.io`"),
            (!self.off && self.healthy.is_empty() && self.advice.is_empty(), "needs a rule in `healthy`"),
            (
                self.pods
                    .as_ref()
                    .is_some_and(|labels| labels.split(',').any(|label| label.matches('=').count() != 1)),
                "needs key=value labels in `pods`, such as `app={name}` or `app={name},role=db`",
            ),
            (needs_pods && self.pods.is_none(), "needs `pods`, because a rule has `pod_annotation`"),
            (
                !self.healthy.iter().all(Rule::is_complete),
                "has a rule without `field` or `condition`, or without `is`, `is_not`, `same_as`, `no_new_keys` or `newer_than_node`",
            ),
        ];
        mistakes.into_iter().find(|(is_wrong, _)| *is_wrong).map_or(Ok(()), |(_, mistake)| Err(mistake))
    }

    /// Returns whether the objects depend on single nodes. Then only one of these nodes may be out of service.
    pub(super) fn is_about_nodes(&self) -> bool {
        self.pods.is_some() || self.node.is_some() || self.parts.is_some()
    }

    /// Returns the labels of an object's pods: `KEY=VALUE,KEY=VALUE`.
    pub(super) fn selector(&self, object: &Json) -> Option<String> {
        let own = |field| text(object, field);
        Some(
            self.pods
                .as_ref()?
                .replace("{name}", &own("metadata.name"))
                .replace("{namespace}", &own("metadata.namespace")),
        )
    }

    /// Returns the problems of an object.
    pub(super) fn problems(&self, evidence: GateEvidence<'_>) -> GateProblems {
        let [generation, observed] = ["metadata.generation", "status.observedGeneration"]
            .map(|field| value(evidence.object, field).as_i64());
        let is_old = generation.zip(observed).is_some_and(|(generation, observed)| observed < generation);
        let old = is_old.then(|| ("its operator has not seen its last change".to_string(), 1));
        self.healthy.iter().flat_map(|rule| rule.problems(evidence)).chain(old).collect()
    }
}

impl Rule {
    fn is_complete(&self) -> bool {
        let compares = !self.is.is_empty() || !self.is_not.is_empty() || self.same_as.is_some();
        let has_subject = self.field.is_some() || self.condition.is_some();
        self.no_taint.is_some() || (has_subject && (compares || self.no_new_keys || self.newer_than_node))
    }

    /// Names the field or the condition of a rule that is always true, because no object has it. With `is`, that is a problem.
    pub(super) fn missing_in(&self, objects: &[&Json]) -> Option<String> {
        let is_silent = self.is.is_empty() && !self.is_not.iter().any(String::is_empty) && !self.no_new_keys;
        if !is_silent || self.pod_annotation.is_some() || self.no_taint.is_some() {
            return None;
        }
        // The API leaves out a number that is 0, so only the field to compare with must exist.
        let rule = Rule { field: self.same_as.clone().or(self.field.clone()), ..self.clone() };
        let (name, _) = rule.read(&Json::Null);
        objects.iter().all(|object| rule.read(object).1.is_empty()).then_some(name)
    }

    /// Returns the name of the field or the condition, and its value in an object.
    fn read(&self, object: &Json) -> (String, String) {
        let Some(kind) = &self.condition else {
            let field = self.field.as_deref().unwrap_or_default();
            return (field.to_string(), text(object, field));
        };
        let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
        let condition =
            conditions.find(|condition| text(condition, "type").eq_ignore_ascii_case(kind.trim()));
        (
            format!("the condition {kind}"),
            condition.map(|condition| text(condition, "status")).unwrap_or_default(),
        )
    }

    /// Returns whether the plan shows this advice for an object. Advice without a rule is always shown.
    pub(super) fn applies_to(&self, object: &Json) -> bool {
        !self.is_complete()
            || !self.problems(GateEvidence { object, pods: &[], taints: &[], returned: None }).is_empty()
    }

    /// Returns how an object breaks the rule: each problem with its size, of which a larger one is worse. The rule is about a taint of
    /// the node, about the object itself, or about an annotation of its pods.
    fn problems(&self, evidence: GateEvidence<'_>) -> Vec<(String, u64)> {
        if let Some(key) = &self.no_taint {
            if evidence.taints.contains(key) {
                return vec![(format!("its node has the taint {key}"), 1)];
            }
            return Vec::new();
        }
        let Some(annotation) = &self.pod_annotation else {
            return self.problems_in(evidence.object, evidence.returned);
        };

        let mut all = GateProblems::new();
        for pod in evidence.pods {
            let written = pod["metadata"]["annotations"][annotation].as_str().unwrap_or_default();
            let state: Json = serde_json::from_str(written).unwrap_or_default();
            if self.except_roles.contains(&text(&state, "role")) {
                continue;
            }

            // A pod of a Deployment gets another name when it moves, and its problem is still the old one.
            let name = if pod["metadata"]["ownerReferences"][0]["kind"] == "ReplicaSet" {
                format!("{}*", text(pod, "metadata.generateName"))
            } else {
                text(pod, "metadata.name")
            };
            for (problem, size) in self.problems_in(&state, None) {
                *all.entry(format!("{problem} in pod {name}")).or_default() += size;
            }
        }
        Vec::from_iter(all)
    }

    /// Applies the comparisons of the rule to an object, or to the annotation of a pod. Returns each problem with its size. `returned` is
    /// when the node came back.
    fn problems_in(&self, object: &Json, returned: Option<Timestamp>) -> Vec<(String, u64)> {
        let field = self.field.as_deref().unwrap_or_default();
        let (name, found) = self.read(object);
        let is_among = |values: &[String]| values.iter().any(|value| value.eq_ignore_ascii_case(&found));

        let mut problems = Vec::new();
        if (!self.is.is_empty() && !is_among(&self.is)) || is_among(&self.is_not) {
            let problem =
                if found.is_empty() { format!("{name} is missing") } else { format!("{name} is `{found}`") };
            problems.push((problem, 1));
        }

        if let Some(other) = &self.same_as {
            // The API leaves out a number that is 0.
            let [own, wanted] = [field, other].map(|field| value(object, field).as_i64().unwrap_or(0));
            let differs =
                if value(object, other).is_number() { own != wanted } else { found != text(object, other) };
            if differs {
                problems.push((format!("{name} differs from {other}"), own.abs_diff(wanted).max(1)));
            }
        }

        // Each key is a problem of its own, so that a new key makes the object worse than its note.
        if self.no_new_keys {
            let keys = value(object, field).as_object().into_iter().flat_map(|fields| fields.keys());
            problems.extend(keys.map(|key| (format!("{name} has {key}"), 1)));
        }

        if self.newer_than_node
            && returned.is_some_and(|returned| found.parse::<Timestamp>().is_ok_and(|time| time < returned))
        {
            problems.push((format!("{name} is older than the return of the node"), 1));
        }

        problems
    }
}

fn value<'j>(object: &'j Json, field: &str) -> &'j Json {
    field.split('.').fold(object, |part, name| &part[name])
}

/// Returns a field as a text; empty if it is missing or empty.
pub(super) fn text(object: &Json, field: &str) -> String {
    match value(object, field) {
        Json::Null => String::new(),
        Json::String(text) => text.clone(),
        Json::Array(items) if items.is_empty() => String::new(),
        Json::Object(fields) if fields.is_empty() => String::new(),
        other => other.to_string(),
    }
}
