//! The section of a plan with its verdict, its warnings and its notes. Each point is whole, with what to do about it.

use indexmap::IndexSet;
use operations::one_line;
use operations::plan::reasons::{Affected, Concern, Topic};
use operations::wording::count;

use super::PlanView;
use super::section::{Line, Section};
use super::summary::Depth;
use super::verdict::color;
use crate::style::{CYAN, DIM, GREEN, RED, RESET, YELLOW};

/// How many workloads a warning of the summary names.
const FEW_ENTRIES: usize = 3;

/// Returns whether a pipe gets a warning on stderr, where its line has a fixed first word, and not in the plan.
pub(crate) fn has_own_line(warning: &Concern) -> bool {
    matches!(warning.topic, Topic::FailsNow | Topic::Overrun | Topic::Risk | Topic::Law | Topic::Other)
}

impl PlanView<'_> {
    /// Returns the verdict with all warnings and notes, the most urgent one first.
    pub(super) fn checks(&self, depth: Depth, notes: &[String]) -> Section {
        let mut warnings: Vec<&Concern> = self.verdict.warnings.iter().collect();
        if self.is_plain {
            warnings.retain(|warning| !has_own_line(warning));
        }
        let mut section = Section::new("Checks", self.counted_verdict(warnings.len(), notes.len()));

        // The findings that block the run follow the plan.
        let blockers: IndexSet<String> =
            self.verdict.blockers.iter().map(|why| one_line(&why.about)).collect();
        if depth >= Depth::Details && !blockers.is_empty() {
            let text = format!("blocked by {}; see below", Vec::from_iter(blockers).join(", "));
            section.lines.push(Line::Text(self.mark(RED, "✗"), text));
            for entry in self.verdict.blockers.iter().flat_map(|blocker| &blocker.entries) {
                section.lines.push(Line::Text("    ".to_string(), one_line(&entry.line())));
            }
        }

        let fix_label = if self.is_plain { "to do" } else { "fix" };
        for (at, warning) in warnings.iter().enumerate() {
            section.lines.extend(self.warning_lines(warning, depth));
            // Neighbours with the same advice share it.
            if !warning.fix.is_empty() && warnings.get(at + 1).is_none_or(|next| next.fix != warning.fix) {
                section.lines.push(Line::Text(
                    "  ".to_string(),
                    format!("{CYAN}{fix_label}{RESET}: {}", one_line(&warning.fix)),
                ));
            }
        }
        for note in notes {
            section.lines.push(Line::Text(self.mark(DIM, "-"), one_line(note)));
        }
        section
    }

    /// Returns the counts, and before them the verdict if it is bad news. A pipe always gets the verdict, and only this.
    fn counted_verdict(&self, warnings: usize, notes: usize) -> String {
        let verdict = self.verdict;
        let word = format!("{}{}{RESET}", color(verdict), verdict.text());
        if self.is_plain {
            return word;
        }

        let mut parts = Vec::new();
        let fails_now = !verdict.warnings_about(Topic::FailsNow).is_empty();
        if verdict.is_blocked() || verdict.overrun.is_some() || fails_now {
            parts.push(word);
        }
        if verdict.is_blocked() {
            parts.push(format!("{RED}{} failed{RESET}", verdict.blockers.len()));
        }
        if self.passed_checks() > 0 {
            parts.push(format!("{GREEN}{} passed{RESET}", self.passed_checks()));
        }
        if warnings > 0 {
            parts.push(format!("{YELLOW}{}{RESET}", count(warnings, "warning")));
        }
        if notes > 0 {
            parts.push(count(notes, "note"));
        }
        parts.join(", ")
    }

    fn mark(&self, color: &str, symbol: &str) -> String {
        if self.is_plain { "- ".to_string() } else { format!("{color}{symbol}{RESET} ") }
    }

    /// Describes a warning, with the workloads that it is about.
    fn warning_lines(&self, warning: &Concern, depth: Depth) -> Vec<Line> {
        // The text of a check names its subject.
        let mut text = if warning.topic == Topic::Check && !self.is_plain {
            warning.text.clone()
        } else {
            format!("{}: {}", warning.about, warning.text)
        };
        if depth < Depth::Details && !warning.entries.is_empty() {
            text += &format!(" ({})", warning.entry_lines(FEW_ENTRIES).join("; "));
        }

        let mut lines = vec![Line::Text(self.mark(YELLOW, "!"), one_line(&text))];
        if depth >= Depth::Details {
            let more =
                warning.entries.iter().map(Affected::line).chain(warning.output.lines().map(str::to_string));
            lines.extend(more.map(|text| Line::Text("    ".to_string(), one_line(&text))));
        }
        lines
    }
}
