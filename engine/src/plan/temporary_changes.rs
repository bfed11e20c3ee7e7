//! Finds the changes that a playbook means to end again, such as a stopped operator or Ceph's `noout`, so that a stopped run can
//! list them. Unlike `step_pairs.rs`, this never decides an order, so it may also go by `before` blocks and opposite verbs.

use std::collections::{BTreeMap, HashMap};

use dsl::partial_eval::display;
use dsl::program::ArgumentRole;
use dsl::span::Span;

use super::{Plan, Step, StepId, StepPairs};
use crate::shell::{UNKNOWN_VALUE, commands_in};

/// The arguments that switch something off, each with the one that switches it on again.
const OPPOSITES: [(&str, &str); 13] = [
    ("add", "expire"),
    ("disable", "enable"),
    ("enable", "disable"),
    ("lock", "unlock"),
    ("mask", "unmask"),
    ("off", "on"),
    ("on", "off"),
    ("pause", "resume"),
    ("pause", "unpause"),
    ("set", "unset"),
    ("set-group", "unset-group"),
    ("stop", "start"),
    ("suspend", "resume"),
];

impl Plan {
    /// Returns the user's temporary changes, each with the steps that end it. Attachments and drains have their own records.
    pub(crate) fn temporary_changes(&self) -> BTreeMap<StepId, Vec<StepId>> {
        let is_own = |id: &StepId| {
            let is_drain = self.takes_out(*id) || self.brings_back(*id);
            self.step(*id).can_change() && !is_drain && !self.is_attached(*id)
        };
        let mut ends: BTreeMap<StepId, Vec<StepId>> = BTreeMap::new();
        for pair in StepPairs::of(self).all().filter(|pair| is_own(&pair.start)) {
            ends.entry(pair.start).or_default().push(pair.end);
        }

        let changes: Vec<StepId> = self.ids().filter(is_own).collect();
        for (start, end) in self.opposite_commands(&changes) {
            let known = ends.entry(start).or_default();
            if !known.contains(&end) {
                known.push(end);
            }
        }
        for (before, after) in &self.brackets {
            let closing = self.by_owner(changes.iter().copied().filter(|id| self.is_written_in(*id, *after)));
            for start in changes.iter().copied().filter(|id| self.is_written_in(*id, *before)) {
                let all = || closing.values().flatten().copied().collect();
                let mut later: Vec<StepId> = closing.get(&self.owner(start)).cloned().unwrap_or_else(all);
                later.retain(|end| *end > start);
                later.sort();
                ends.entry(start).or_insert(later);
            }
        }
        ends
    }

    fn is_written_in(&self, id: StepId, block: Span) -> bool {
        let span = self.step(id).span;
        span.file == block.file && block.start <= span.start && span.end <= block.end
    }

    fn by_owner(&self, ids: impl Iterator<Item = StepId>) -> HashMap<Option<&str>, Vec<StepId>> {
        let mut groups: HashMap<Option<&str>, Vec<StepId>> = HashMap::new();
        for id in ids {
            groups.entry(self.owner(id)).or_default().push(id);
        }
        groups
    }

    /// Returns the pairs of commands for one node such as `ceph osd set noout` and `ceph osd unset noout`.
    fn opposite_commands(&self, changes: &[StepId]) -> Vec<(StepId, StepId)> {
        let mut pairs = Vec::new();
        for ids in self.by_owner(changes.iter().copied()).into_values() {
            let mut open: Vec<(StepId, Vec<String>)> = Vec::new();
            for id in ids {
                for words in commands_in(&line(self.step(id))) {
                    match open.iter().position(|(_, first)| is_opposite(first, &words)) {
                        Some(place) => pairs.push((open.remove(place).0, id)),
                        None => open.push((id, words)),
                    }
                }
            }
        }
        pairs.retain(|(start, end)| start != end);
        pairs
    }
}

/// Returns the command line of a step. A result in it looks like a variable.
fn line(step: &Step) -> String {
    match step.traits.param(ArgumentRole::Command).and_then(|name| step.later.get(name)) {
        Some(template) => display(template).trim_matches('"').to_string(),
        None => step.text_arg(ArgumentRole::Command).unwrap_or_default().to_string(),
    }
}

/// The words after the verb may differ in their options, and the first command may add a reason.
fn is_opposite(first: &[String], second: &[String]) -> bool {
    let Some(place) = first.iter().zip(second).position(|(a, b)| a != b) else { return false };
    let (verb, other) = (first[place].trim_start_matches('-'), second[place].trim_start_matches('-'));
    let scales_up = verb == "replicas=0" && other.starts_with("replicas=");
    let is_toggle = verb.replace("true", "false") == other.replace("true", "false");

    let mut subjects =
        second[place + 1..].iter().filter(|word| !word.starts_with('-') && *word != UNKNOWN_VALUE);
    (scales_up || is_toggle || OPPOSITES.contains(&(verb, other)))
        && subjects.all(|word| first.contains(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_command_ends_another_one_only_for_the_same_subject() {
        for (line, expected) in [
            ("ceph osd set noout; ceph osd unset noout", true),
            ("ceph osd set noout; ceph osd unset norebalance", false),
            ("puppet agent --disable upgrade; puppet agent --enable", true),
            ("consul maint -enable; consul maint -disable", true),
            ("amtool silence add cluster=prod; amtool silence expire ${id}", true),
            ("kubectl scale deploy op --replicas=0; kubectl scale deploy op --replicas=${n}", true),
            ("kubectl patch cj a -p '{suspend:true}'; kubectl patch cj a -p '{suspend:false}'", true),
            ("systemctl stop old; systemctl start new", false),
        ] {
            let commands = commands_in(line);
            assert_eq!(is_opposite(&commands[0], &commands[1]), expected, "{line}");
        }
    }
}
