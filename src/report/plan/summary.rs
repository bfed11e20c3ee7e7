//! The one layout of a plan: its stages, its checks, its impact, its duration and its rollback. The details have all of it. The
//! summary has every warning and note too, but shortens the lists of nodes and workloads.

use dsl::value::Value;
use dsl::wording::and_more;
use engine::inventory::Inventory;
use engine::plan;
use indexmap::IndexSet;
use operations::one_line;
use operations::plan::rollback_options::{RUN, end_of_rollback};
use operations::record::cluster_name::ClusterName;
use operations::record::cluster_summary::ClusterSummary;
use operations::wording::first_of;
use stdlib::tables::Tables;

use super::impact::{self, COMPLETE_LIST, ImpactHeadline, MOST_WORKLOADS};
use super::section::{LABEL_WIDTH, Section, SectionLine};
use super::step_commands::is_command;
use super::{PlanView, node_kinds, procedure};
use crate::layout::{Layout, width_of};
use crate::style::{BOLD, RESET, YELLOW};

/// How many names a sentence of the summary has at most.
const MOST_NAMES: usize = 8;

/// How much of a plan is shown.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PlanDepth {
    /// The summary.
    Summary,
    /// The details, with the procedure.
    Details,
    /// The details, with each step and the commands.
    Steps,
}

impl PlanView<'_> {
    /// Returns the plan with all its warnings, and these notes.
    pub(crate) fn text(&self, depth: PlanDepth, notes: &[String]) -> String {
        let mut blocks = vec![self.heading(), self.stage_table(depth)];

        let mut sections = vec![self.settings(depth), self.checks(depth, notes)];
        if self.review.plan.has_work() {
            sections.extend([
                self.impact_section(depth),
                self.extras(depth),
                self.duration(depth),
                self.rollback_section(depth),
            ]);
        }
        if depth == PlanDepth::Details {
            sections.push(self.procedure_section());
        }
        let texts = sections.iter().map(|section| section.text(self.layout));
        let gap = if depth >= PlanDepth::Details { "\n\n" } else { "\n" };
        blocks.push(Vec::from_iter(texts.filter(|text| !text.is_empty())).join(gap));

        if depth == PlanDepth::Steps {
            blocks.push(self.wrapped_steps());
        }
        if depth >= PlanDepth::Details {
            let mut last = Tables::in_use().notes();
            last.push(
                self.counts()
                    + if depth == PlanDepth::Steps {
                        ""
                    } else {
                        "; use `--steps` to list every step and command"
                    },
            );
            blocks.push(self.layout.line(&operations::printable(&last.join("\n"))));
        }
        blocks.retain(|block| !block.is_empty());
        blocks.join("\n\n")
    }

    /// Returns the lines that the manual promises to scripts.
    pub(crate) fn script_lines(&self) -> String {
        let mut text = format!("verdict: {}", self.review.issues.verdict());
        let way_back = self.rollback_section(PlanDepth::Summary).head;
        if self.review.plan.has_work() && !way_back.is_empty() {
            text += &format!("\nway back: {way_back}");
        }
        text
    }

    /// Returns what the plan does, and on which cluster.
    fn heading(&self) -> String {
        let review = self.review;
        let title = one_line(&review.plan.title);
        let inventory = &review.session.inventory;
        let mut rows = Vec::new();

        // `kup upgrade` needs no title.
        if self.args.upgrade.is_none() || self.upgrade().is_none() {
            rows.push(self.layout.wrap("", &format!("{BOLD}{title}{RESET}")));
        }
        // An arrow would promise the target for the nodes outside the run too.
        let arrow =
            if inventory.only.is_empty() && inventory.excluded.is_empty() { " →" } else { "; target" };
        let target = self.upgrade().map(|(_, target)| format!("{arrow} {BOLD}{target}{RESET}"));
        rows.push(cluster_heading(self.layout, &review.cluster, inventory, &target.unwrap_or_default()));
        for runtime in node_kinds::runtimes(review.plan.steps.iter()) {
            rows.push(self.layout.wrap("", &one_line(&runtime)));
        }
        if let Some(status) = self.status() {
            rows.push(self.layout.wrap(&format!("{YELLOW}status{RESET}: "), &one_line(status)));
        }
        rows.join("\n")
    }

    /// Ends a text with names. The summary has as many as fit into some rows.
    pub(super) fn named(
        &self,
        depth: PlanDepth,
        taken: usize,
        text: &str,
        names: &[String],
        rows: usize,
    ) -> String {
        if depth >= PlanDepth::Details {
            return format!("{text}{}", one_line(&dsl::wording::first_of(names, MOST_WORKLOADS)));
        }
        with_names(self.layout, taken, text, names, rows)
    }

    /// Returns the values that the user has given, and the other choices.
    fn settings(&self, depth: PlanDepth) -> Section {
        let plan = &self.review.plan;
        let mut section = Section::new("Settings", "");
        let mut values = Vec::new();
        for (name, value) in plan.params.iter().filter(|(name, _)| plan.is_set(name)) {
            if name != "target" || self.upgrade().is_none() {
                values.push(format!("{name}={}", value.brief()));
            }
        }
        values.extend(
            plan.readings.iter().map(|(name, value)| format!("{name}={} (read)", brief_reading(value))),
        );

        // The details also say where each value comes from.
        if depth >= PlanDepth::Details {
            values = Vec::from_iter(Some(plan::params(plan)).filter(|text| !text.is_empty()));
        }

        for text in [values.join(", "), self.choices().join(", ")].iter().filter(|text| !text.is_empty()) {
            section.lines.push(SectionLine::of(text));
        }
        section
    }

    fn impact_section(&self, depth: PlanDepth) -> Section {
        let mut section = Section::new("Impact", "");
        let mut said = IndexSet::new();
        for ImpactHeadline { text, names, is_disruptive } in impact::headlines(self.review) {
            let is_first = section.lines.is_empty();
            let mut line =
                if is_disruptive { format!("{YELLOW}{}{RESET}", one_line(&text)) } else { one_line(&text) };
            if !names.is_empty() {
                // The worst impact gets a second row for its names.
                line = self.named(
                    depth,
                    LABEL_WIDTH,
                    &format!("{line}: "),
                    &names,
                    if is_first { 2 } else { 1 },
                );
            }
            section.lines.push(SectionLine::Text(String::new(), line));
            said.insert(text);
        }
        if depth < PlanDepth::Details {
            return section;
        }

        let drains = &self.review.forecast.drains;
        let (worst, rest) = drains.workloads.split_at(MOST_WORKLOADS.min(drains.workloads.len()));
        if !worst.is_empty() {
            section.lines.push(SectionLine::Table(impact::rows(worst)));
        }
        let mut more =
            Vec::from_iter(impact::count_of_rest(rest).map(|rest| format!("{rest}; {COMPLETE_LIST}")));
        more.extend(impact::chosen_losses(self.review));
        more.extend(impact::interruptions(self.review));
        section
            .lines
            .extend(more.iter().filter(|text| !said.contains(*text)).map(|text| SectionLine::of(text)));
        section
    }

    /// Returns what kup does beyond the Kubernetes documentation.
    fn extras(&self, depth: PlanDepth) -> Section {
        let steps = &self.review.own_steps;
        if steps.is_empty() {
            return Section::default();
        }

        let mut section = Section::new("Extras", format!("kup {}", one_line(&steps.join(", "))));
        if depth >= PlanDepth::Details {
            let text = "these steps are not part of the upstream procedure; see `kup doc how-it-works`";
            section.lines.push(SectionLine::of(text));
        }
        section
    }

    fn duration(&self, depth: PlanDepth) -> Section {
        let Some(times) = &self.review.forecast.times else { return Section::default() };
        let mut section = Section::new("Duration", times.with_range());
        let mut lines = Vec::new();

        if depth >= PlanDepth::Details {
            lines.extend(times.parts());
            let stages =
                times.stages.iter().filter(|stage| depth == PlanDepth::Steps || stage.takes.time >= 60_000);
            let stages: Vec<String> =
                stages.map(|stage| format!("{} {}", stage.name, stage.takes.text())).collect();
            // The table at the top has the stages too.
            if stages.len() > 1 && depth == PlanDepth::Steps {
                lines.push(format!("stages: {}", stages.join("; ")));
            }
            lines.extend(times.not_included());
        } else if times.range.is_none() && !times.unknown.is_empty() {
            let text = format!("{}; no estimate for ", section.head);
            section.head = with_names(self.layout, LABEL_WIDTH, &text, &times.unknown, 1);
        }

        lines.extend(times.wait_for_windows());
        if let Some(asks) = self.review.plan.approval_count() {
            lines.push(format!("excludes approvals: the run {asks}"));
        }
        lines.extend(match depth {
            PlanDepth::Summary => None,
            PlanDepth::Details => times.measured_by(),
            PlanDepth::Steps => Some(times.explanation()),
        });
        section.lines = lines.iter().map(|text| SectionLine::of(text)).collect();
        section
    }

    fn rollback_section(&self, depth: PlanDepth) -> Section {
        let phases = self.afterwards().phases();
        let Some((first, later)) = phases.split_first() else { return Section::default() };

        // The time is only of interest if one can make use of it.
        let no_return = self.review.forecast.times.as_ref().and_then(|times| times.no_return);
        let is_soon = no_return.is_some_and(|at| at < 60_000);
        let mut head = match end_of_rollback(&self.review.plan) {
            Some(end) if is_soon => format!("`kup rollback` works until {end}"),
            Some(_) | None => format!("`kup rollback` works {}", first.when),
        };
        if !first.loses.is_empty() {
            head += &format!("; {}", first.loses);
        }
        let mut section = Section::new("Rollback", one_line(&head));
        section.lines = self.rollback_lines(depth);

        if depth < PlanDepth::Details {
            if !later.iter().any(|phase| phase.command.is_some()) {
                section.lines.extend(later.last().map(|last| {
                    SectionLine::of(&format!("after that, rollback is not possible: {}", last.loses))
                }));
            } else {
                section.lines.push(SectionLine::of("after that, see `kup doc roll-back`"));
            }
            return section;
        }

        for phase in &phases {
            let when = phase.label();
            // A terminal wraps lines, but never between backticks.
            section.lines.push(SectionLine::of(&match phase
                .command
                .as_ref()
                .map(|command| format!("`{command}`"))
            {
                Some(command) if phase.is_new_run || phase.loses.is_empty() => {
                    format!("{when}: {command}")
                }
                Some(command) => format!("{when}: {command}; {}", phase.loses),
                None => format!("{when}: rollback is not possible: {}", phase.loses),
            }));
        }
        if self.args.sim.is_some() && phases.iter().any(|phase| phase.is_new_run) {
            section.lines.push(SectionLine::of(&format!("{RUN} is the run ID")));
        }
        let params = &self.review.plan.params;
        let now = self.review.session.inventory.version.as_ref();
        let is_patch = self.review.plan.target().zip(now).is_some_and(|(to, now)| to.minor() == now.minor());
        if !later.is_empty() && !is_patch && params.get("rollback_window") == Some(&Value::Duration(0)) {
            section.lines.push(SectionLine::of("with `--set rollback_window=7d`, `kup rollback` can undo a minor upgrade for 7 days; see `kup doc roll-back`"));
        }
        section
    }

    /// Returns the nodes that change, and the steps of each phase.
    fn procedure_section(&self) -> Section {
        let mut section = Section::new("Steps", "");
        for (kind, nodes) in node_kinds::all(self.review) {
            section.lines.push(SectionLine::Text(format!("{BOLD}{kind}{RESET}: "), one_line(&nodes)));
        }

        for (number, phase) in (1..).zip(procedure::phases(self.review)) {
            let name = format!("{BOLD}{}{RESET}", one_line(&phase.name));
            section.lines.push(SectionLine::Text(format!("{number}. "), name));
            for item in &phase.items {
                section.lines.push(SectionLine::Text("  - ".to_string(), one_line(&item.text)));
                section.lines.extend(
                    item.below.iter().map(|text| SectionLine::Text("    - ".to_string(), one_line(text))),
                );
            }
        }
        section
    }

    /// Fits the steps to the terminal. Commands do not wrap, so each can be copied whole.
    fn wrapped_steps(&self) -> String {
        let mut rows = Vec::new();
        for line in self.steps().lines() {
            rows.push(if is_command(line) { line.to_string() } else { self.layout.line(line) });
        }
        rows.join("\n")
    }
}

/// Returns the name of a cluster with its summary, followed by `suffix`.
pub(crate) fn cluster_heading(
    layout: Layout,
    cluster: &ClusterName,
    inventory: &Inventory,
    suffix: &str,
) -> String {
    let name = format!("{BOLD}{cluster}{RESET}:");
    let rest = format!("{}{suffix}", ClusterSummary::of(inventory));
    // The versions stay together.
    let fits = width_of(&layout.symbols(&format!("{name} {rest}"))) <= layout.width();
    layout.wrap("", &format!("{name}{}{rest}", if fits { " " } else { "\n" }))
}

/// Returns a text with as many names as fit into `most` rows, and counts the others. The rest of a row needs `taken` columns.
/// The names are escaped.
pub(super) fn with_names(layout: Layout, taken: usize, text: &str, names: &[String], most: usize) -> String {
    const NARROWEST: usize = 24;
    let width = layout.width().saturating_sub(taken).max(NARROWEST);
    let column = Layout::new(width, layout.is_ascii());

    let mut line = text.to_string();
    for number in (1..=names.len().min(MOST_NAMES)).rev() {
        let named: Vec<String> =
            names[..number].iter().map(|name| layout.shorten(&one_line(name), width)).collect();
        line = format!("{text}{}", named.join(", "));
        if let Some(more) = and_more(names.len(), number) {
            line += &format!(" {more}");
        }
        if column.wrap("", &line).split('\n').count() <= most {
            break;
        }
    }
    line
}

/// Formats a value that was read. Of a list, the summary has only the first items.
fn brief_reading(value: &Value) -> String {
    match value {
        Value::List(items) => format!("[{}]", first_of(&Vec::from_iter(items.iter().map(Value::brief)))),
        other => other.argument(),
    }
}
