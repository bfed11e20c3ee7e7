//! Converts the options with which a run has started. These files have no version.

use std::cell::LazyCell;

use dsl::former_names;
use engine::plan::Plan;
use serde_json::Value as Json;

use super::{current_setting, items, rename_fields, rename_text};

/// Converts a file in the directory of a run. The converted plan is loaded only if the file has a former name.
pub(crate) fn convert_options(file: &str, json: &mut Json, load_plan: impl FnOnce() -> Option<Plan>) {
    let plan = LazyCell::new(load_plan);
    let current =
        |name: &str| former_names::current(name).and_then(|_| current_setting(plan.as_ref()?, name));

    match file {
        "key.json" => rename_fields(json.get_mut("params"), current),
        "command.json" => {
            for field in ["set", "set_file"] {
                items(json.get_mut(field)).for_each(|pair| convert_pair(pair, current));
            }
            items(json.pointer_mut("/upgrade/options")).for_each(|name| rename_text(Some(name), current));
        }
        _ => {}
    }
}

fn convert_pair(pair: &mut Json, current: impl Fn(&str) -> Option<&'static str>) {
    let Some((name, value)) = pair.as_str().and_then(|pair| pair.split_once('=')) else { return };
    if let Some(name) = current(name) {
        *pair = format!("{name}={value}").into();
    } else if name == "turn_off" && value.contains("overlap") {
        let words = value.split(['[', ',', ' ', ']']).filter(|word| !["", "overlap"].contains(word));
        *pair = format!("turn_off=[{}]", Vec::from_iter(words).join(",")).into();
    }
}
