//! Describes laws to users: the diagnostic of a broken law, the laws that a playbook lifts with `allow`, and the lines
//! that kup cannot judge.

use dsl::diagnostic::{Diagnostic, Severity};
use dsl::source::Sources;
use dsl::wording::first_of;
use engine::law::{self, Law, Violation};
use engine::plan::{Plan, Step, StepId};
use indexmap::IndexSet;

use crate::library::shipped;
use crate::one_line;
use crate::playbook::position::{SourcePosition, place};

/// The number of lines that a plan lists. The others are only counted.
const LISTED: usize = 5;

/// Returns whether a plan that breaks the law cannot run. Without an undo, only a rollback is impossible.
pub fn forbids_run(law: Law) -> bool {
    law != Law::UndoOrSaySo
}

/// Returns the diagnostic of a broken law, at its line in the playbook.
pub fn diagnostic(plan: &Plan, violation: &Violation) -> Diagnostic {
    let Violation { law, step, text, schedule, fix } = violation;
    let mut hints = vec![format!("law: {} - {}", law.name(), law.sentence())];
    if !schedule.is_empty() {
        hints.push(format!("schedule: {}", schedule.join("\n")));
    }
    if !fix.is_empty() {
        hints.push(fix.clone());
    }
    Diagnostic {
        code: law.code(),
        severity: if forbids_run(*law) { Severity::Error } else { Severity::Warning },
        message: text.clone(),
        span: Some(plan.step(*step).span),
        label: String::new(),
        hints,
        patch: None,
    }
}

/// Returns the laws that the playbook lifts with `allow`, each with its reason.
pub fn allowed(plan: &Plan) -> IndexSet<(&str, &str)> {
    let all = plan.steps.iter().flat_map(Step::lifted_laws);
    all.map(|(law, why)| (law.as_str(), why.as_str())).collect()
}

/// Returns whether a playbook is a part of kup.
pub fn is_shipped(sources: &Sources) -> bool {
    let is_own = |path: &str| shipped::text(path).is_none() || shipped::extension(path).is_some();
    !sources.is_empty() && !sources.files().any(|file| is_own(sources.path(file)))
}

/// Returns what a plan must say about its laws: those that the playbook lifts, and the lines that kup cannot judge. This is
/// known for a shipped playbook, so its plan says nothing.
pub fn notes(plan: &Plan, sources: &Sources) -> Vec<String> {
    if is_shipped(sources) {
        return Vec::new();
    }
    let mut notes = Vec::new();
    for (law, why) in allowed(plan) {
        let written = if law == Law::UndoOrSaySo.name() { "no-undo" } else { law };
        notes.push(format!("allowed: {written}: {}", one_line(why)));
    }

    let unjudged = law::unjudged(plan);
    let line = |id: &StepId| {
        let SourcePosition { file, line, .. } = place(sources, plan.step(*id).span);
        format!("{}:{line}", one_line(&file))
    };
    if !unjudged.is_empty() {
        let lines = first_of(&Vec::from_iter(unjudged.iter().map(line)), LISTED);
        notes.push(format!(
            "safety rules cannot verify arbitrary commands: {lines}; test them against faults with `kup rehearse`"
        ));
    }
    notes
}

/// Returns the label and the text of a hint of a diagnostic, if it describes a broken law: `schedule: w1: drain`.
pub fn labelled(hint: &str) -> Option<(&str, &str)> {
    hint.split_once(": ").filter(|(label, _)| matches!(*label, "law" | "schedule" | "example"))
}

#[cfg(test)]
mod tests {
    use dsl::explanation::explanations;
    use expect_test::expect_file;

    use super::*;

    #[test]
    fn each_law_has_a_page_with_its_name() {
        let pages = explanations().iter().filter(|page| page.code.starts_with("K08"));
        let pages: Vec<_> = pages.map(|page| (page.code, page.title())).collect();
        assert_eq!(pages, Law::ALL.map(|law| (law.code(), law.name())));
    }

    #[test]
    fn the_reference_lists_all_laws() {
        const TABLE: &str = "| law | what it requires | code |\n| --- | --- | --- |\n";
        let (before, rest) = include_str!("../../../dsl/reference.md").split_once(TABLE).unwrap();
        let after = &rest[rest.find("\n\n").unwrap() + 1..];
        let row = |law: Law| format!("| `{}` | {} | {} |\n", law.name(), law.sentence(), law.code());
        let rows: String = Law::ALL.map(row).concat();
        expect_file!["../../../dsl/reference.md"].assert_eq(&format!("{before}{TABLE}{rows}{after}"));
    }
}
