//! Converts version 1 of `plan.json`.

use std::collections::HashSet;

use dsl::former_names::{self, FORMER_NAMES};
use engine::plan::Plan;
use serde_json::{Value as Json, json};

use super::{arguments, current_argument, items, rename_fields, rename_text, sentences, verb_headers};

/// Converts the content of `plan.json`.
pub(crate) fn convert_plan(stored: &mut Json) {
    let own = own_names(stored);
    let Some(plan) = stored.get_mut("plan") else { return };
    let current = |name: &str| former_names::current(name).filter(|_| !own.contains(&name));

    for field in ["params", "origins", "takes"] {
        rename_fields(plan.get_mut(field), current);
    }
    rename_fields(plan.get_mut("applications"), former_names::current);
    if plan["applications"].is_null() {
        plan["applications"] = json!({ "recovery_timeout": 10 * 60_000 });
    }
    for scope in items(plan.get_mut("scopes")) {
        rename_text(scope.pointer_mut("/kind/task"), current);
    }
    if let Some(Json::Array(words)) = plan.pointer_mut("/params/turn_off/list") {
        words.retain(|word| word["word"] != "overlap");
    }

    // A copy of a shipped playbook declared this setting itself, and kup must still see its rollback window.
    if let Some(Json::Object(params)) = plan.get_mut("params")
        && let Some(window) = params.get("way_back").filter(|window| window["duration"].as_u64() > Some(0))
    {
        let window = window.clone();
        params.entry("rollback_window").or_insert(window);
    }

    let mut scripts = Vec::new();
    for (name, script) in plan.get_mut("scripts").and_then(Json::as_object_mut).into_iter().flatten() {
        *script = with_current_params(script.as_str().unwrap_or_default(), current).into();
        scripts.push(name.clone());
    }
    convert_calls(plan, &scripts);

    for step in items(plan.get_mut("steps")) {
        verb_headers::add_to_step(step);
        if let Some(note) = step.get_mut("work").and_then(|work| work.get_mut("done")) {
            convert_note(note);
            sentences::add_parts(note, &current);
        }
    }
}

/// Returns the former names that belong to the user's own parameters and tasks.
fn own_names(stored: &Json) -> Vec<&'static str> {
    let plan = &stored["plan"];
    let texts = stored["playbook"]["texts"].as_object().into_iter().flatten();
    let lines = texts.filter_map(|(_, text)| text.as_str()).flat_map(str::lines);
    // Only 0.10.0 listed them. `param harm: duration = harm` names kup's setting.
    let declared: Vec<&str> = lines
        .filter_map(|line| line.split('#').next()?.strip_prefix("param ")?.split_once(':'))
        .filter(|(name, rest)| !rest.trim_end().ends_with(&format!("= {}", name.trim())))
        .map(|(name, _)| name.trim())
        .collect();

    let is_own = |name: &&str| {
        let is_listed = plan["own_names"].as_array().is_some_and(|names| names.contains(&json!(name)));
        is_listed || declared.contains(name) || plan["scripts"].get(name).is_some()
    };
    FORMER_NAMES.into_iter().map(|(former, _)| former).filter(is_own).collect()
}

fn with_current_params(script: &str, current: impl Fn(&str) -> Option<&'static str>) -> String {
    const PARAMS: &str = "params.";
    let rename = |(index, rest): (usize, &str)| {
        let former =
            former_names::at_start(rest).filter(|(former, _)| index > 0 && current(former).is_some());
        former.map_or(rest.to_string(), |(former, current)| rest.replacen(former, current, 1))
    };
    Vec::from_iter(script.split(PARAMS).enumerate().map(rename)).join(PARAMS)
}

/// Converts the calls of built-in verbs in steps, `undo` blocks, hooks and questions.
fn convert_calls(json: &mut Json, scripts: &[String]) {
    if json["action"].as_str().is_some_and(|verb| !scripts.iter().any(|script| script == verb)) {
        convert_call(json);
    }
    match json {
        Json::Array(items) => items.iter_mut().for_each(|item| convert_calls(item, scripts)),
        Json::Object(fields) => fields.values_mut().for_each(|field| convert_calls(field, scripts)),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}

fn convert_call(call: &mut Json) {
    let mut text = call["text"].as_str().unwrap_or_default().to_string();
    for (former, current) in FORMER_NAMES {
        if call["action"] == former && text.starts_with(former) {
            text.replace_range(..former.len(), current);
        } else if call["args"].get(former).is_some() && current_argument(former).is_some() {
            text = text.replace(&format!(" {former}="), &format!(" {current}="));
        }
    }
    call["text"] = text.into();

    rename_text(call.get_mut("action"), former_names::current);
    for field in ["args", "later"] {
        rename_fields(call.get_mut(field), current_argument);
    }
    arguments::add_missing(call);
}

/// Gives a note its warnings and findings, which were left out if its sentence implied them.
fn convert_note(note: &mut Json) {
    if let Some(sentence) = note.as_str() {
        *note = json!({ "sentence": sentence, "warnings": sentences::warnings(sentence) });
    }
    if let Json::Object(fields) = note
        && !fields.contains_key("findings")
    {
        let warnings = fields.get("warnings").and_then(Json::as_array).into_iter().flatten();
        let findings = warnings.map(|text| json!({ "kind": "", "places": [], "text": text })).collect();
        fields.insert("findings".to_string(), findings);
    }
}

/// Returns a stored plan with the step keys that today's verbs give, for a comparison with a new plan.
pub fn with_current_keys(stored: &Plan, planned: &Plan) -> Plan {
    let mut plan = stored.clone();
    for (former, current) in FORMER_NAMES.into_iter().filter(|(former, _)| former.contains(' ')) {
        let [former, current] = [former, current].map(|verb| format!("/{}", verb.replace(' ', "-")));
        // A task of the user can still have the former name.
        if !planned.steps.iter().any(|step| step.key.contains(&former)) {
            plan.steps.iter_mut().for_each(|step| step.key = step.key.replace(&former, &current));
        }
    }

    // The stage `hops` has become the stages `control_plane`, `addons` and `workers`.
    let keys: HashSet<&str> = planned.steps.iter().map(|step| step.key.as_str()).collect();
    for step in plan.steps.iter_mut().filter(|step| !keys.contains(step.key.as_str())) {
        let Some(in_hop) = step.key.strip_prefix("hops/") else { continue };
        let rest = in_hop.split_once('/').map_or(in_hop, |(_, rest)| rest);
        // The downloads had the worker's first lane in the hop.
        let of_worker = rest.replacen("#2/", "/", 1);
        let moved =
            [format!("control_plane/{in_hop}"), format!("workers/{of_worker}"), format!("addons/{rest}")];
        if let Some(key) = moved.into_iter().find(|key| keys.contains(key.as_str())) {
            step.key = key;
        }
    }
    plan
}
