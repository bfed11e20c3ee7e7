//! The details of a plan: the verdict and what to do about it; the impact, the duration and the way back; and then one block for each
//! kind of node.

use dsl::value::Value;
use engine::plan::{self, Work};
use engine::problem::Accepted;
use indexmap::IndexSet;
use operations::plan::reasons::{Entry, Reason, Topic, most_urgent};
use operations::plan::way_back::RUN;
use operations::plan::{drain_problems, laws};
use operations::wording::{count, first_of};
use operations::{one_line, printable};

use super::impact::{application_lines, interruptions};
use super::node_kinds::NodeKind;
use super::verdict::color;
use super::{PlanView, node_kinds};
use crate::layout::Layout;
use crate::style::{BOLD, CYAN, RESET};

/// How many warnings and applications the details have, unless the user asks for all steps.
const SHOWN: usize = 6;

/// The same for the entries of a warning.
const ENTRIES_SHOWN: usize = 8;

/// The width at which a list continues on the next line, unless the terminal is narrower.
const WIDTH: usize = 110;

impl PlanView<'_> {
    /// Returns the title, the verdict and the warnings. The findings that block the run follow on stderr.
    pub(crate) fn verdict_and_warnings(&self, is_whole: bool) -> String {
        let plan = &self.planned.plan;
        let mut lines = self.title_lines();
        lines.extend(self.verdict_lines(is_whole));

        // These have their own lines on stderr.
        let mut warnings = self.verdict.warnings.clone();
        warnings.retain(|warning| !matches!(warning.topic, Topic::FailsNow | Topic::Overrun | Topic::Other));
        let (shown, more) = most_urgent(&warnings, if is_whole { usize::MAX } else { SHOWN });
        for warning in shown {
            lines.extend(warning_lines(warning, is_whole));
        }
        if !more.is_empty() {
            lines.push(format!("  - {}; `kup plan --steps` shows all", count(more.len(), "more warning")));
        }

        for note in laws::notes(plan, &self.request.sources) {
            lines.push(format!("  - {}", one_line(&note)));
        }
        lines.join("\n")
    }

    /// Returns the title, and below it the parameters and the other choices of the user.
    fn title_lines(&self) -> Vec<String> {
        let plan = &self.planned.plan;
        let mut lines = vec![format!("plan: {}", one_line(&plan.title))];
        if let Some(status) = self.status() {
            lines.push(printable(status).to_string());
        }

        let params = plan::params(plan);
        if !params.is_empty() {
            lines.push(format!("  {}", one_line(&params)));
        }
        for choice in self.choices() {
            lines.push(format!("  {}", one_line(&choice)));
        }
        lines
    }

    /// Returns the verdict, and what blocks the run.
    fn verdict_lines(&self, is_whole: bool) -> Vec<String> {
        let verdict = self.verdict;
        let mut lines = vec![format!("\n{BOLD}verdict{RESET}: {}{}{RESET}", color(verdict), verdict.text())];

        let blockers: IndexSet<String> = verdict.blockers.iter().map(|why| one_line(&why.about)).collect();
        if !blockers.is_empty() {
            lines.push(format!("  - blocked by {}; the details follow", first_of(&Vec::from_iter(blockers))));
        }

        // The details on stderr have only the first entries.
        if is_whole {
            for entry in verdict.blockers.iter().flat_map(|blocker| &blocker.entries) {
                lines.push(format!("      {}", one_line(&entry.line())));
            }
        }
        lines
    }

    /// Returns the details that follow the findings: the impact, the duration, the way back and the steps. With `is_whole`, it lists
    /// each step, and otherwise sums them up for each kind of node.
    pub(crate) fn review(&self, is_whole: bool) -> String {
        let planned = self.planned;
        let mut impact =
            application_lines(&planned.drains.applications, if is_whole { usize::MAX } else { SHOWN });
        impact.extend(interruptions(planned));
        impact.extend(planned.drains.order.as_ref().map(drain_problems::order_line));

        let mut blocks = Vec::new();
        if !impact.is_empty() {
            blocks.push(block("impact", "", &impact));
        }
        blocks.extend(self.duration(is_whole));
        if planned.plan.has_work() {
            blocks.push(self.way_back());
        }

        if is_whole {
            blocks.push(self.steps());
        } else {
            let kinds: Vec<String> =
                node_kinds::all(planned).iter().map(|kind| node_block(kind, self.list_width())).collect();
            if !kinds.is_empty() {
                blocks.push(kinds.join("\n"));
            }
        }

        let mut last = stdlib::tables::Tables::in_use().notes();
        last.push(self.counts() + if is_whole { "" } else { "; `kup plan --steps` shows each step" });
        blocks.push(printable(&last.join("\n")).to_string());
        format!("\n{}", blocks.join("\n\n"))
    }

    /// Returns the width of a list, without the indent of its block.
    fn list_width(&self) -> usize {
        WIDTH.min(self.layout.width().saturating_sub(2))
    }

    /// Returns what the user has chosen for this run, besides the parameters.
    pub(super) fn choices(&self) -> Vec<String> {
        let plan = &self.planned.plan;
        let inventory = &self.planned.session.inventory;
        let mut lines = Vec::new();
        lines.extend(plan::own_values(plan));
        lines.extend(plan.accepted.iter().map(accepted));

        if !inventory.excluded.is_empty() {
            lines.push(format!("left out: {}", inventory.excluded.join(", ")));
        }
        if !inventory.only.is_empty() {
            lines.push(format!("only for {}", inventory.only.join(", ")));
        }

        let hooks: IndexSet<String> = plan.hooks.iter().map(|hook| format!("on {}", hook.text)).collect();
        if !hooks.is_empty() {
            lines.push(format!("hooks: {}", first_of(&Vec::from_iter(hooks))));
        }
        lines
    }

    fn duration(&self, is_whole: bool) -> Option<String> {
        let times = self.planned.times.as_ref()?;
        let mut lines = Vec::from_iter(times.parts());

        let mut stages = Vec::new();
        for stage in &times.stages {
            if is_whole || stage.takes.time >= 60_000 {
                stages.push(format!("{} {}", stage.name, stage.takes.text()));
            }
        }
        if stages.len() > 1 {
            lines.extend(wrapped("stages: ", &stages, self.list_width()));
        }

        lines.extend(times.not_included());
        lines.extend(times.wait_for_windows());
        if let Some(asks) = self.planned.plan.approval_count() {
            lines.push(format!("the run also waits for approvals: it {asks}"));
        }
        lines.extend(if is_whole { Some(times.explanation()) } else { times.measured_by() });
        Some(block("duration", &times.with_range(), &lines))
    }

    fn way_back(&self) -> String {
        let phases = self.afterwards().phases();
        let mut lines = Vec::new();
        for phase in &phases {
            let when = &phase.when;
            // A terminal wraps lines, but never between backticks.
            let quote = if self.layout == Layout::UNLIMITED { "" } else { "`" };
            lines.push(match phase.command.as_ref().map(|command| format!("{quote}{command}{quote}")) {
                Some(command) if phase.is_new_run || phase.loses.is_empty() => format!("{when}: {command}"),
                Some(command) => format!("{when}: {command}; {}", phase.loses),
                None => format!("{when}: no way back: {}", phase.loses),
            });
        }

        if phases.len() > 1 && self.planned.plan.params.get("way_back") == Some(&Value::Duration(0)) {
            lines.push("with `--set way_back=7d`, `kup rollback` undoes a minor upgrade for 7 days: `kup doc way-back`".into());
        }

        let has_id = self.args.sim.is_some() && phases.iter().any(|phase| phase.is_new_run);
        let head = if has_id { format!("({RUN} is the ID of the run)") } else { String::new() };
        block("way back", &head, &lines)
    }

    /// Counts the checks that have passed.
    pub(super) fn passed_checks(&self) -> usize {
        let steps = self.planned.plan.steps.iter();
        steps.filter(|step| !step.can_change() && matches!(step.work, Work::Done(_))).count()
    }

    /// Counts the steps.
    pub(super) fn counts(&self) -> String {
        let plan = &self.planned.plan;
        let certain = plan.changes();
        let most = plan.steps.iter().filter(|step| step.changes()).count();
        // During the run, a `when` decides about the changes that are not certain.
        let mut text =
            if certain == most { count(most, "change") } else { format!("{certain} to {most} changes") };

        let done = plan.steps.iter().filter(|step| step.was_done()).count();
        if done > 0 {
            text += &format!(", {done} done already");
        }
        let passed = self.passed_checks();
        if passed > 0 {
            text += &format!(", {} passed", count(passed, "check"));
        }
        text
    }
}

/// Describes a warning, with its entries and what to do.
fn warning_lines(warning: &Reason, is_whole: bool) -> Vec<String> {
    let entries = if is_whole {
        warning.entries.iter().map(Entry::line).collect()
    } else {
        warning.entry_lines(ENTRIES_SHOWN)
    };

    let mut lines = vec![format!("  - {}: {}", one_line(&warning.about), one_line(&warning.text))];
    lines.extend(entries.iter().map(|entry| format!("      {}", one_line(entry))));
    if !warning.fix.is_empty() {
        lines.push(format!("    {CYAN}to do{RESET}: {}", one_line(&warning.fix)));
    }
    lines
}

/// Describes a finding that a person has accepted.
pub(super) fn accepted(Accepted { finding, by, why, found }: &Accepted) -> String {
    format!("accepted: {finding} by {by}: {why}{}", if *found { "" } else { "; no check reports it now" })
}

fn node_block(kind: &NodeKind, width: usize) -> String {
    let steps = wrapped("steps: ", &kind.steps, width);
    let is_one_line = kind.nodes.is_empty() && kind.order.is_empty() && steps.len() == 1;
    if is_one_line {
        block(kind.name, &kind.steps.join("; "), &[])
    } else {
        block(kind.name, &kind.nodes, &[kind.order.clone(), steps].concat())
    }
}

/// Returns a heading with its indented lines. All texts are escaped.
fn block(name: &str, head: &str, lines: &[String]) -> String {
    let head = format!("{BOLD}{name}{RESET}: {}", one_line(head));
    let lines: String = lines.iter().map(|line| format!("\n  {}", printable(line))).collect();
    format!("{}{lines}", head.trim_end())
}

/// Lists items after a label, and continues below the first one.
fn wrapped(label: &str, items: &[String], width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for item in items.iter().map(|item| one_line(item)) {
        match lines.last_mut() {
            None => lines.push(format!("{label}{item}")),
            Some(line) if line.chars().count() + item.chars().count() + 5 <= width => {
                *line += &format!("; {item}")
            }
            Some(line) => {
                line.push(';');
                lines.push(format!("{}{item}", " ".repeat(label.len())));
            }
        }
    }
    lines
}
