//! Finds the causes, warnings and remedies in the sentences of versions that stored nothing else.

use engine::problem::{ParamValues, Remedy};
use serde_json::{Value as Json, json};

use super::{items, rename_fields, rename_text};

const BECAUSE: &str = " <- ";
const TIMED_OUT: &str = "timed out after ";

/// The examples in the hints of kup 0.5.0 and older that look like values.
const EXAMPLES: [&str; 2] = ["e.g. `--set from=cp2`", "`--set mirror=https://mirror.example/release`"];

/// Completes each failure and each hint in a value. `current` renames the settings in remedies.
pub(super) fn add_parts(json: &mut Json, current: &dyn Fn(&str) -> Option<&'static str>) {
    if json["class"].is_string()
        && let Some(message) = json["message"].as_str().map(str::to_string)
    {
        if json.get("causes").is_none() {
            json["causes"] = json!(failure_causes(&message));
        }
        if message.starts_with(TIMED_OUT) {
            json["timed_out"] = true.into();
        }
    }

    if let Some(hint) = json["hint"].as_str().filter(|_| json.get("remedies").is_none()) {
        json["remedies"] = json!(remedies_in(hint));
    }
    for remedy in items(json.get_mut("remedies")).filter(|remedy| remedy["type"].is_string()) {
        rename_text(remedy.get_mut("param"), current);
        rename_fields(remedy.get_mut("set"), current);
    }

    match json {
        Json::Array(items) => items.iter_mut().for_each(|item| add_parts(item, current)),
        Json::Object(fields) => fields.values_mut().for_each(|field| add_parts(field, current)),
        Json::Null | Json::Bool(_) | Json::Number(_) | Json::String(_) => {}
    }
}

pub(super) fn warnings(note: &str) -> Vec<&str> {
    note.split("; warning: ").skip(1).collect()
}

pub(super) fn causes(reason: &str) -> Vec<&str> {
    reason.split(BECAUSE).skip(1).collect()
}

fn failure_causes(message: &str) -> Vec<&str> {
    let is_timeout = [TIMED_OUT, "no end after "].iter().any(|start| message.starts_with(start));
    match message.split_once(", waiting for ").filter(|_| is_timeout) {
        Some((_, awaited)) => awaited.split(BECAUSE).collect(),
        None => causes(message),
    }
}

/// Returns the remedies that a hint names. A user's copy of an older table also has only the sentence.
pub fn remedies_in(hint: &str) -> Vec<Remedy> {
    let text = EXAMPLES.iter().fold(hint.to_string(), |text, example| text.replace(example, ""));
    let mut remedies: Vec<Remedy> =
        values(&text).iter().map(|(name, value)| Remedy::set(name, value)).collect();

    for command in text.split("`kup ").skip(1).filter_map(|rest| Some(rest.split_once('`')?.0)) {
        match command.split(' ').collect::<Vec<&str>>().as_slice() {
            ["retry", ..] => remedies.push(Remedy::RETRY),
            ["skip", ..] => remedies.push(Remedy::SKIP),
            ["run", playbook, options @ ..] => {
                let excluded = options.windows(2).filter(|pair| pair[0] == "--without");
                let without = excluded.map(|pair| pair[1].to_string()).collect();
                remedies.push(Remedy::Run { playbook: playbook.to_string(), set: values(command), without });
            }
            _ => {}
        }
    }
    remedies
}

/// Returns the pairs `name=value`, without placeholders such as `FILE`. A hint begins with its safest value for a name.
fn values(text: &str) -> ParamValues {
    let mut values = ParamValues::new();
    for word in text.split(|c: char| c.is_whitespace() || "`,;()".contains(c)) {
        // The address of a mirror ends with a colon.
        let word =
            if word.contains("://") { word.trim_end_matches('.') } else { word.trim_end_matches(['.', ':']) };
        if let Some((name, value)) = word.split_once('=')
            && !value.trim_matches(['[', ']']).chars().all(|c| c.is_ascii_uppercase())
        {
            values.entry(name.to_string()).or_insert_with(|| value.to_string());
        }
    }
    values
}
