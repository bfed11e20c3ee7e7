//! Finds out why a disruption budget can never allow an eviction, and what helps. The check, the forecast and the drain all
//! take their advice from here.

use std::cmp::Ordering;

use engine::problem::{Advice, Remedy};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::{Value as Json, json};

use crate::api;

/// The setting that lists the PDBs whose pods a drain may delete.
const BYPASS: &str = "bypass_pdbs";

/// Returns how many pods a budget expects, or 0 if the disruption controller has not counted them since the last change of the budget.
pub(crate) fn expected(budget: &PodDisruptionBudget) -> i32 {
    let status = budget.status.as_ref();
    let status = status.filter(|status| status.observed_generation >= budget.metadata.generation);
    status.and_then(|status| status.expected_pods).unwrap_or_default()
}

/// Returns how many pods of a budget may be missing; 0 if the disruption controller has not counted them.
pub(crate) fn spare(budget: &PodDisruptionBudget) -> u32 {
    let needed = budget.status.as_ref().and_then(|status| status.desired_healthy).unwrap_or_default();
    u32::try_from(expected(budget) - needed).unwrap_or(0)
}

/// Returns why the limit of a budget can never be met, or `None` if it can. `expected` is the number of its pods.
pub(crate) fn never(spec: &PodDisruptionBudgetSpec, expected: i32) -> Option<String> {
    if let Some(most) = &spec.max_unavailable {
        return (api::pod_count(most, expected) == Some(0))
            .then(|| format!("allows {} pods to be unavailable", text(most)));
    }
    let least = spec.min_available.as_ref()?;
    let is_all = api::pod_count(least, expected).is_some_and(|count| count >= expected);
    is_all.then(|| format!("requires {} of {expected} pods", text(least)))
}

/// Returns why the disruption controller cannot count the pods of a budget, or `None` if it can. Without a count, the API evicts none of
/// them. `failure` is the error that the controller has reported.
pub(crate) fn uncounted(
    spec: &PodDisruptionBudgetSpec,
    has_controller: bool,
    failure: Option<&str>,
) -> Option<String> {
    // Only a number in `minAvailable` also counts pods without a controller: `getExpectedPodCount` in
    // `pkg/controller/disruption/disruption.go`.
    let why = match (&spec.max_unavailable, &spec.min_available) {
        (None, None) => Some("has neither `minAvailable` nor `maxUnavailable`"),
        (None, Some(IntOrString::Int(_))) => None,
        _ => (!has_controller).then_some("only counts pods with a controller, and its pods have none"),
    };
    why.map(str::to_string).or_else(|| Some(format!("cannot be counted: {}", failure?)))
}

/// Returns the error with which the disruption controller has failed to count the pods of a budget.
pub(crate) fn sync_failure(budget: &PodDisruptionBudget) -> Option<&str> {
    let conditions = budget.status.as_ref()?.conditions.as_deref()?;
    let failed = conditions.iter().find(|c| c.type_ == "DisruptionAllowed" && c.reason == "SyncFailed");
    failed.map(|failed| failed.message.as_str())
}

fn text(value: &IntOrString) -> String {
    match value {
        IntOrString::Int(count) => count.to_string(),
        IntOrString::String(share) => share.clone(),
    }
}

/// Says why a budget allows no eviction. The text follows its name.
pub(crate) fn why_exhausted(needs: i32, has: i32) -> String {
    match has.cmp(&needs) {
        Ordering::Less => format!("needs {needs} healthy pods, has {has}"),
        Ordering::Equal => format!("allows no disruptions: {has} healthy, {needs} required"),
        // The API server has just allowed an eviction, and the controller has not counted the pods again.
        Ordering::Greater => "allows no more disruptions yet".to_string(),
    }
}

/// Returns the fields of a budget with which only `needed` of its `expected` pods must stay healthy.
pub(crate) fn lowered(
    spec: &PodDisruptionBudgetSpec,
    needed: i32,
    expected: i32,
    is_counted: bool,
) -> serde_json::Map<String, Json> {
    // Keep `maxUnavailable` if the controller can count the pods. Otherwise use `minAvailable`: a budget cannot have both.
    let mut fields = serde_json::Map::new();
    if spec.max_unavailable.is_some() && is_counted {
        fields.insert("maxUnavailable".to_string(), json!(expected - needed));
        return fields;
    }
    if spec.max_unavailable.is_some() {
        fields.insert("maxUnavailable".to_string(), Json::Null);
    }
    fields.insert("minAvailable".to_string(), json!(needed));
    fields
}

/// Returns the command that changes a budget.
pub(crate) fn patch(namespace: &str, name: &str, patch: &Json) -> Remedy {
    Remedy::shell(&[
        "kubectl",
        "patch",
        "pdb",
        name,
        "-n",
        namespace,
        "--type=merge",
        "-p",
        &patch.to_string(),
    ])
}

/// Returns the command with which the only pod of a Deployment gets a second one before its eviction.
pub(crate) fn allow_second_pod(namespace: &str, name: &str) -> Remedy {
    Remedy::shell(&[
        "kubectl",
        "annotate",
        "deployment",
        name,
        "-n",
        namespace,
        "kup.dev/surge=true",
        "--overwrite",
    ])
}

/// Returns advice that consists of commands.
pub(crate) fn commands(remedies: Vec<Remedy>) -> Advice {
    let lines: Vec<String> = remedies.iter().map(|remedy| remedy.line("")).collect();
    Advice::with_remedies(&lines.join(" && "), remedies)
}

/// Returns the commands of some advice as a sentence.
pub fn for_the_run(advice: &Advice) -> Advice {
    let commands: Vec<&str> = advice.commands().collect();
    if commands.is_empty() {
        return advice.clone();
    }

    let mut text = format!("`{}`, and revert this after the run", commands.join(" && "));
    if let Some((_, names)) = advice.values().find(|(setting, _)| *setting == BYPASS) {
        text += &format!(", or pass `--set {BYPASS}={names}` to delete the pods one at a time");
    }
    advice.reworded(text)
}

/// Adds `bypass_pdbs` to the commands that relax a PDB. A new value replaces the old one, so `names` must be the whole list.
pub(crate) fn or_bypass(advice: &Advice, names: &[String]) -> Advice {
    let mut remedies = advice.remedies().to_vec();
    remedies.push(Remedy::set(BYPASS, names.join(",")));
    Advice::with_remedies(advice, remedies)
}

/// Proposes `bypass_pdbs` for a PDB whose `owner` would undo a change. `other` is the owner's own way, or empty.
pub(crate) fn only_bypass(names: &[String], owner: &str, other: &str) -> Advice {
    let before = if other.is_empty() { "pass ".to_string() } else { format!("{other}, or pass ") };
    let after = format!(" to delete the pods one at a time; {owner} would undo a change to the PDB");
    Advice::new(&before, Remedy::set(BYPASS, names.join(",")), &after)
}

/// Returns the advice for a budget that releases none of its `expected` pods: it must spare one.
pub(crate) fn spare_one(budget: &PodDisruptionBudget, expected: i32, is_counted: bool) -> Advice {
    let spec = lowered(&budget.spec.clone().unwrap_or_default(), (expected - 1).max(0), expected, is_counted);
    let namespace = budget.metadata.namespace.as_deref().unwrap_or_default();
    for_the_run(&commands(vec![patch(namespace, api::name(&budget.metadata), &json!({ "spec": spec }))]))
}
