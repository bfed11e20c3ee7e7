//! The commands under the steps of a plan, in the order in which its rehearsal has sent them.

use std::collections::{HashMap, HashSet};

use engine::plan::StepId;
use engine::sent_commands::{Port, SentCommand, SentResult};
use indexmap::IndexSet;
use operations::one_line;
use operations::plan::review::{PlanReview, StepCommands};
use operations::wording::with_node_as;
use stdlib::host::bookkeeping::is_bookkeeping;

use super::commands::{NODE, PULL, may_pull_images, pattern};
use super::node_kinds::kind_of;

/// The mark before a command.
const PROMPT: &str = "$ ";

/// What the same step has in common on two nodes: its key and its text without the node, and the node's kind and OS.
type StepSignature<'p> = (String, String, &'static str, &'p str);

/// The commands of a plan's steps.
pub(super) struct CommandLines<'p> {
    review: &'p PlanReview,
    /// The nodes on which the rehearsal has run a step.
    rehearsed_nodes: HashSet<&'p str>,
    /// The steps that stand in for those of all other nodes.
    stand_ins: HashMap<StepSignature<'p>, StepId>,
}

/// Returns whether a line of [`CommandLines`] is a command.
pub(super) fn is_command(line: &str) -> bool {
    line.trim_start().starts_with(PROMPT)
}

impl<'p> CommandLines<'p> {
    pub(super) fn of(review: &'p PlanReview) -> CommandLines<'p> {
        let mut lines = CommandLines { review, rehearsed_nodes: HashSet::new(), stand_ins: HashMap::new() };
        for id in review.rehearsed.by_step.steps.keys() {
            lines.rehearsed_nodes.extend(review.plan.subject(*id));
            // The last step wins, so the lanes after its own can share one line with it.
            if let Some(likeness) = lines.likeness(*id) {
                lines.stand_ins.insert(likeness, *id);
            }
        }
        lines
    }

    /// Returns the lines under a step.
    pub(super) fn under(&self, id: StepId) -> Vec<String> {
        let plan = &self.review.plan;
        let step = plan.step(id);
        let found = self.rehearsed(id);
        let has_changed = found.is_some_and(|(_, commands)| commands.has_changed);
        // The simulated node can lack something that the real one has already.
        if !self.review.rehearsed.has_run || (has_changed && !step.work.is_wanted()) {
            return Vec::new();
        }

        let mut lines = Vec::new();
        if may_pull_images(step) {
            lines.push(format!("{PROMPT}<other node>: {PULL}"));
        }
        if let Some((source, commands)) = found {
            let lane = plan.around(plan.step(source).scope).find_map(|scope| plan.node_of(scope));
            let from = plan.subject(source).unwrap_or_default();
            let to = plan.subject(id).unwrap_or_default();
            for sent in without_unit_ends(&commands.sent).filter(|sent| !is_bookkeeping(sent)) {
                lines.push(with_node_as(&line(sent, lane), from, to));
            }
        }
        // The number of retries and evictions differs on the real cluster.
        lines.dedup();

        if step.changes() && !has_changed {
            lines.push("(commands unknown: the rehearsal did not complete this change)".to_string());
        }
        lines
    }

    /// Explains the commands, and lists those that appear under no step.
    pub(super) fn footer(&self) -> String {
        let PlanReview { plan, rehearsed, .. } = self.review;
        if !plan.has_work() {
            return String::new();
        }
        if !rehearsed.has_run {
            return "commands: kup has not rehearsed this plan, so it cannot list them\n".to_string();
        }

        let mut bookkeeping = IndexSet::new();
        for sent in rehearsed.by_step.steps.values().flat_map(|commands| &commands.sent) {
            if is_bookkeeping(sent) {
                bookkeeping.insert(format!("{PROMPT}{}", one_line(&pattern(sent))));
            }
        }
        let others = rehearsed.by_step.others.iter().map(|sent| line(sent, None));

        let mut text = "commands: `$` runs on the node above it, unless another host is shown. The commands come from a rehearsal, so addresses, files and package versions may differ on the real nodes\n"
            .to_string();
        for (title, commands) in [
            ("bookkeeping: the steps also manage kup's own files and transient units", bookkeeping),
            ("outside of steps", others.collect()),
        ] {
            if !commands.is_empty() {
                text += &format!("\n{title}:\n  {}\n", Vec::from_iter(commands).join("\n  "));
            }
        }
        text
    }

    /// Returns the commands for a step, and the step that has sent them. A rehearsal has only a few workers of each kind.
    fn rehearsed(&self, id: StepId) -> Option<(StepId, &'p StepCommands)> {
        let source = match self.review.plan.subject(id) {
            Some(node) if !self.rehearsed_nodes.contains(node) => *self.stand_ins.get(&self.likeness(id)?)?,
            Some(_) | None => id,
        };
        Some((source, self.review.rehearsed.by_step.steps.get(&source)?))
    }

    fn likeness(&self, id: StepId) -> Option<StepSignature<'p>> {
        let PlanReview { plan, session, .. } = self.review;
        let step = plan.step(id);
        let node = session.inventory.nodes.get(plan.subject(id)?)?;
        let nameless = |text| with_node_as(text, &node.name, NODE);
        Some((nameless(&step.key), nameless(&step.text), kind_of(node), &node.os))
    }
}

/// Removes the second record of each command that runs in a transient unit.
fn without_unit_ends(all: &[SentCommand]) -> impl Iterator<Item = &SentCommand> {
    let started = all.iter().filter(|sent| sent.result == SentResult::Started);
    let units: HashSet<&str> = started.map(|sent| sent.unit.as_str()).collect();
    all.iter().filter(move |sent| sent.result == SentResult::Started || !units.contains(sent.unit.as_str()))
}

/// Returns the line of a command. It names the place, unless that is the node of the `lane` around the step.
fn line(sent: &SentCommand, lane: Option<&str>) -> String {
    let node = sent.node.as_deref();
    let command = pattern(sent).replace(NODE, node.unwrap_or(NODE));
    let is_here = sent.port == Port::Ssh && node == lane;
    let place = if is_here { String::new() } else { format!("{}: ", sent.place()) };
    one_line(&format!("{PROMPT}{place}{command}"))
}
