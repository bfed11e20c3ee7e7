//! The output of each failed step, from the command log.

use dsl::printed;
use engine::plan::StepId;
use indexmap::IndexMap;
use maud::{Html, html};
use operations::plan::names::step_name;
use operations::record::run_record::RunRecord;
use operations::{one_line, printable};
use runtime::logs::{EntryKind, LogReader};

use super::section;
use crate::report::logs::entry_text;

/// Renders the section, if a step has failed.
pub(super) fn of_failed_steps(saved: &RunRecord) -> Html {
    let mut failed: IndexMap<StepId, &str> = IndexMap::new();
    for (id, attempt) in saved.summary().failed_attempts() {
        if attempt.attempt.is_last() {
            failed.insert(id, &attempt.failure.output);
        }
    }
    if failed.is_empty() {
        return Html::default();
    }

    let mut notices = Vec::new();
    let entries = LogReader::new(saved.folder.path()).read_new().unwrap_or_else(|error| {
        notices.push(format!("cannot read the log: {error}"));
        Vec::new()
    });
    notices.extend(entries.iter().find(|entry| entry.kind == EntryKind::Gap).map(|gap| gap.text.clone()));

    let mut by_step: IndexMap<&str, Vec<String>> = IndexMap::new();
    for id in failed.keys() {
        by_step.insert(&saved.plan().step(*id).key, Vec::new());
    }
    for entry in &entries {
        if let Some(texts) = entry.step.as_deref().and_then(|key| by_step.get_mut(key)) {
            texts.push(printed::printable(&entry_text(entry)));
        }
    }

    let content = html! {
        @for notice in &notices { p class="notice" { (one_line(notice)) } "\n" }
        @for ((id, last_lines), texts) in failed.iter().zip(by_step.values()) {
            // Without a log, for example on another machine, the journal still has the last lines.
            @let output = if texts.is_empty() { last_lines.to_string() } else { texts.join("\n") };
            details open {
                summary { (one_line(&step_name(saved.plan(), *id))) } "\n"
                pre class="output" { (printable(&output)) }
            } "\n"
        }
    };
    section("Output of failed steps", content)
}
