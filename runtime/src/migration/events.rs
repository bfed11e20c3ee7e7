//! Converts the events of journal records without a version.

use dsl::former_names;
use engine::excluded_nodes::KUP;
use engine::plan::{Plan, StepId};
use serde_json::{Value as Json, json};

use super::{current_argument, current_setting, items, rename_fields, rename_text, sentences};

/// Converts an event of the run with this converted plan.
pub(crate) fn convert_event(event: &mut Json, plan: &Plan) {
    match event["type"].as_str().unwrap_or_default() {
        "step_waiting" if event.get("causes").is_none() => split_reason(event),
        "step_done" if event.get("warnings").is_none() => {
            event["warnings"] =
                json!(sentences::warnings(event["value"]["text"].as_str().unwrap_or_default()));
        }
        "step_waived" if event["by"] == KUP && event.get("gone").is_none() => add_gone_node(event, plan),
        "settings_changed" => rename_settings(event, plan),
        _ => {}
    }
    sentences::add_parts(event, &|name| current_setting(plan, name));
}

fn split_reason(event: &mut Json) {
    let reason = event["reason"].as_str().unwrap_or_default().to_string();
    if reason.starts_with("another drain") {
        event["awaited"] = "another_drain".into();
    }
    event["causes"] = json!(sentences::causes(&reason));
}

/// The reason began with the node that had left the cluster.
fn add_gone_node(event: &mut Json, plan: &Plan) {
    let first_word = event["why"].as_str().and_then(|why| why.split(' ').next());
    let step = step_with_key(plan, &event["step"]);
    if let Some(node) = step.and_then(|step| plan.nodes_of(step).find(|node| Some(*node) == first_word)) {
        event["gone"] = node.into();
    }
}

fn rename_settings(event: &mut Json, plan: &Plan) {
    for field in ["/settings", "/was", "/edits/params"] {
        rename_fields(event.pointer_mut(field), |name| current_setting(plan, name));
    }
    rename_fields(event.pointer_mut("/edits/applications"), former_names::current);

    for edit in items(event.pointer_mut("/edits/steps")) {
        let Some(step) = step_with_key(plan, &edit["steps"][0]).map(|id| plan.step(id)) else { continue };
        if !plan.scripts.contains_key(&step.action) {
            rename_text(edit.pointer_mut("/set/argument/name"), current_argument);
        }
    }
}

fn step_with_key(plan: &Plan, key: &Json) -> Option<StepId> {
    plan.ids().find(|id| *key == plan.step(*id).key)
}
