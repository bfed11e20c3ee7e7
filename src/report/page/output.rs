//! The output of each failed step, from the command log.

use std::fmt::Write;

use dsl::printed;
use engine::plan::StepId;
use indexmap::IndexMap;
use operations::plan::names::step_name;
use operations::record::run_record::RunRecord;
use runtime::logs::{EntryKind, Reader};

use super::{line, text};
use crate::report::logs::entry_text;

/// Writes the section, if a step has failed.
pub(super) fn of_failed_steps(out: &mut String, saved: &RunRecord) {
    let mut failed: IndexMap<StepId, &str> = IndexMap::new();
    for (id, attempt) in saved.summary().failed_attempts() {
        if attempt.attempt.is_last() {
            failed.insert(id, &attempt.failure.output);
        }
    }
    if failed.is_empty() {
        return;
    }

    out.push_str("<section>\n<h2>Output of failed steps</h2>\n");
    let entries = Reader::new(saved.folder.path()).read_new().unwrap_or_else(|error| {
        let _ = writeln!(out, "<p class=\"notice\">cannot read the log: {}</p>", line(&error.to_string()));
        Vec::new()
    });
    if let Some(gap) = entries.iter().find(|entry| entry.kind == EntryKind::Gap) {
        let _ = writeln!(out, "<p class=\"notice\">{}</p>", line(&gap.text));
    }

    let mut by_step: IndexMap<&str, Vec<String>> = IndexMap::new();
    for id in failed.keys() {
        by_step.insert(&saved.plan().step(*id).key, Vec::new());
    }
    for entry in &entries {
        if let Some(texts) = entry.step.as_deref().and_then(|key| by_step.get_mut(key)) {
            texts.push(printed::printable(&entry_text(entry)));
        }
    }

    for ((id, last_lines), texts) in failed.iter().zip(by_step.values()) {
        // Without a log, for example on another machine, the journal still has the last lines.
        let output = if texts.is_empty() { last_lines.to_string() } else { texts.join("\n") };
        let name = line(&step_name(saved.plan(), *id));
        let _ = writeln!(
            out,
            "<details open><summary>{name}</summary>\n<pre class=\"output\">{}</pre></details>",
            text(&output)
        );
    }
    out.push_str("</section>\n");
}
