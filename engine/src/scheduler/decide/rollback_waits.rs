//! A rollback repeats the health waits that followed the user's changes, before it goes to the next node. The journal records a
//! repeated wait as the undo of that wait, so a retry never repeats the undo before it. This needs nothing new in stored plans.

use dsl::program::{Kind, Role};
use dsl::value::Value;

use crate::law::{self, Severity};
use crate::plan::{Step, StepId};
use crate::problem::{Advice, Failure, Remedy};
use crate::scheduler::{Scheduler, StepState};

impl Scheduler {
    /// Returns whether the rollback must still repeat a wait.
    pub fn is_wait_due(&self, wait: StepId) -> bool {
        self.state.replays.waits.get(&wait).is_some_and(|node| self.repeats_wait(wait, node))
    }

    /// Returns a wait that must pass before the next undo.
    pub(super) fn next_wait(&mut self) -> Option<StepId> {
        for (wait, node) in &self.state.replays.waits {
            let queue = &self.run.rollback;
            if !self.rolls_back(*wait) || queue.ignored_waits.contains(wait) {
                continue;
            }

            let has_failed = |id: &StepId| id == wait || self.plan.owner(*id) == Some(node.as_str());
            if queue.not_undone.iter().any(has_failed) || !self.repeats_wait(*wait, node) {
                self.run.rollback.ignored_waits.insert(*wait);
            } else if !self.has_undos_before(*wait, node) && !self.needs_later_undo(*wait, node) {
                return Some(*wait);
            }
        }
        None
    }

    /// Returns whether the next undos still change the node of a wait.
    fn has_undos_before(&self, wait: StepId, node: &str) -> bool {
        let plan = &self.plan;
        let pairs = self.pairs_around(wait);
        let next = self.run.rollback.next.iter().copied();

        for id in next.take_while(|id| plan.owner(*id).is_none_or(|owner| owner == node)) {
            // The node is about to leave service for an earlier stage.
            if plan.brings_back(id) && plan.lane_or_stage(id) != plan.lane_or_stage(wait) {
                return self.is_unfinished(wait);
            }
            if plan.owner(id).is_some() && !pairs.iter().any(|pair| pair.start == id) {
                return true;
            }
        }
        false
    }

    /// Returns whether a wait may be unable to pass before a later undo. It is then postponed.
    fn needs_later_undo(&self, wait: StepId, node: &str) -> bool {
        let plan = &self.plan;
        let has_failed = self.state.step(wait).failed;
        let next = self.run.rollback.next.iter().copied();
        let mut changes = next.filter(|id| plan.needs_replay(*id));

        // Without the other server, etcd may have no quorum. Meanwhile the laws protect the servers that work.
        if self.servers.contains(node) && self.servers.len() > 1 {
            let is_down = |other: &str| other != node && self.last_severity(other) > Some(Severity::Node);
            return changes.filter_map(|id| plan.owner(id)).any(is_down);
        }

        let may_be_cause = |id: StepId| {
            plan.lane_or_stage(id) != plan.lane_or_stage(wait)
                && (plan.owner(id).is_none_or(|owner| owner == node) || self.is_unfinished(id))
        };
        has_failed && changes.any(may_be_cause)
    }

    /// Returns whether a wait applies to the state before the run.
    fn repeats_wait(&self, wait: StepId, node: &str) -> bool {
        let plan = &self.plan;
        let step = plan.step(wait);
        let record = self.state.step(wait);
        let is_chosen = plan.whens(step.scope).all(|(scope, _)| self.state.scope(scope).runs != Some(false));
        let is_skipped = record.state == StepState::Skipped || record.skipped_by.is_some();
        if !is_chosen || is_skipped || self.state.is_excluded(node) || self.has_removed(node) {
            return false;
        }

        // Outside of a lane, a wait is about the whole cluster, and the other workers are not rolled back yet.
        if plan.owner(wait).is_none() && !self.servers.contains(node) {
            return false;
        }
        if step.is_health_wait() {
            return true;
        }

        // Any other wait must have passed somewhere. A user who skips it in the rollback does so for all nodes.
        let mut has_passed = false;
        for id in
            plan.ids().filter(|id| plan.step(*id).span == step.span && plan.step(*id).action == step.action)
        {
            let same = self.state.step(id);
            if same.undo_attempt > 0
                && same.skipped_by.is_some()
                && !self.state.scope(plan.lane_or_stage(id)).left_out
            {
                return false;
            }
            has_passed |= same.passed;
        }
        has_passed && (step.kind == Kind::Wait || !self.may_expect_change(wait, node))
    }

    /// Returns whether a wait with the user's command may check the change itself, so that it cannot pass after the undo.
    fn may_expect_change(&self, wait: StepId, node: &str) -> bool {
        let plan = &self.plan;
        let step = plan.step(wait);
        // On a drained worker, the node test shows its health. A read with retries usually verifies the change.
        let verifies = plan.drain_around(wait).is_some() || step.arg(Role::Interval).is_none();
        if !step.later.is_empty() || (verifies && !self.servers.contains(node)) {
            return true;
        }

        let own = plan.steps_beside(wait).filter(|id| plan.owner(*id) == Some(node));
        let (earlier, later): (Vec<StepId>, Vec<StepId>) =
            own.filter(|id| plan.step(*id).can_change()).partition(|id| *id < wait);

        // A wait between a stop and a start, for example, expects a state that does not last.
        let pairs = self.pairs_around(wait);
        let is_temporary = pairs.iter().any(|pair| Some(&pair.start) == earlier.last());
        let has_later_wait = later.first().is_some_and(|change| {
            plan.steps_beside(wait)
                .any(|id| id > *change && plan.owner(id) == Some(node) && plan.step(id).kind == step.kind)
        });
        if is_temporary || has_later_wait {
            return true;
        }

        let changes: Vec<&Step> = earlier
            .iter()
            .filter(|id| self.has_found_work(**id) && plan.needs_replay(**id))
            .map(|id| plan.step(*id))
            .collect();
        if !self.servers.contains(node) && ends_with_new_service(&changes) {
            return true;
        }

        let line = step.text_arg(Role::Command).unwrap_or_default();
        let expected = expected_words(line);
        earlier.iter().any(|id| expected.iter().any(|word| introduces(plan.step(*id), word)))
    }

    /// Returns whether an undo changes a static pod, and no wait will notice its restart. The old process still answers for a
    /// while, so the laws would let the next server begin.
    pub(super) fn must_settle(&self, id: StepId) -> bool {
        let plan = &self.plan;
        let Some(node) = plan.owner(id).filter(|node| self.servers.contains(*node)) else { return false };
        if !self.rolls_back(id) || self.servers.len() < 2 || !plan.needs_replay(id) {
            return false;
        }

        let later: Vec<StepId> = plan.steps_beside(id).filter(|other| *other > id).collect();
        let may_restart = may_change_manifest(plan.step(id))
            || later.iter().any(|other| plan.step(*other).kind == Kind::Soak);
        may_restart && !later.iter().any(|wait| plan.step(*wait).is_wait() && self.repeats_wait(*wait, node))
    }

    /// Adds the way forward to the failure of a repeated wait.
    pub(super) fn failed_wait(&self, wait: StepId, failure: Failure) -> Failure {
        let step = self.plan.step(wait);
        let Some(node) = self.state.replays.waits.get(&wait) else { return failure };
        let problem = if !step.is_health_wait() {
            format!("this wait fails on {node} after the undo")
        } else if self.state.out_of_service.is_kept_out(node) {
            format!("{node} is not healthy, so it stays cordoned")
        } else {
            format!("{node} is not healthy after the undo")
        };

        let skip = Remedy::Skip { step: step.key.clone(), why: "checked manually".to_string() };
        let hint = format!("repair {node} and retry the rollback, or skip this wait first with ");
        let explained =
            Failure::last(problem).because(failure.reason()).with_hint(Advice::new(&hint, skip, ""));
        Failure { timed_out: failure.timed_out, ..explained }
    }
}

/// Returns whether a step mentions the directory of the static pods, or keeps a directory or a pattern that may cover it.
fn may_change_manifest(step: &Step) -> bool {
    let directory = law::MANIFESTS.trim_end_matches('/');
    if step.args.values().any(|value| value.to_string().contains(directory)) {
        return true;
    }

    let Some(Value::List(kept)) = step.arg(Role::KeptFiles) else { return false };
    let mut prefixes = kept.iter().filter_map(|path| path.as_text()?.split(['*', '?', '[']).next());
    prefixes.any(|prefix| directory.starts_with(prefix))
}

/// Returns whether the last of some changes sets up or restarts something that their undos remove.
fn ends_with_new_service(changes: &[&Step]) -> bool {
    let Some(last) = changes.last() else { return false };
    let mut undo_lines = last.undo.steps().iter().filter_map(|undo| undo.text_arg(Role::Command));
    if undo_lines
        .any(|line| words(line).any(|word| matches!(word, "remove" | "purge" | "uninstall" | "disable")))
    {
        return true;
    }

    // A service that the lane has stopped and started again is not new.
    let mut setups = changes.iter().filter(|change| change.kind == Kind::Setup);
    let Some(service) = last.text_arg(Role::Service) else {
        return last.kind == Kind::Setup;
    };
    let first = setups.find(|setup| setup.args.values().any(|value| value.to_string().contains(service)));
    first.is_some_and(|setup| !setup.stops_service())
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && !"._-/".contains(c)).filter(|word| !word.is_empty())
}

/// Returns the values that a command line looks for: the pattern of a `grep`, the file of a `test`, or what follows ` = `.
fn expected_words(line: &str) -> Vec<&str> {
    let mut expected = Vec::new();
    for marker in ["grep ", " = ", " == ", "test -"] {
        for rest in line.split(marker).skip(1) {
            let mut candidates = words(rest).filter(|word| word.starts_with("--") || !word.starts_with('-'));
            expected.extend(
                candidates.find(|word| word.len() > 1).map(|word| word.trim_start_matches(['-', 'v'])),
            );
        }
    }
    expected.retain(|word| word.len() > 1);
    expected
}

/// Returns whether a change contains a word that its undo does not.
fn introduces(change: &Step, word: &str) -> bool {
    let has_word = |value: &Value| {
        words(&value.to_string()).any(|own| own.trim_start_matches(['-', 'v']).starts_with(word))
    };
    let mut new =
        [Role::Command, Role::Content, Role::Guard].into_iter().flat_map(|role| change.args_with(role));
    let mut old =
        change.undo.steps().iter().flat_map(|undo| undo.args.values()).chain(change.arg(Role::File));
    new.any(has_word) && !old.any(|value| value.to_string().contains(word))
}
