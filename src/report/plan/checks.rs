//! The section of a plan with its verdict, its warnings and its notes. Each point is whole, with what to do about it.

use indexmap::IndexSet;
use operations::one_line;
use operations::plan::issue::{PlanIssue, Topic};
use operations::wording::count;

use super::PlanView;
use super::impact::entry_lines;
use super::section::{Section, SectionLine};
use super::summary::PlanDepth;
use super::verdict::color;
use crate::style::{CYAN, DIM, GREEN, RED, RESET, YELLOW};

/// How many workloads a warning of the summary names.
const FEW_ENTRIES: usize = 3;

impl PlanView<'_> {
    /// Returns the verdict with all warnings and notes, the most urgent one first.
    pub(super) fn checks(&self, depth: PlanDepth, notes: &[String]) -> Section {
        let (blockers, warnings) = (self.review.issues.blockers(), self.review.issues.warnings());
        let mut section =
            Section::new("Checks", self.counted_verdict(blockers.len(), warnings.len(), notes.len()));

        // The findings that block the run follow the plan.
        let subjects: IndexSet<String> = blockers.iter().map(|why| one_line(&why.about)).collect();
        if depth >= PlanDepth::Details && !blockers.is_empty() {
            let text = format!("blocked by {}; see below", Vec::from_iter(subjects).join(", "));
            section.lines.push(SectionLine::Text(mark(RED, "✗"), text));
            for entry in blockers.iter().flat_map(entry_lines) {
                section.lines.push(SectionLine::Text("    ".to_string(), one_line(&entry)));
            }
        }

        for (at, warning) in warnings.iter().enumerate() {
            section.lines.extend(warning_lines(warning, depth));
            // Neighbours with the same advice share it.
            if !warning.fix.is_empty() && warnings.get(at + 1).is_none_or(|next| next.fix != warning.fix) {
                section.lines.push(SectionLine::Text(
                    "  ".to_string(),
                    format!("{CYAN}fix{RESET}: {}", one_line(&warning.fix)),
                ));
            }
        }
        for note in notes {
            section.lines.push(SectionLine::Text(mark(DIM, "-"), one_line(note)));
        }
        section
    }

    /// Returns the counts, and before them the verdict if it is bad news.
    fn counted_verdict(&self, blockers: usize, warnings: usize, notes: usize) -> String {
        let issues = &self.review.issues;
        let mut parts = Vec::new();
        if blockers > 0 || issues.warns_of(Topic::Overrun) || issues.warns_of(Topic::FailsNow) {
            parts.push(format!("{}{}{RESET}", color(issues), issues.verdict()));
        }
        if blockers > 0 {
            parts.push(format!("{RED}{blockers} failed{RESET}"));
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
}

fn mark(color: &str, symbol: &str) -> String {
    format!("{color}{symbol}{RESET} ")
}

/// Describes a warning, with the workloads that it is about.
fn warning_lines(warning: &PlanIssue, depth: PlanDepth) -> Vec<SectionLine> {
    // The text of a check names its subject.
    let mut text = if warning.topic == Topic::Check {
        warning.text.clone()
    } else {
        format!("{}: {}", warning.about, warning.text)
    };
    if depth < PlanDepth::Details && !warning.entries.is_empty() {
        text += &format!(" ({})", warning.entry_lines(FEW_ENTRIES).join("; "));
    }

    let mut lines = vec![SectionLine::Text(mark(YELLOW, "!"), one_line(&text))];
    if depth >= PlanDepth::Details {
        let more = entry_lines(warning).into_iter().chain(warning.output.lines().map(str::to_string));
        lines.extend(more.map(|text| SectionLine::Text("    ".to_string(), one_line(&text))));
    }
    lines
}
