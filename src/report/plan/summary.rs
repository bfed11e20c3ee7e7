//! A plan on one screen of a terminal: its stages, its checks, its impact, its duration and its way back. The number of rows
//! does not grow with the cluster.

use engine::inventory::Inventory;
use engine::params::Origin;
use indexmap::IndexMap;
use operations::one_line;
use operations::plan::reasons::{Reason, Topic, most_urgent};
use operations::plan::way_back::end_of_rollback;
use operations::record::cluster_name::ClusterName;
use operations::wording::count;

use super::PlanView;
use super::impact::{Headline, headlines};
use super::stages::role_of;
use super::verdict::color;
use crate::layout::{Layout, width_of};
use crate::style::{BOLD, DIM, GREEN, RED, RESET, YELLOW};

/// The width of the column with the labels.
const LABEL_WIDTH: usize = 10;

/// How many warnings and notes the summary has at most. It counts the others.
const MOST_REMARKS: usize = 8;

/// They get so many rows even if the rest fills the screen.
const FEWEST_ROWS: usize = 3;

/// How many names a sentence has at most.
const MOST_NAMES: usize = 8;

/// A warning or a note below `Checks`.
struct Remark {
    mark: String,
    text: String,
}

impl Remark {
    /// Returns the remark in at most `most` rows.
    fn rows(&self, layout: Layout, most: usize) -> Vec<String> {
        clipped(layout, &format!("{}{} ", label(""), self.mark), &one_line(&self.text), most)
    }
}

impl PlanView<'_> {
    /// Returns the summary. Its warnings and notes are shortened, so that it has about `room` rows.
    pub(crate) fn screen(&self, notes: &[String], room: usize) -> String {
        let mut top = self.heading();
        let stages = self.stage_table();
        if !stages.is_empty() {
            top.extend([String::new(), stages]);
        }
        top.push(String::new());

        let mut bottom = Vec::new();
        if self.planned.plan.has_work() {
            bottom.extend([self.impact_rows(), self.duration_rows(), self.way_back_rows()].concat());
        }
        let settings = self.settings_rows();

        let used = [&top, &settings, &bottom].into_iter().flatten().map(|text| text.split('\n').count());
        let checks = self.check_rows(notes, room.saturating_sub(used.sum()));
        [top, settings, checks, bottom].concat().join("\n").trim_end().to_string()
    }

    /// Returns what the plan does, and on which cluster.
    fn heading(&self) -> Vec<String> {
        let planned = self.planned;
        let mut rows = Vec::new();
        // `kup upgrade` needs no title.
        if self.args.upgrade.is_none() || self.upgrade().is_none() {
            rows.push(self.layout.wrap("", &format!("{BOLD}{}{RESET}", one_line(&planned.plan.title))));
        }

        let versions = self.upgrade().map(|(now, target)| format!("{now} → {BOLD}{target}{RESET}"));
        let inventory = &planned.session.inventory;
        rows.push(cluster_heading(self.layout, &planned.cluster, inventory, &versions.unwrap_or_default()));
        for runtime in super::node_kinds::runtimes(planned.plan.steps.iter()) {
            rows.push(self.layout.wrap("", &one_line(&runtime)));
        }
        if let Some(status) = self.status() {
            rows.extend(clipped(self.layout, &format!("{YELLOW}status{RESET}: "), &one_line(status), 2));
        }
        rows
    }

    /// Returns the values that the user has given, and the other choices.
    fn settings_rows(&self) -> Vec<String> {
        let plan = &self.planned.plan;
        let default = Origin::Default.to_string();
        let mut values = Vec::new();
        for (name, value) in &plan.params {
            let is_in_heading = name == "target" && self.upgrade().is_some();
            if plan.origins.get(name) != Some(&default) && !is_in_heading {
                values.push(format!("{name}={}", value.brief()));
            }
        }

        let mut rows = Vec::new();
        for text in [values.join(", "), self.choices().join("; ")] {
            if !text.is_empty() {
                let head = label(if rows.is_empty() { "Settings" } else { "" });
                rows.extend(clipped(self.layout, &head, &one_line(&text), 2));
            }
        }
        rows
    }

    /// Returns the verdict, and below it as much of each warning and note as fits into `room` rows.
    fn check_rows(&self, notes: &[String], room: usize) -> Vec<String> {
        let verdict = self.verdict;
        // The section "Impact" already shows the lost emptyDirs. It also shows the outages, whose warnings only add advice, and on a
        // single node no advice prevents them.
        let is_single = self.planned.session.inventory.nodes.len() == 1;
        let mut warnings = verdict.warnings.clone();
        warnings.retain(|warning| warning.topic != Topic::DataLoss);
        if is_single {
            warnings.retain(|warning| warning.topic != Topic::Outage);
        }

        // The first row has the counts, and before them the verdict if it is bad news.
        let mut parts = Vec::new();
        let fails_now = !verdict.warnings_about(Topic::FailsNow).is_empty();
        if verdict.is_blocked() || verdict.overrun.is_some() || fails_now {
            parts.push(format!("{}{}{RESET}", color(verdict), verdict.text()));
        }
        if verdict.is_blocked() {
            parts.push(format!("{RED}{} failed{RESET}", verdict.blockers.len()));
        }
        if self.passed_checks() > 0 {
            parts.push(format!("{GREEN}{} passed{RESET}", self.passed_checks()));
        }
        if !warnings.is_empty() {
            parts.push(format!("{YELLOW}{}{RESET}", count(warnings.len(), "warning")));
        }
        if !notes.is_empty() {
            parts.push(count(notes.len(), "note"));
        }
        if parts.is_empty() {
            return Vec::new();
        }

        let mut rows = vec![self.layout.wrap(&label("Checks"), &parts.join(", "))];
        rows.extend(fitted(self.layout, &remarks(&warnings, notes), room.saturating_sub(1).max(FEWEST_ROWS)));
        rows
    }

    fn impact_rows(&self) -> Vec<String> {
        let mut rows = Vec::new();
        for Headline { text, names, is_harm } in headlines(self.planned) {
            // The worst impact gets a second row for its names.
            let (head, most) = if rows.is_empty() { (label("Impact"), 2) } else { (label(""), 1) };

            let mut text = one_line(&text);
            if is_harm {
                text = format!("{YELLOW}{text}{RESET}");
            }
            if !names.is_empty() {
                text = with_names(self.layout, LABEL_WIDTH, &format!("{text}: "), &names, most);
            }
            rows.extend(clipped(self.layout, &head, &text, 3));
        }
        rows
    }

    fn duration_rows(&self) -> Vec<String> {
        let Some(times) = &self.planned.times else { return Vec::new() };
        let mut lines = vec![times.with_range()];
        if times.range.is_none() && !times.unknown.is_empty() {
            let text = format!("{}; not measured yet: ", lines[0]);
            lines[0] = with_names(self.layout, LABEL_WIDTH, &text, &times.unknown, 1);
        }

        lines.extend(times.wait_for_windows());
        if let Some(asks) = self.planned.plan.approval_count() {
            lines.push(format!("the run also waits for approvals: it {asks}"));
        }
        vec![self.layout.wrap(&label("Duration"), &lines.join("\n"))]
    }

    fn way_back_rows(&self) -> Vec<String> {
        let phases = self.afterwards().phases();
        let Some((first, later)) = phases.split_first() else { return Vec::new() };

        // The time is only of interest if one can make use of it.
        let no_return = self.planned.times.as_ref().and_then(|times| times.no_return);
        let is_soon = no_return.is_some_and(|at| at < 60_000);
        let mut text = match end_of_rollback(&self.planned.plan) {
            Some(end) if is_soon => format!("`kup rollback` works until {end}"),
            Some(_) | None => format!("`kup rollback` works {}", first.when),
        };
        if !first.loses.is_empty() {
            text += &format!("; {}", first.loses);
        }
        let mut rows = clipped(self.layout, &label("Way back"), &one_line(&text), 2);

        if later.iter().any(|phase| phase.command.is_some()) {
            rows.push(self.layout.wrap(&label(""), "after that, see `kup doc way-back`"));
        } else if let Some(last) = later.last() {
            let text = format!("after that, there is none: {}", one_line(&last.loses));
            rows.extend(clipped(self.layout, &label(""), &text, 2));
        }
        rows
    }
}

/// Returns the name of a cluster with its nodes, and then its versions.
pub(crate) fn cluster_heading(
    layout: Layout,
    cluster: &ClusterName,
    inventory: &Inventory,
    versions: &str,
) -> String {
    let mut roles: IndexMap<&str, usize> = IndexMap::new();
    for node in inventory.nodes.values() {
        *roles.entry(role_of(inventory, node)).or_default() += 1;
    }
    if !inventory.excluded.is_empty() {
        *roles.entry("worker").or_default() += inventory.excluded.len();
    }
    let roles: Vec<String> = roles.iter().map(|(role, number)| count(*number, role)).collect();

    let name = format!("{BOLD}{cluster}{RESET}:");
    let mut rest = roles.join(" and ");
    if !versions.is_empty() {
        rest += &format!(", {versions}");
    }
    // The versions stay together.
    let fits = width_of(&layout.symbols(&format!("{name} {rest}"))) <= layout.width();
    layout.wrap("", &format!("{name}{}{rest}", if fits { " " } else { "\n" }))
}

/// Returns the warnings, first one of each kind, and then the notes.
fn remarks(warnings: &[Reason], notes: &[String]) -> Vec<Remark> {
    let (first, repeats) = most_urgent(warnings, 0);
    let mut all = Vec::new();
    for warning in first.into_iter().chain(repeats) {
        // The text of a check names its subject.
        let is_of_check = warning.topic == Topic::Check && warning.fix.is_empty();
        let text = if is_of_check { warning.text.clone() } else { warning.line() };
        all.push(Remark { mark: format!("{YELLOW}!{RESET}"), text });
    }
    for note in notes {
        all.push(Remark { mark: format!("{DIM}-{RESET}"), text: note.clone() });
    }
    all
}

/// Returns remarks in at most `room` rows. Each gets one row, and the more urgent ones get the rows that are left first.
fn fitted(layout: Layout, remarks: &[Remark], room: usize) -> Vec<String> {
    // If not all fit, the last place is for the number of the others.
    let places = room.min(MOST_REMARKS);
    let shown = if remarks.len() > places { &remarks[..places - 1] } else { remarks };
    let others = remarks.len() - shown.len();

    let wanted: Vec<usize> = shown.iter().map(|remark| remark.rows(layout, usize::MAX).len()).collect();
    let given = share_rows(&wanted, room - usize::from(others > 0));

    let mut rows = Vec::new();
    for (remark, most) in shown.iter().zip(given) {
        rows.extend(remark.rows(layout, most));
    }
    if others > 0 {
        rows.push(format!("{}  and {others} more", label("")));
    }
    rows
}

/// Gives each text one row, and then one more in each round, until it has what it wants or `room` is used up.
fn share_rows(wanted: &[usize], room: usize) -> Vec<usize> {
    let mut given = vec![1; wanted.len()];
    let mut left = room - wanted.len();
    while left > 0 && given != wanted {
        for (given, wanted) in given.iter_mut().zip(wanted) {
            if left > 0 && *given < *wanted {
                *given += 1;
                left -= 1;
            }
        }
    }
    given
}

/// Returns the beginning of a row, up to its text.
fn label(name: &str) -> String {
    if name.is_empty() { " ".repeat(LABEL_WIDTH) } else { format!("{BOLD}{name:LABEL_WIDTH$}{RESET}") }
}

/// Wraps a text after `head`, and cuts it between two words if it needs more than `most` rows.
pub(crate) fn clipped(layout: Layout, head: &str, text: &str, most: usize) -> Vec<String> {
    let mut rows: Vec<String> = layout.wrap(head, text).split('\n').map(str::to_string).collect();
    if rows.len() <= most {
        return rows;
    }

    rows.truncate(most);
    if let Some(last) = rows.last_mut() {
        let mark = layout.symbols(" …");
        while width_of(last) + width_of(&mark) > layout.width() {
            let Some(end) = last.rfind(' ') else { break };
            last.truncate(end);
        }
        last.push_str(&mark);
    }
    rows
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
        if number < names.len() {
            line += &format!(" and {} more", names.len() - number);
        }
        if column.wrap("", &line).split('\n').count() <= most {
            break;
        }
    }
    line
}
