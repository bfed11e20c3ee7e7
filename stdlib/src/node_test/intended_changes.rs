//! The changes that a plan makes to each node that it tests. A change that the playbook asks for does not count as a loss.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use dsl::program::{ArgumentRole, VerbKind, VerbProperty};
use dsl::value::Value;
use engine::claim::ClaimName;
use engine::plan::effects::{Certainty, HostChange, HostEffects};
use engine::plan::{Plan, Step, StepId};
use runtime::local_files;

use crate::args::{InstallRuntimeArgs, TryNewNodeArgs, TryNodeArgs, VerbArgs};

/// What a plan does with one node.
#[derive(Default)]
pub(super) struct NodeChanges {
    /// The last test of the node.
    pub(super) last_test: Option<StepId>,
    /// Whether the playbook itself asks for a test, and not only the planner after a change.
    pub(super) is_always_tested: bool,
    pub(super) may_restart_runtime: bool,
    pub(super) tries_node_ports: bool,
    /// The steps that may change the node.
    changes: Vec<StepId>,
    /// Steps that run at the same time wait for the same first test.
    pub(super) first_test: tokio::sync::Mutex<()>,
}

/// The changes that a playbook intends.
#[derive(Clone, Default)]
pub(super) struct IntendedChanges {
    /// New settings of the kubelet.
    pub(super) kubelet: bool,
    /// The loss of manual edits.
    pub(super) overwrites_edits: bool,
    /// New settings of the runtime.
    pub(super) runtime: bool,
    /// The limits of a new runtime.
    pub(super) limits: bool,
    /// New static pods.
    pub(super) static_pods: bool,
    /// The end of a service or a package.
    pub(super) fewer_programs: bool,
    /// The removal of a package, whose services kup does not know.
    pub(super) fewer_packages: bool,
    /// What the user's steps do.
    pub(super) effects: HostEffects,
}

/// Returns the node group of which a step tests a new node.
fn tested_group(step: &Step) -> Option<String> {
    TryNewNodeArgs::of_step(step).filter(|test| test.tests).map(|test| test.group)
}

/// Returns whether a test may connect to NodePorts.
pub(super) fn tries_node_ports(step: &Step) -> bool {
    TryNodeArgs::of_step(step).is_some_and(|test| test.tries_node_ports)
}

/// Returns the turn of each node and of each node group that a plan tests.
pub(super) fn of_plan(plan: &Plan) -> HashMap<String, NodeChanges> {
    let mut turns: HashMap<String, NodeChanges> = HashMap::new();
    for (id, step) in plan.ids().zip(&plan.steps) {
        let node = step.tested_node().filter(|_| !step.is_turned_off());
        if let Some(name) = node.map(str::to_string).or_else(|| tested_group(step)) {
            let turn = turns.entry(name).or_default();
            turn.last_test = Some(id);
            turn.tries_node_ports |= tries_node_ports(step);
            turn.is_always_tested |= step.follows.is_empty();
        }
    }

    for (id, step) in plan.ids().zip(&plan.steps).filter(|(_, step)| step.work.is_wanted() || step.maybe) {
        if let Some(turn) = step.changed_node().and_then(|node| turns.get_mut(node)) {
            turn.may_restart_runtime |= step.is_custom()
                || ClaimName::Kernel.is_in(&step.ensures)
                || step.has(VerbProperty::RestartsRuntime);
            turn.changes.push(id);
        }
    }
    turns
}

impl NodeChanges {
    /// Returns what the steps ask for, except for those that the run has `skipped`.
    pub(super) fn asked(
        &self,
        plan: &Plan,
        playbook_dir: &Path,
        skipped: &BTreeSet<StepId>,
    ) -> IntendedChanges {
        let mut intended = IntendedChanges::default();
        for id in self.changes.iter().filter(|id| !skipped.contains(id)) {
            intended.add(plan.step(*id), playbook_dir);
        }
        intended
    }
}

impl IntendedChanges {
    /// Returns whether a step makes a change to a mount, a port or another subject. An unknown binary counts if it names the
    /// subject. The plan warns of this.
    pub(super) fn has(&self, change: HostChange, subject: &str) -> bool {
        self.effects.does_to(change, Some(subject)) != Certainty::No
    }

    fn add(&mut self, step: &Step, playbook_dir: &Path) {
        self.kubelet |= step.has(VerbProperty::ConfiguresKubelet);
        self.static_pods |= step.has(VerbProperty::WritesStaticPods);
        self.limits |= InstallRuntimeArgs::of_step(step).is_some_and(|install| !install.keeps_limits);
        if !step.is_custom() {
            return;
        }

        let removes =
            step.kind == VerbKind::Setup && step.args.values().any(|value| *value == Value::Bool(false));
        self.fewer_programs |= removes;
        self.fewer_packages |= removes && step.arg(ArgumentRole::Service).is_none();

        let effects = local_files::effects(step, playbook_dir);
        self.kubelet |= may_configure(step, &effects, HostChange::Kubelet) != Certainty::No;
        self.runtime |= may_configure(step, &effects, HostChange::Runtime) != Certainty::No;
        self.static_pods |= effects.does_to(HostChange::StaticPods, None) != Certainty::No;
        self.effects.append(effects);
    }
}

/// Returns whether a step gives the kubelet or the runtime new settings. Any unknown binary in a script may do so, but in a command
/// line only one that names their files. The node test takes unknown for yes, and the plan says so.
pub(super) fn may_configure(step: &Step, effects: &HostEffects, change: HostChange) -> Certainty {
    if step.arg(ArgumentRole::Script).is_some() {
        effects.does(change)
    } else {
        effects.does_to(change, None)
    }
}
