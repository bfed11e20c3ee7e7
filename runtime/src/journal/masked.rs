//! Masks the files of a run for a pack, because older versions recognized fewer credentials. The data that a takeover needs
//! stays as it is.

use dsl::value::Value;
use engine::event::Event;
use engine::plan::Plan;
use serde_json::Value as Json;

use super::format::{digest, seal, unseal};
use super::{JournalError, JournalRecords};
use crate::credentials::{mask, mask_stdout};
use crate::logs::LogEntry;

/// The fields of events that only people read.
const MESSAGES: [&str; 11] =
    ["causes", "command", "failure", "hint", "now", "output", "reason", "text", "then", "warnings", "why"];

/// Masks a segment of the command log.
pub(super) fn commands(log: &str) -> Result<String, JournalError> {
    let mut masked = String::new();
    for line in log.lines() {
        match serde_json::from_str::<LogEntry>(line) {
            Ok(entry) => masked += &serde_json::to_string(&entry.masked()).map_err(JournalError::content)?,
            Err(_) => masked += &mask(line),
        }
        masked.push('\n');
    }
    Ok(masked)
}

/// Masks the messages of a journal, and renews the chain hashes from the first masked record on.
pub(super) fn journal(text: &str, records: &JournalRecords, plan: &Plan) -> Result<Vec<u8>, JournalError> {
    let mut lines = text.split_inclusive('\n');
    let mut masked = Vec::from(lines.next().unwrap_or_default());
    let mut chain = records.header.chain();
    for (line, (_, event)) in lines.zip(&records.events) {
        let Some((body, _)) = unseal(line.trim_end(), "chain") else { break };
        let original: Json = serde_json::from_str(&body).map_err(JournalError::content)?;
        let mut record = original.clone();
        mask_event(&mut record["event"], event, plan);

        let mut line = Vec::from(if record == original { body } else { record.to_string() });
        chain = digest(&chain, &line);
        seal(&mut line, "chain", &chain);
        masked.extend(line);
    }
    Ok(masked)
}

fn mask_event(fields: &mut Json, event: &Event, plan: &Plan) {
    for name in MESSAGES {
        if let Some(message) = fields.get_mut(name) {
            mask_strings(message, "");
        }
    }
    if let Event::StepDone { step, value: Value::Text(_), .. } = event
        && plan.step(*step).gives.is_none()
        && let Some(value) = fields.get_mut("value")
    {
        mask_strings(value, &plan.step(*step).text);
    }
}

fn mask_strings(json: &mut Json, command: &str) {
    match json {
        Json::String(text) => *text = mask_stdout(command, text),
        Json::Array(items) => items.iter_mut().for_each(|item| mask_strings(item, command)),
        Json::Object(fields) => fields.values_mut().for_each(|field| mask_strings(field, command)),
        Json::Null | Json::Bool(_) | Json::Number(_) => {}
    }
}
