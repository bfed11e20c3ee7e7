//! The values that this process has taken for credentials, by their names or their forms. They are then masked anywhere, also
//! where nothing announces them. A later process learns them again from the stored plan and journal.

use std::collections::BTreeSet;
use std::sync::{PoisonError, RwLock};

use dsl::eval::parse_value;
use dsl::value::{Type, Value};
use engine::check::split_adopted;
use engine::event::Event;
use engine::plan::Plan;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::names::is_credential;
use super::replacements::{Replacements, encoded, printed};
use super::{MASK, Spans, json, positions, span};

static KNOWN: RwLock<Replacements> = RwLock::new(Replacements::new());

/// Default passwords that are also part of ordinary output.
const COMMON: &str = "password postgres kubernetes kube-system containerd prometheus rabbitmq keycloak database production \
                      rollback finished";

/// The characters that a URL encodes.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Returns the credentials in a value with this name.
pub fn in_value(name: &str, value: &Value) -> Vec<String> {
    match value {
        Value::Text(text) => {
            // `--set` gives a list as text.
            let list = text.starts_with('[').then(|| parse_value(text, &Type::List(Box::new(Type::Text))));
            match list {
                Some(Ok(list @ Value::List(_))) => in_value(name, &list),
                _ if is_credential(name, text) => vec![text.clone()],
                _ => positions(text).into_iter().map(|at| text[at].to_string()).collect(),
            }
        }
        Value::List(items) => {
            let singular = name.strip_suffix('s').filter(|_| !super::is_credential_name(name));
            items.iter().flat_map(|item| in_value(singular.unwrap_or(name), item)).collect()
        }
        Value::Record(fields) => fields.iter().flat_map(|(name, field)| in_value(name, field)).collect(),
        _ => Vec::new(),
    }
}

/// Returns whether a credential is unusual enough to be masked anywhere. Masking `admin` would garble other output, and
/// thereby reveal it.
pub fn is_distinctive(text: &str) -> bool {
    let is_plain = text.bytes().all(|c| c.is_ascii_lowercase()) || text.bytes().all(|c| c.is_ascii_digit());
    text.len() >= if is_plain { 8 } else { 6 }
        && !COMMON.split(' ').any(|word| word.eq_ignore_ascii_case(text))
}

/// Masks the credentials in a value from now on.
pub fn learn(name: &str, value: &Value) {
    for credential in in_value(name, value) {
        // The password of a login also appears without its user.
        let password =
            credential.split_once(':').map(|(_, rest)| rest).filter(|_| !is_credential(name, &credential));
        let parts = credential.lines().map(str::trim).chain(password).chain([credential.as_str()]);
        let mut known = KNOWN.write().unwrap_or_else(PoisonError::into_inner);
        for form in parts.filter(|part| is_distinctive(part)).flat_map(forms) {
            known.add(&form, MASK);
        }
    }
}

/// Does the same for a value that has no type yet.
pub fn learn_text(name: &str, text: &str) {
    learn(name, &Value::Text(text.to_string()));
}

/// Learns the credentials in a plan's parameters and steps.
pub fn learn_plan(plan: &Plan) {
    plan.params.iter().chain(&plan.readings).for_each(|(name, value)| learn(name, value));

    // Most steps repeat for each node.
    let mut texts = BTreeSet::from_iter(plan.values().filter_map(Value::as_text).map(|text| ("", text)));
    for step in &plan.steps {
        // In `ensure field "data.db_password" "..."`, one argument names the next.
        for (key, (name, value)) in step.args.values().zip(step.args.iter().skip(1)) {
            if name == "value" {
                texts.extend(key.as_text().zip(value.as_text()));
            }
        }
    }
    texts.into_iter().for_each(|(name, text)| learn_text(name.trim_end_matches(']'), text));
}

/// Learns the credentials that a run has received after its plan.
pub fn learn_event(event: &Event) {
    if let Event::SettingsChanged(new) = event {
        new.settings.iter().for_each(|(name, text)| learn_text(name, text));
    }
    if let Event::WorkFound { before, .. } = event
        && let Some(named) = split_adopted(before).0.get(OLD_CREDENTIAL)
    {
        learn("", named);
    }
}

/// The field of an undo state that holds a replaced credential, as a record with its name.
pub const OLD_CREDENTIAL: &str = "credential";

/// Returns the forms in which a text appears in output. A step quotes its command, in which a shell has quoted the text.
fn forms(text: &str) -> BTreeSet<String> {
    let url = utf8_percent_encode(text, RESERVED).to_string();
    let mut forms = BTreeSet::from([text.to_string()]);
    for _ in 0..2 {
        for form in forms.clone() {
            let debug = format!("{form:?}");
            forms.extend(printed(&form));
            forms.extend([debug[1..debug.len() - 1].to_string(), form.replace('"', "\\\"")]);
        }
    }
    forms.extend([url.replace("%20", "+"), url.replace("%2F", "/"), url]);
    forms.extend(encoded(text));
    forms
}

/// Returns the positions of the known credentials. Each lies within a line, and in JSON within a string value.
pub(super) fn find(text: &str) -> Spans {
    let known = KNOWN.read().unwrap_or_else(PoisonError::into_inner);
    if known.is_empty() { Spans::new() } else { search(&known, text) }
}

fn search(known: &Replacements, text: &str) -> Spans {
    let mut spans = Spans::new();
    for line in text.split('\n').map(str::trim_ascii) {
        let found = if json::is_json(line) {
            json::in_values(line, &|value| search(known, value))
        } else {
            known.find(line).map(|(start, end, _)| start..end).collect()
        };
        let offset = span(text, line).start;
        spans.extend(found.into_iter().map(|at| offset + at.start..offset + at.end));
    }
    spans
}
