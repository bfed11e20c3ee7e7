//! What the operator has decided, and the check that no later command loses it. This reads only commands and step lines.

use std::collections::BTreeSet;

use super::Wrong;

#[derive(Default)]
pub(super) struct Decisions {
    /// Whether a person has paused the run.
    pub(super) is_paused: bool,
    /// Whether the run has asked for an approval, and has not received it.
    pub(super) awaits_approval: bool,
    /// How many workers one command may finish before the approval.
    unapproved_workers: Option<usize>,
    is_approved: bool,
    excluded: BTreeSet<String>,
    /// The setting that each drain must show, such as `job_wait=2h`.
    job_wait: Option<String>,
    has_balancer: bool,
    out_of_balancer: BTreeSet<String>,
    /// Whether the control plane has rebooted. If it reboots again, the playbook has started over.
    has_rebooted: bool,
}

impl Decisions {
    /// Adds the decisions of a command that kup has accepted.
    pub(super) fn add(&mut self, words: &[String]) {
        match words[1].as_str() {
            "abort" => *self = Decisions::default(),
            "resume" => self.is_paused = false,
            "approve" => {
                self.is_paused = false;
                self.awaits_approval = false;
                self.is_approved = true;
            }
            _ if self.is_paused => return,
            _ => {}
        }

        for pair in words.windows(2) {
            let value = &pair[1];
            match (pair[0].as_str(), value.split('=').next().unwrap()) {
                ("--without", _) => self.excluded.extend(value.split(',').map(str::to_string)),
                ("--only", _) => self.excluded.retain(|node| !value.split(',').any(|one| one == node)),
                ("--with", "std/load-balancer") if !self.has_balancer => {
                    self.has_balancer = true;
                    // An added extension needs a new run.
                    self.has_rebooted = false;
                }
                ("--set", "job_wait") => self.job_wait = Some(value.clone()),
                ("--set", "canary_question") => self.unapproved_workers = Some(1),
                ("--set", "rollback_window" | "rollback_window") if !value.ends_with("=0s") => {
                    self.unapproved_workers = Some(0)
                }
                _ => {}
            }
        }
    }

    /// Fails if the step lines of a command contradict a decision.
    pub(super) fn judge(&mut self, lines: &str) -> Result<(), Wrong> {
        let mut finished = 0;
        for line in lines.lines() {
            let words: Vec<&str> = line.split([' ', '"']).filter(|word| !word.is_empty()).collect();
            let words: Vec<&str> = words.iter().map(|word| word.trim_end_matches(':')).collect();
            match words[..] {
                [_, _, "begins" | "changes", ..] if self.is_paused => {
                    return Err(format!("the command ends a person's pause: {line}"));
                }
                [_, _, "changes", ..] if self.awaits_approval => {
                    return Err(format!("the command bypasses a pending approval: {line}"));
                }
                [_, node, "changes", ..] if self.excluded.contains(node) => {
                    return Err(format!("the command changes an excluded node: {line}"));
                }
                [_, "cp1", "changes", "reboot", ..] => {
                    if self.has_rebooted {
                        return Err(format!("the command starts over: {line}"));
                    }
                    self.has_rebooted = true;
                }
                [_, node, "changes", "drain", ..] => self.judge_drain(node, line)?,
                [_, node, "changes", "uncordon", ..] if node.starts_with('w') => finished += 1,
                [_, _, "done", "run", "command", "lbctl", "disable", node, ..] => {
                    self.out_of_balancer.insert(node.to_string());
                }
                [_, _, "done", "run", "command", "lbctl", "enable", node, ..] => {
                    self.out_of_balancer.remove(node);
                }
                _ => {}
            }
        }

        if !self.is_approved && self.unapproved_workers.is_some_and(|most| finished > most) {
            return Err(format!("the command finishes {finished} workers without an approval"));
        }
        Ok(())
    }

    fn judge_drain(&self, node: &str, line: &str) -> Result<(), Wrong> {
        if let Some(setting) = &self.job_wait
            && !line.contains(setting.as_str())
        {
            return Err(format!("the command loses {setting}: {line}"));
        }
        if self.has_balancer && node.starts_with('w') && !self.out_of_balancer.contains(node) {
            return Err(format!("the command loses the extension: {line}"));
        }
        Ok(())
    }
}
