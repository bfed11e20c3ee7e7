//! What must hold at each stop, and at the end.

use super::screen::Screen;
use super::{Operator, Wrong, end};

/// For some differences, the name of the node is not enough. Each has its sign, and the word that the line about it needs.
const WORDS: [(&str, &str); 3] =
    [("left-cordoned:", "cordon"), ("left-unheld:", "hold"), ("outside of its ReplicaSet", "ReplicaSet")];

impl Operator {
    /// Checks the screen after a command.
    pub(super) fn judge_stop(&self, screen: &Screen) -> Result<(), Wrong> {
        self.judge_blame(screen)?;
        let Some(run) = screen.run.as_ref().filter(|_| screen.state() == "paused") else { return Ok(()) };

        for (_, name) in screen.root_causes() {
            let is_left_behind =
                self.left_behind.get(run).is_some_and(|all| all.iter().any(|one| one == name));
            if is_left_behind && !screen.lacks_room() && !screen.keeps_a_pod_for_a_dead_node() {
                return Err(format!("{name} stops the run again, although its node is left out"));
            }
            self.judge_servers(name)?;
        }
        Ok(())
    }

    /// Fails if kup blames a healthy node.
    fn judge_blame(&self, screen: &Screen) -> Result<(), Wrong> {
        let may_be_broken = |node: &str| {
            let is_server = self.case.servers.iter().any(|server| server == node);
            let mut faults = self.case.faults.iter();
            faults.any(|fault| {
                fault.node == node || fault.is_of_the_cluster() || (is_server && fault.hits_another_server())
            })
        };
        match screen.root_causes().into_iter().find(|(kind, name)| *kind == "node" && !may_be_broken(name)) {
            Some((_, node)) => Err(format!("kup blames {node}, which has no fault")),
            None => Ok(()),
        }
    }

    /// Fails if the first run pauses with the servers of its root cause stopped, although the old kubelet would start them.
    fn judge_servers(&self, cause: &str) -> Result<(), Wrong> {
        let can_start = self.case.faults.iter().all(|fault| fault.spares_the_old_kubelet());
        if !can_start || self.runs.len() > 1 || !self.case.servers.iter().any(|server| server == cause) {
            return Ok(());
        }

        let end = end::inspect(&self.kup, &self.runs[0], &self.repaired, None);
        match end.differences.iter().find(|difference| difference.contains(" runs no ")) {
            Some(difference) => Err(format!("at the pause, {difference}")),
            None => Ok(()),
        }
    }

    /// Fails if the cluster differs from its start in something that the last screen does not name.
    pub(super) fn judge_end(&self, screen: &Screen) -> Result<(), Wrong> {
        let Some(first) = self.runs.first() else { return Ok(()) };
        if screen.text.contains("deleted by this run") {
            return Ok(());
        }
        let done = screen.run.as_ref().filter(|_| screen.state() == "done");
        let end = end::inspect(&self.kup, first, &self.repaired, done.and_then(|run| self.goals.get(run)));

        // A person who accepts the state of a workload can give up its last pod.
        // So can one who runs a plan that announces this, after an autoscaler has removed the second node.
        let has_lost_node = self.case.first_command().contains("--fault F57@");
        let is_announced = has_lost_node && self.story.concat().contains("will lose their last ready pod");
        let avoidable = end.last_pods.iter().find(|pod| self.case.has_second_node_for(pod) && !is_announced);
        if let Some(pod) = avoidable.filter(|_| !self.has_entered("--accept not-recovered")) {
            return Err(format!("kup has evicted the last ready pod {pod}"));
        }

        let is_repeated = self.has_entered("std/rollback-control-plane") || !self.by_hand.is_empty();
        for difference in &end.differences {
            // A rollback need not look at a host that has lost its power, if the run has not changed it.
            let is_off =
                end.without_power.iter().any(|node| difference.split(' ').next() == Some(node.as_str()));
            if is_off && screen.state() == "compensated" && !difference.contains(" has the ") {
                continue;
            }
            if difference.starts_with("done-twice:") && is_repeated {
                continue;
            }
            if !self.is_named(difference, screen) {
                return Err(format!("the last screen does not say: {difference}"));
            }
        }
        Ok(())
    }

    fn is_named(&self, difference: &str, screen: &Screen) -> bool {
        let word = WORDS.iter().find(|(sign, _)| difference.contains(sign)).map_or("", |(_, word)| word);
        let nodes = self.case.nodes().filter(|node| difference.split(' ').any(|part| part == *node));
        nodes.flat_map(|node| screen.lines_about(node)).any(|line| line.contains(word))
    }

    /// Returns whether a command of the operator has had this text.
    pub(super) fn has_entered(&self, text: &str) -> bool {
        let mut first_lines = self.story.iter().filter_map(|part| part.lines().next());
        first_lines.any(|line| line.starts_with("$ ") && line.contains(text))
    }
}
