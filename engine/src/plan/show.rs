//! Formats the plan for the people who approve it: what happens to which node, which steps are skipped and
//! why, and after which step a rollback is impossible.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use dsl::program::HookSubject;
use dsl::value::{Value, Version};
use indexmap::{IndexMap, IndexSet};

use super::{
    ExpectedWork, Gate, Lanes, Plan, PlanAttachment, PlanHook, ScopeId, ScopeKind, Step, StepId, Vertex,
};
use crate::inventory::Inventory;
use crate::params::ValueOrigin;
use crate::problem::AcceptedFinding;

/// Returns the plan as `expect plan` compares it. Users keep this text in their tests, so its words must stay.
pub fn show(plan: &Plan, inventory: &Inventory) -> String {
    let mut out = show_steps(plan, inventory, &|_| Vec::new());
    out.push('\n');
    summary(&mut out, plan);
    out
}

/// Returns each step of the plan, with its nodes and hooks. `details` returns the lines to print under a step.
pub fn show_steps(plan: &Plan, inventory: &Inventory, details: &dyn Fn(StepId) -> Vec<String>) -> String {
    let mut out = String::new();
    line(&mut out, 0, &plan.title);
    let params = params(plan);
    if !params.is_empty() {
        line(&mut out, 1, &params);
    }
    for AcceptedFinding { finding, by, why, found } in &plan.accepted {
        let idle = if *found { "" } else { "; no check reports it now" };
        line(&mut out, 1, &format!("accepted: {finding} by {by}: {why}{idle}"));
    }
    for attachment in &plan.attachments {
        line(&mut out, 1, &attached(attachment));
    }

    nodes(&mut out, plan, inventory);

    let deferred = plan.deferred_approvals().into_values().flatten().collect();
    let stages = Stages {
        plan,
        children: plan.children(),
        approvals: plan.needed_approvals(),
        deferred,
        windows: plan.needed_windows(),
        details,
    };

    // Scope 0 is the playbook, and its children are the stages.
    stages.gate(&mut out, Gate::Scope(ScopeId(0)), 0);
    let orders = stage_orders(plan);
    for child in &stages.children[0] {
        if let Vertex::Open(stage) = child {
            out.push('\n');
            line(&mut out, 0, &format!("{}{}", plan.scope(*stage).key, orders[stage]));
            stages.gate(&mut out, Gate::Scope(*stage), 1);
            stages.scope(&mut out, *stage, 1);
        }
    }

    hooks(&mut out, plan);
    out
}

/// Describes an attachment with the number of its matches.
fn attached(PlanAttachment { place, text, matches, may_miss, .. }: &PlanAttachment) -> String {
    let found = match (matches, may_miss) {
        (0, Some(why)) => format!("no match: {why}"),
        (0, None) => "no match in this run".to_string(),
        (1, _) => "1 match".to_string(),
        (matches, _) => format!("{matches} matches"),
    };
    format!("{place}: {text}: {found}")
}

/// Returns the note after the name of each stage. It is empty unless the stage runs out of order.
pub fn stage_orders(plan: &Plan) -> BTreeMap<ScopeId, String> {
    let mut last = BTreeSet::new();
    let stages = plan.scope_ids().filter(|id| plan.scope(*id).parent == Some(ScopeId(0)));
    stages.map(|stage| (stage, waits(plan, stage, &mut last))).collect()
}

/// Returns for which stages a stage waits, or an empty text if it waits for all stages above it. `last` contains the stages
/// above it for which no other stage above it waits.
fn waits(plan: &Plan, stage: ScopeId, last: &mut BTreeSet<ScopeId>) -> String {
    let before: BTreeSet<ScopeId> = plan.waits_for(stage).collect();
    // A stage can also wait for a stage below it.
    let is_in_order = last.is_subset(&before) && before.iter().all(|before| *before < stage);
    for before in &before {
        last.remove(before);
    }
    last.insert(stage);
    if is_in_order {
        return String::new();
    }
    let names: Vec<&str> = before.iter().map(|before| plan.scope(*before).key.as_str()).collect();
    match names.is_empty() {
        true => " (waits for no other stage)".to_string(),
        false => format!(" (waits only for {})", names.join(", ")),
    }
}

/// Returns the parameters that were given and the values that were read on one line, each with its value and the origin of the value.
pub fn params(plan: &Plan) -> String {
    let of = |(name, value): (&String, &Value)| match plan.origins.get(name) {
        Some(origin) => format!("{name}={} ({origin})", value.brief()),
        None => format!("{name}={}", value.brief()),
    };
    let default = ValueOrigin::Default.to_string();
    let given = plan.params.iter().filter(|(name, _)| plan.origins.get(*name) != Some(&default));
    let read = plan.readings.iter().map(|(name, value)| format!("{name}={} (read)", value.brief()));
    given.map(of).chain(read).collect::<Vec<_>>().join("  ")
}

/// Writes a line with its indentation, and without spaces at its end.
fn line(out: &mut String, depth: usize, text: &str) {
    let text = text.trim_end();
    out.extend(std::iter::repeat_n("  ", if text.is_empty() { 0 } else { depth }).chain([text, "\n"]));
}

/// The width up to which a cell counts for the alignment of its column. Wider cells exist, because a step can
/// have a whole file as its argument.
const WIDEST: usize = 120;

/// Writes rows with aligned columns.
fn columns<const N: usize>(out: &mut String, depth: usize, rows: &[[String; N]]) {
    for text in aligned(rows) {
        line(out, depth, &text);
    }
}

/// Returns a line for each row, with aligned columns.
fn aligned<const N: usize>(rows: &[[String; N]]) -> impl Iterator<Item = String> {
    let width = |column: usize| {
        let widths = rows.iter().map(|row| row[column].chars().count());
        widths.filter(|width| *width <= WIDEST).max().unwrap_or(0)
    };
    let widths: [usize; N] = std::array::from_fn(width);
    rows.iter().map(move |row| {
        let mut text = String::new();
        for (cell, width) in row.iter().zip(widths) {
            // Writing to a string cannot fail.
            let _ = write!(text, "{cell:width$}  ");
        }
        text
    })
}

/// The steps of one node.
#[derive(Clone, Default)]
struct NodeTally<'p> {
    all: usize,
    work: usize,
    maybe: usize,
    /// The highest version that a step brings to the node.
    target: Option<&'p Version>,
}

/// Writes the table of nodes. Adjacent nodes with the same values share a row.
fn nodes(out: &mut String, plan: &Plan, inventory: &Inventory) {
    let tallies = tally_steps(plan, inventory);
    let mut rows: Vec<(Vec<&str>, [String; 3])> = Vec::new();
    for (node, NodeTally { all, work, maybe, target }) in inventory.nodes.values().zip(&tallies) {
        let steps = match (all, maybe) {
            (0, _) => continue,
            (_, 0) => format!("{work} of {all}"),
            _ => format!("{work} to {} of {all}", work + maybe),
        };
        let now = node.kubelet.as_ref().or(node.server_version()).map_or("?".to_string(), Version::to_string);
        let versions = target.map_or(now.clone(), |target| format!("{now} -> {target}"));
        let row = [node.role().replace('_', " "), versions, steps];
        match rows.last_mut() {
            Some((names, last)) if *last == row => names.push(&node.name),
            _ => rows.push((vec![&node.name], row)),
        }
    }

    if !inventory.excluded.is_empty() {
        out.push('\n');
        line(out, 0, &format!("excluded: {}", inventory.excluded.join(", ")));
    }
    if !inventory.only.is_empty() {
        out.push('\n');
        line(out, 0, &format!("only for {}", inventory.only.join(", ")));
    }

    if rows.is_empty() {
        return;
    }
    out.push('\n');
    let mut table = vec![["node", "role", "now -> target", "steps"].map(String::from)];
    table.extend(
        rows.into_iter().map(|(nodes, [role, versions, steps])| [names(&nodes), role, versions, steps]),
    );
    columns(out, 0, &table);
}

/// Counts the steps of each node, in the order of the inventory.
fn tally_steps<'p>(plan: &'p Plan, inventory: &Inventory) -> Vec<NodeTally<'p>> {
    let mut tallies = vec![NodeTally::default(); inventory.nodes.len()];
    for step in &plan.steps {
        let Some(index) = step.node.as_ref().and_then(|name| inventory.nodes.get_index_of(name)) else {
            continue;
        };
        let tally = &mut tallies[index];
        tally.all += 1;
        if !step.changes() {
            continue;
        }

        tally.work += usize::from(!step.maybe);
        tally.maybe += usize::from(step.maybe);
        let versions = step.args.values().filter_map(|value| match value {
            Value::Version(version) => Some(version),
            _ => None,
        });
        tally.target = versions.chain(tally.target).max();
    }
    tallies
}

/// Lists up to three names, and abbreviates more, for example `w1 .. w9 (9)`.
pub fn names(names: &[&str]) -> String {
    match names {
        [first, _, _, .., last] => format!("{first} .. {last} ({})", names.len()),
        all => all.join(", "),
    }
}

/// Returns the reasons why some steps have no undo, each of them once.
pub fn one_way_reasons(steps: &[(StepId, &str)]) -> String {
    let reasons: IndexSet<&str> = steps.iter().map(|(_, why)| *why).collect();
    reasons.into_iter().collect::<Vec<&str>>().join("; ")
}

/// The stages with everything in them.
struct Stages<'p> {
    plan: &'p Plan,
    /// The steps and scopes in each scope.
    children: Vec<Vec<Vertex>>,
    approvals: BTreeMap<Gate, String>,
    /// The approvals that depend on results of steps.
    deferred: BTreeSet<Gate>,
    windows: BTreeMap<Gate, String>,
    details: &'p dyn Fn(StepId) -> Vec<String>,
}

impl Stages<'_> {
    /// Writes the steps and the inner scopes of a scope, indented by `depth`.
    fn scope(&self, out: &mut String, id: ScopeId, depth: usize) {
        let children = &self.children[id.0 as usize];
        if children.iter().all(|child| self.is_empty_task(*child)) {
            line(out, depth, "nothing");
        }
        // Adjacent steps share their column widths, so they are collected until another kind of line comes.
        let mut steps = Vec::new();
        for child in children {
            match child {
                _ if self.is_empty_task(*child) => {}
                Vertex::Step(id) => {
                    let gate = Gate::Step(*id);
                    if self.approvals.contains_key(&gate) || self.windows.contains_key(&gate) {
                        self.steps(out, &std::mem::take(&mut steps), depth);
                        self.gate(out, gate, depth);
                    }
                    steps.push(*id);
                }
                Vertex::Open(scope) | Vertex::Close(scope) => {
                    self.steps(out, &std::mem::take(&mut steps), depth);
                    self.inner(out, *scope, depth);
                }
            }
        }
        self.steps(out, &steps, depth);
    }

    /// Writes adjacent steps, each with its details.
    fn steps(&self, out: &mut String, steps: &[StepId], depth: usize) {
        let mut rows = Vec::new();
        let mut heights = Vec::new();
        for id in steps {
            let own = step(self.plan.step(*id), self.plan.fails_now.contains(id));
            heights.push(own.len());
            rows.extend(own);
        }

        let mut lines = aligned(&rows);
        for (id, height) in steps.iter().zip(heights) {
            for text in lines.by_ref().take(height) {
                line(out, depth, &text);
            }
            for text in (self.details)(*id) {
                line(out, depth + 2, &text);
            }
        }
    }

    fn is_empty_task(&self, vertex: Vertex) -> bool {
        let (Vertex::Open(id) | Vertex::Close(id)) = vertex else { return false };
        matches!(self.plan.scope(id).kind, ScopeKind::Task(_)) && self.children[id.0 as usize].is_empty()
    }

    /// Writes the maintenance window and the approval of a gate. The window of lanes is written once, above them.
    fn gate(&self, out: &mut String, gate: Gate, depth: usize) {
        let kind = match gate {
            Gate::Scope(id) => Some(&self.plan.scope(id).kind),
            Gate::Step(_) => None,
        };
        if let Some(window) =
            self.windows.get(&gate).filter(|_| !matches!(kind, Some(ScopeKind::Lane { .. })))
        {
            line(out, depth, &format!("only in the window {window}"));
        }
        if let Some(question) = self.approvals.get(&gate) {
            let has_canaries = matches!(kind, Some(ScopeKind::Each(lanes)) if lanes.canary > 0);
            let when = match (has_canaries, self.deferred.contains(&gate)) {
                (false, false) => "needs approval",
                (false, true) => "needs approval before the first change",
                (true, false) => "needs approval after the canaries",
                (true, true) => "needs approval before the first change after the canaries",
            };
            let words = question.split_whitespace().collect::<Vec<_>>().join(" ");
            line(out, depth, &format!("{when}: {words}"));
        }
    }

    /// Writes a scope inside a stage: the heading that its kind needs, its gate and its content.
    fn inner(&self, out: &mut String, id: ScopeId, depth: usize) {
        match &self.plan.scope(id).kind {
            ScopeKind::Each(lanes) if lanes.lanes.is_empty() => line(out, depth, "nothing selected"),
            ScopeKind::Each(lanes) => {
                self.pace(out, lanes, depth);
                self.windows_of_lanes(out, lanes, depth);
                if let Some(question) = lanes.questions.first() {
                    let text = format!("checks `{}` before each one; matches go last", question.task);
                    line(out, depth, &text);
                }
                self.gate(out, Gate::Scope(id), depth);
                self.lanes(out, &lanes.lanes, depth);
            }
            ScopeKind::Parallel => {
                line(out, depth, "in any order");
                self.scope(out, id, depth + 1);
            }
            ScopeKind::Task(name) => {
                line(out, depth, name);
                self.gate(out, Gate::Scope(id), depth + 1);
                self.scope(out, id, depth + 1);
            }
            ScopeKind::When(when) => {
                let not = if when.is { "" } else { " is false" };
                line(out, depth, &format!("when {}{not}", when.text));
                self.scope(out, id, depth + 1);
            }
            ScopeKind::Playbook | ScopeKind::Stage(_) | ScopeKind::Lane { .. } => self.scope(out, id, depth),
        }
    }

    /// Writes how many lanes an `each` has, and how many of them run at a time.
    fn pace(&self, out: &mut String, lanes: &Lanes, depth: usize) {
        let plural = if lanes.lanes.len() == 1 { "lane" } else { "lanes" };
        line(out, depth, &format!("{} {plural}, {}", lanes.lanes.len(), order(lanes)));

        for pool in lanes.pools.all.iter().filter(|pool| pool.limits(lanes)) {
            let name = &pool.name;
            let count = pool.lanes.len();
            let sizes = at_a_time(&pool.batches);
            line(out, depth, &format!("pool {name}: {count} lanes, {sizes}"));
        }
        for group in lanes.pools.groups.iter().filter(|group| group.canary_of.is_none()) {
            line(out, depth, &format!("{}: {}", self.nodes(&group.lanes), at_a_time(&group.batches)));
        }
    }

    /// Writes the windows of the lanes. If they differ, each line names its nodes.
    fn windows_of_lanes(&self, out: &mut String, each: &Lanes, depth: usize) {
        let mut windows: IndexMap<&String, Vec<ScopeId>> = IndexMap::new();
        for lane in &each.lanes {
            if let Some(window) = self.windows.get(&Gate::Scope(*lane)) {
                windows.entry(window).or_default().push(*lane);
            }
        }

        for (window, lanes) in windows {
            let is_for_all =
                each.lanes.iter().all(|lane| self.plan.window_at(Gate::Scope(*lane)) == Some(window));
            let who = if is_for_all { "each".to_string() } else { format!("{}:", self.nodes(&lanes)) };
            line(out, depth, &format!("{who} only in the window {window}"));
        }
    }

    /// Returns the nodes of some lanes.
    fn nodes(&self, lanes: &[ScopeId]) -> String {
        names(&lanes.iter().filter_map(|lane| self.plan.node_of(*lane)).collect::<Vec<&str>>())
    }

    /// Writes lanes. Lanes that do the same as the one before them share a line.
    fn lanes(&self, out: &mut String, lanes: &[ScopeId], depth: usize) {
        let describe = |lane: &ScopeId| {
            let ScopeKind::Lane { of, .. } = &self.plan.scope(*lane).kind else { return None };
            let mut text = String::new();
            self.gate(&mut text, Gate::Scope(*lane), depth + 1);
            self.scope(&mut text, *lane, depth + 1);
            Some((of.as_str(), without_name(&text, of), text))
        };
        let mut lanes = lanes.iter().filter_map(describe).peekable();
        while let Some((first, nameless, text)) = lanes.next() {
            line(out, depth, first);
            out.push_str(&text);
            let same = std::iter::from_fn(|| lanes.next_if(|(_, other, _)| *other == nameless));
            let same: Vec<&str> = same.map(|(name, ..)| name).collect();
            if !same.is_empty() {
                line(out, depth, &format!("{}: same as {first}", names(&same)));
            }
        }
    }
}

/// Removes the name of a lane from its text, so that the text can be compared with that of other lanes.
fn without_name(text: &str, name: &str) -> String {
    let is_word = |c: char| c.is_alphanumeric() || matches!(c, '-' | '.' | '_');
    let words = text.split_inclusive(|c| !is_word(c));
    words.map(|w| if w.trim_end_matches(|c| !is_word(c)) == name { &w[name.len()..] } else { w }).collect()
}

/// Returns how many lanes run at once: `3 at a time`.
pub fn at_a_time(batches: &[usize]) -> String {
    let sizes: Vec<String> = batches.iter().map(usize::to_string).collect();
    match batches {
        [1] => "one at a time".to_string(),
        _ => format!("{} at a time", sizes.join(", then ")),
    }
}

/// Returns how many lanes run at once, and how many of them are canaries.
pub(super) fn order(lanes: &Lanes) -> String {
    let mut text = at_a_time(&lanes.batches);
    match lanes.canary {
        0 => return text,
        1 => text.push_str(", one canary first"),
        n => text.push_str(&format!(", {n} canaries first")),
    }
    if lanes.soak > 0 {
        text.push_str(&format!(", then a {} soak", Value::Duration(lanes.soak)));
    }
    text
}

/// The marks before the steps, and what they mean.
const MARKS: [(&str, &str); 6] = [
    ("+", "makes a change"),
    ("~", "may be needed, decided during the run"),
    ("?", "is evaluated during the run"),
    ("=", "is already done, or passed"),
    ("!", "passed with a warning"),
    ("-", "is not needed"),
];

/// Returns the mark of a step.
fn mark(step: &Step) -> &'static str {
    match &step.work {
        ExpectedWork::Runs | ExpectedWork::Change { .. } if step.maybe => "~",
        ExpectedWork::Runs => "?",
        ExpectedWork::Change { .. } => "+",
        ExpectedWork::Done(note) if !note.warnings().is_empty() => "!",
        ExpectedWork::Done(_) => "=",
        ExpectedWork::Unused(_) | ExpectedWork::NotNeeded(_) => "-",
    }
}

/// Explains the marks that the text of the plan contains, and the column `steps` of its nodes.
pub fn legend(plan: &Plan) -> String {
    let used: BTreeSet<&str> = plan.steps.iter().map(mark).collect();
    let marks = MARKS.iter().filter(|(mark, _)| used.contains(mark));
    let marks: Vec<String> = marks.map(|(mark, meaning)| format!("`{mark}` {meaning}")).collect();
    let mut out = String::new();
    if !marks.is_empty() {
        line(&mut out, 0, &format!("legend: {}", marks.join("; ")));
    }
    if plan.steps.iter().any(|step| step.node.is_some()) {
        line(&mut out, 0, "steps: `8 of 10` means that 8 of the node's 10 steps make a change");
    }
    out
}

/// Returns the rows of a step. Each warning gets a separate row. `fails_now` is true for a check that fails before the run.
fn step(step: &Step, fails_now: bool) -> Vec<[String; 2]> {
    let note = match &step.work {
        ExpectedWork::Runs if fails_now => "currently fails; checked again at this point".to_string(),
        ExpectedWork::Runs => String::new(),
        ExpectedWork::Change { current, desired } => {
            let arrow = if desired.is_empty() { String::new() } else { format!("-> {desired}") };
            format!("{current} {arrow}").trim().to_string()
        }
        ExpectedWork::Done(note) => note.text().to_string(),
        ExpectedWork::Unused(note) | ExpectedWork::NotNeeded(note) => note.clone(),
    };
    let first = [format!("{} {}", mark(step), step.text), note];
    let warnings = step.work.warnings().iter().map(|warning| [String::new(), format!("warning: {warning}")]);
    std::iter::once(first).chain(warnings).collect()
}

/// Writes the hooks. Lanes with the same hook share a line.
fn hooks(out: &mut String, plan: &Plan) {
    let row = |same: &[PlanHook]| {
        let verbs: Vec<&str> = same[0].steps.iter().map(|step| step.text.as_str()).collect();
        let nodes: BTreeSet<&str> = same.iter().filter_map(|hook| plan.node_of(hook.scope?)).collect();
        let lanes = if nodes.len() > 1 { format!("  ({} nodes)", nodes.len()) } else { String::new() };
        [format!("on {}", same[0].text), format!("{}{lanes}", verbs.join("; "))]
    };
    if !plan.hooks.is_empty() {
        out.push('\n');
    }
    let groups = plan.hooks.chunk_by(|hook, next| hook.text == next.text && next.on == HookSubject::Node);
    columns(out, 0, &groups.map(row).collect::<Vec<_>>());
}

fn summary(out: &mut String, plan: &Plan) {
    let ends = plan.points_of_no_return();
    if !ends.is_empty() {
        let keys: Vec<&str> = ends.iter().map(|(id, _)| plan.step(*id).key.as_str()).collect();
        let first = if keys.len() > 1 { "the first of " } else { "" };
        line(out, 0, &format!("no rollback after {first}{}: {}", names(&keys), one_way_reasons(&ends)));
    }
    if let Some(asks) = plan.approval_count() {
        line(out, 0, &format!("approvals: {asks}"));
    }
    let count = |is: fn(&Step) -> bool| plan.steps.iter().filter(|step| is(step)).count();
    let changes = plan.changes();
    let plural = if changes == 1 { "change" } else { "changes" };
    let maybe = match count(|s| s.maybe) {
        0 => String::new(),
        maybe => format!("{maybe} possible, "),
    };
    let checks = count(|s| s.work.is_wanted() && !s.changes() && !s.maybe);
    let done = count(|s| matches!(s.work, ExpectedWork::Done(_)));
    let skipped = count(|s| matches!(s.work, ExpectedWork::Unused(_) | ExpectedWork::NotNeeded(_)));
    let counts =
        format!("{changes} {plural}, {maybe}{checks} to check, {done} already done, {skipped} not needed");
    line(out, 0, &counts);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::expect_work;
    use crate::plan::tests::{inventory, plan, probes, upgrade};

    #[test]
    fn the_legend_explains_only_the_marks_of_the_plan() {
        let inventory = inventory(1, 1);
        let mut plan = plan(&upgrade(), &inventory);
        let probes = probes(&plan, |_| false);
        expect_work(&mut plan, &probes);
        let legend = legend(&plan);
        assert!(legend.starts_with("legend: `+` makes a change; `?` is evaluated "), "{legend}");
        assert!(legend.contains("; `=` is already done") && !legend.contains("`~`"), "{legend}");
    }

    #[test]
    fn more_than_three_names_are_abbreviated() {
        assert_eq!(names(&["a", "b", "c"]), "a, b, c");
        assert_eq!(names(&["a", "b", "c", "d"]), "a .. d (4)");
    }
}
