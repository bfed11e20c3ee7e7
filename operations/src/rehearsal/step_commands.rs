//! Turns the commands of a rehearsal into those that the real plan lists for each step.

use std::collections::{BTreeMap, HashMap};

use engine::plan::{Plan, StepId};

use super::pass::RehearsalPass;
use crate::plan::review::{CommandsByStep, StepCommands};

impl CommandsByStep {
    /// Adds the commands of a pass. A step keeps those of the first pass in which it has completed its change.
    pub(super) fn add(&mut self, real: &Plan, pass: &RehearsalPass) {
        let by_key: HashMap<&str, StepId> = real.ids().map(|id| (real.step(id).key.as_str(), id)).collect();
        let in_real = |id: StepId| by_key.get(pass.plan.step(id).key.as_str()).copied();

        let mut steps: BTreeMap<StepId, StepCommands> = BTreeMap::new();
        for sent in &pass.commands {
            match sent.step.and_then(in_real) {
                Some(id) => steps.entry(id).or_default().sent.push(sent.clone()),
                None => self.others.push(sent.clone()),
            }
        }
        for id in pass.completed_changes.iter().copied().filter_map(in_real) {
            steps.entry(id).or_default().has_changed = true;
        }

        for (id, new) in steps {
            if self.steps.get(&id).is_none_or(|old| new.has_changed && !old.has_changed) {
                self.steps.insert(id, new);
            }
        }
    }
}

impl RehearsalPass {
    /// Replaces the addresses that verbs have read from the model, because the real cluster has other ones.
    pub(super) fn hide_simulated_addresses(&mut self) {
        for sent in &mut self.commands {
            let step = sent.step.map_or("", |id| &self.plan.step(id).text);
            sent.command = with_placeholders(&sent.command, step);
        }
    }
}

/// An address in the step's own text stays, because a real network can overlap with the simulated one.
fn with_placeholders(command: &str, step: &str) -> String {
    let mut text = command.to_string();
    for separator in ['.', ':'] {
        let ends_word = |c: char| !c.is_ascii_alphanumeric() && c != separator;
        for part in std::mem::take(&mut text).split_inclusive(ends_word) {
            let word = part.trim_end_matches(ends_word);
            let is_hidden = sim::is_simulated_address(word) && !step.split(ends_word).any(|own| own == word);
            text.push_str(if is_hidden { "<address>" } else { word });
            text.push_str(&part[word.len()..]);
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_addresses_of_the_model_become_placeholders() {
        for (command, wanted) in [
            ("iptables -d 10.77.0.11 -p tcp", "iptables -d <address> -p tcp"),
            (
                "https://10.77.0.1:2379,https://[fd00:77::12]:2379",
                "https://<address>:2379,https://[<address>]:2379",
            ),
            ("ping 10.77.0.14 127.0.0.1 110.77.0.11", "ping 10.77.0.14 127.0.0.1 110.77.0.11"),
        ] {
            assert_eq!(with_placeholders(command, "run command \"ping 10.77.0.14\""), wanted);
        }
    }
}
