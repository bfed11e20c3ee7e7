//! The laws: rules that no plan may break. They are pure functions of a plan, the claims of its steps and the
//! inventory. A plan breaks a law if one of its schedules does. A playbook lifts a law with `allow`. During a run,
//! `live` compares the steps with the cluster as it is at that moment.
//!
//! To add a law:
//!
//! 1. Write its K08 page in `dsl/pages/`, and add it to `Law::ALL` in `dsl/src/law.rs`.
//! 2. Make `reads` in `applies.rs` true for every step that can break it. Otherwise `kup check` can miss it.
//! 3. Call its rule from `violations`. Ask `judge.is_new` before `judge.report`, or `allow` has no effect.
//! 4. Add an unsafe and a safe playbook to `tests/plan/laws/`.

mod applies;
mod conditions;
mod departures;
mod etcd_quorum;
mod expected_rollback;
mod facts;
mod live;
mod needs;
mod order;
mod out_of_service;
mod outages;
mod rollback;
#[cfg(test)]
mod tests;
mod versions;

use std::collections::HashSet;

pub use dsl::law::Law;
use dsl::program::{Effect, OnFailure, VerbKind};
use dsl::span::Span;

pub use self::applies::applies_to;
pub use self::departures::{all_workers_leave, has_only_tainted_workers};
pub(crate) use self::etcd_quorum::unanswered;
pub use self::etcd_quorum::{ServerProblem, ServerSeverity, is_server, takes_server_away};
pub use self::expected_rollback::{expected_rollback, expected_stage_rollbacks, expected_worker_rollback};
use self::facts::PlanFacts;
pub(crate) use self::live::{
    LawConflict, LawGuard, WorkerPlaces, conflict, drains, full_batch, is_repeatable, minor,
    own_undo_conflict, restored_minor, undo_block_conflict, undo_needs_drained,
};
pub use self::live::{LiveCluster, LiveServer, held_without, must_go_back, needs_drained};
use self::order::StepOrder;
pub use self::out_of_service::OutOfService;
use self::outages::OutageSteps;
use self::versions::ComponentVersions;
use crate::claim::ClaimName;
use crate::inventory::Inventory;
pub(crate) use crate::plan::rollback::commands::MANIFESTS;
pub use crate::plan::service::{
    kept_out, returned, rotated_in, rotated_out, started, stopped, upgraded_server,
};
use crate::plan::{Plan, ScopeKind, Step, StepId, Undo, service};
pub use crate::version_skew::is_combined;

/// A schedule in which a plan breaks a law.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The law.
    pub law: Law,
    /// The step at which the law is broken.
    pub step: StepId,
    /// The problem as a sentence: "`install kubelet` can run on w1 before the node is drained".
    pub text: String,
    /// The steps that break the law, in the order in which they do, one step a line: "w1: install kubelet
    /// version=v1.34.2". Steps that do not matter are left out.
    pub schedule: Vec<String>,
    /// How to fix it.
    pub fix: String,
}

/// Returns the laws that some schedule of the plan breaks, in the order of the plan. There is at most one violation for
/// each line of the playbook and law.
pub fn violations(plan: &Plan, inventory: &Inventory) -> Vec<Violation> {
    let order = &StepOrder::new(plan);
    let facts = &PlanFacts::new(plan);
    let mut checker = LawChecker {
        plan,
        inventory,
        order,
        facts,
        found: Vec::new(),
        broken: HashSet::new(),
        has_overlap: false,
    };

    let versions = ComponentVersions::new(&checker);
    versions.judge_hops(&mut checker);
    versions.judge_skew(&mut checker);

    let outages = OutageSteps::new(&checker);
    outages.judge_control_plane(&mut checker);
    outages.judge_batches(&mut checker);
    outages.judge_room(&mut checker);

    needs::judge(&mut checker, &versions);
    needs::judge_reboots(&mut checker);
    needs::judge_restores(&mut checker);
    departures::judge(&mut checker);

    rollback::judge(&mut checker, &versions);
    checker.judge_undo();

    checker.found.sort_by_key(|violation| (violation.step, violation.law));
    checker.found
}

/// Returns the steps that kup cannot judge: commands and scripts that change nodes. There is one for each line of the
/// playbook.
pub fn unjudged(plan: &Plan) -> Vec<StepId> {
    let mut lines = HashSet::new();
    let is_open = |step: &Step| step.node.is_some() && is_command(step) && step.work.is_wanted();
    plan.ids().filter(|id| is_open(plan.step(*id)) && lines.insert(plan.step(*id).span)).collect()
}

/// Returns the control plane nodes and the etcd hosts.
pub(crate) fn server_names(inventory: &Inventory) -> HashSet<String> {
    inventory.nodes.values().filter(|node| is_server(node)).map(|node| node.name.clone()).collect()
}

fn is_command(step: &Step) -> bool {
    step.kind == VerbKind::Command
}

/// Returns the node on which a step can interrupt a service: it disrupts the node, runs a command on it, or writes the manifest
/// of a static pod.
pub fn interrupted(step: &Step) -> Option<&str> {
    // The kubelet restarts a static pod when its manifest changes.
    let writes_manifest = step.written_file().is_some_and(|path| path.starts_with(MANIFESTS));
    let changes_services = matches!(step.kind, VerbKind::Command | VerbKind::Setup | VerbKind::Restart);
    let interrupts = step.effect == Effect::DisruptsNode || changes_services || writes_manifest;
    step.node.as_deref().filter(|_| interrupts)
}

/// Returns a step as a line of a schedule: "w1: drain".
fn line(step: &Step) -> String {
    step.node.as_ref().map_or_else(|| step.text.clone(), |node| format!("{node}: {}", step.text))
}

/// Returns the beginning of a message: "`restart kubelet` can run on w1".
fn can_run(step: &Step) -> String {
    let on = step.node.as_ref().map_or(String::new(), |node| format!(" on {node}"));
    format!("`{}` can run{on}", step.short_text())
}

/// The plan that is checked, and the violations found so far.
struct LawChecker<'p> {
    plan: &'p Plan,
    inventory: &'p Inventory,
    order: &'p StepOrder<'p>,
    facts: &'p PlanFacts<'p>,
    found: Vec<Violation>,
    /// The lines of the violations, with the laws.
    broken: HashSet<(Span, Law)>,
    /// Whether a violation says that two blocks work on the same node at the same time. This one mistake breaks many lines.
    has_overlap: bool,
}

impl LawChecker<'_> {
    /// Returns whether a violation at a step counts. The playbook can allow it, and each line is reported once.
    fn is_new(&self, id: StepId, law: Law) -> bool {
        let step = self.plan.step(id);
        !step.allows(law) && !self.broken.contains(&(step.span, law))
    }

    /// Reports a violation at a step. `steps` are those of the schedule.
    fn report(&mut self, law: Law, step: StepId, steps: &[StepId], text: String, fix: &str) {
        self.add(Violation { law, step, text, schedule: self.schedule(steps), fix: fix.to_string() });
    }

    fn add(&mut self, violation: Violation) {
        self.broken.insert((self.plan.step(violation.step).span, violation.law));
        self.found.push(violation);
    }

    /// Describes steps in an order in which they can run. Steps without an order stay as they are given.
    fn schedule(&self, steps: &[StepId]) -> Vec<String> {
        let mut sorted: Vec<StepId> = Vec::new();
        for id in steps.iter().copied() {
            if !sorted.contains(&id) {
                let later = sorted.iter().position(|other| self.order.is_before(id, *other));
                sorted.insert(later.unwrap_or(sorted.len()), id);
            }
        }
        sorted.into_iter().map(|id| line(self.plan.step(id))).collect()
    }

    fn can_run(&self, id: StepId) -> String {
        can_run(self.plan.step(id))
    }

    /// Returns the innermost block that contains two steps, if they can run at the same time.
    fn side_by_side(&self, a: StepId, b: StepId) -> Option<&ScopeKind> {
        let LawChecker { plan, order, .. } = *self;
        if a == b || order.is_before(a, b) || order.is_before(b, a) {
            return None;
        }
        order.decisions([a, b])?;
        let kind = &plan.scope(plan.common_scope(a, b)?).kind;
        (!matches!(kind, ScopeKind::Each(lanes) if lanes.is_sequence())).then_some(kind)
    }

    /// Reports steps that a rollback cannot undo, if the playbook or their stage has `on failure { rollback }`.
    fn judge_undo(&mut self) {
        for id in self.plan.ids() {
            let step = self.plan.step(id);
            let Undo::OneWay(why) = &step.undo else { continue };
            // An attached step must not close the way back of the playbook without a word.
            // A control plane upgrade cannot have an undo, and the plan shows this point of no return.
            let upgrades_server =
                ClaimName::Applied.is_in(&step.ensures) || service::upgraded_server(step).is_some();
            let rolls_back = self.plan.on_failure == OnFailure::Rollback
                || self.plan.stage_with_rollback(step.scope).is_some();
            let counts = (rolls_back && !upgrades_server) || self.plan.is_attached(id);
            if counts && step.changes() && self.is_new(id, Law::UndoOrSaySo) {
                let text = format!("the run cannot be rolled back after `{}`: {why}", step.action);
                let fix = "add an `undo` block to the step, or `allow no-undo \"reason\"`";
                self.report(Law::UndoOrSaySo, id, &[id], text, fix);
            }
        }
    }
}
