//! Converts the events of journal records without a version.

use dsl::former_names;
use engine::event::Event;
use engine::excluded_nodes::KUP;
use engine::plan::{Plan, StepId};
use engine::problem::RootCause;
use serde_json::{Value as Json, json};

use super::{current_argument, current_setting, items, rename_fields, rename_text, sentences};

const SIGNALS: [&str; 3] = ["Ctrl-C", "SIGTERM", "the terminal's hang-up"];

/// Converts an event of the run with this converted plan. `earlier` are the events before it.
pub(crate) fn convert_event(event: &mut Json, plan: &Plan, earlier: &[(u64, Event)]) {
    match event["type"].as_str().unwrap_or_default() {
        "step_waiting" if event.get("causes").is_none() => split_reason(event),
        "step_done" if event.get("warnings").is_none() => {
            event["warnings"] =
                json!(sentences::warnings(event["value"]["text"].as_str().unwrap_or_default()));
        }
        "step_waived" if event["by"] == KUP && event.get("gone").is_none() => add_gone_node(event, plan),
        "settings_changed" => rename_settings(event, plan),
        "work_began" => convert_handle(event, plan),
        "step_failed" | "undo_failed" if event["failure"].get("culprit").is_none() => {
            event["failure"]["culprit"] = json!(root_cause(event, plan));
        }
        "stopping" if event.get("cause").is_none() && SIGNALS.iter().any(|name| event["by"] == *name) => {
            event["then"] = "pause".into();
            event["cause"] = "signal".into();
        }
        "run_finished" if event["outcome"] == "paused" && is_aborted(earlier) => {
            event["outcome"] = "failed".into();
        }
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

fn convert_handle(event: &mut Json, plan: &Plan) {
    match step_with_key(plan, &event["step"]).map(|id| plan.step(id).action.as_str()) {
        // The verb has nothing to poll anymore. Without a handle, a resume starts it again.
        Some("leave service") => {
            let (step, attempt) = (&event["step"], &event["attempt"]);
            *event = json!({ "type": "step_waiting", "step": step, "attempt": attempt, "reason": "" });
        }
        Some("drain") => items(event.pointer_mut("/handle/record/pods/list")).for_each(convert_drained_pod),
        _ => {}
    }
}

fn convert_drained_pod(pod: &mut Json) {
    let Some(fields) = pod.get("record") else { return };
    let [namespace, name, uid, why] =
        ["ns", "name", "uid", "why"].map(|field| fields[field]["text"].as_str().unwrap_or_default());
    let (evicted, retry) = (&fields["evicted"]["bool"], &fields["retry"]["number"]);
    *pod = json!({ "text": format!("{namespace}/{name}/{uid}/{evicted}/{retry}/{why}") });
}

/// Blames the node of the step, or else the first node in the message.
fn root_cause(event: &Json, plan: &Plan) -> RootCause {
    let own = step_with_key(plan, &event["step"]).and_then(|id| plan.step(id).node.as_deref());
    let message = event["failure"]["message"].as_str().unwrap_or_default();
    let mut words = message.split(|c: char| !c.is_ascii_alphanumeric() && !"-.".contains(c));
    let is_node = |word: &&str| plan.steps.iter().any(|step| step.node.as_deref() == Some(*word));
    own.or_else(|| words.find(is_node)).map_or_else(RootCause::cluster, RootCause::node)
}

/// An aborted run that was interrupted used to end with a pause.
fn is_aborted(earlier: &[(u64, Event)]) -> bool {
    earlier.iter().any(|(_, event)| matches!(event, Event::RunAborted { .. }))
        && !earlier.iter().any(|(_, event)| matches!(event, Event::RollbackStarted { .. }))
}

fn step_with_key(plan: &Plan, key: &Json) -> Option<StepId> {
    plan.ids().find(|id| *key == plan.step(*id).key)
}
