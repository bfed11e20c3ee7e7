//! The changes that a plan makes to each node that it tests. A change that the playbook asks for does not count as a loss.

use std::collections::{HashMap, HashSet};

use dsl::program::{Kind, Property, Role};
use engine::claim::Name;
use engine::plan::{Plan, Step, StepId};

use crate::args::{InstallRuntimeArgs, TryNewNodeArgs, TryNodeArgs, VerbArgs};
use crate::basics::*;

/// What a plan does with one node.
#[derive(Default)]
pub(super) struct Turn {
    /// The last test of the node.
    pub(super) last_test: Option<StepId>,
    /// Whether the playbook itself asks for a test, and not only the planner after a change.
    pub(super) is_always_tested: bool,
    pub(super) may_restart_runtime: bool,
    pub(super) tries_node_ports: bool,
    pub(super) asked: Asked,
    /// Steps that run at the same time wait for the same first test.
    pub(super) first_test: tokio::sync::Mutex<()>,
}

/// The changes that a playbook asks for.
#[derive(Clone, Default)]
pub(super) struct Asked {
    /// New settings of the kubelet.
    pub(super) kubelet: bool,
    /// New settings of the runtime.
    pub(super) runtime: bool,
    /// The limits of a new runtime.
    pub(super) limits: bool,
    /// New static pods.
    pub(super) static_pods: bool,
    /// The end of a service or a package.
    pub(super) fewer_programs: bool,
    /// The words in the commands and files of the user.
    pub(super) words: HashSet<String>,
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
pub(super) fn of_plan(plan: &Plan) -> HashMap<String, Turn> {
    let mut turns: HashMap<String, Turn> = HashMap::new();
    for (id, step) in plan.ids().zip(&plan.steps) {
        let node = step.tested_node().filter(|_| !step.is_turned_off());
        if let Some(name) = node.map(str::to_string).or_else(|| tested_group(step)) {
            let turn = turns.entry(name).or_default();
            turn.last_test = Some(id);
            turn.tries_node_ports |= tries_node_ports(step);
            turn.is_always_tested |= step.follows.is_empty();
        }
    }

    for step in plan.steps.iter().filter(|step| step.work.is_wanted() || step.maybe) {
        if let Some(turn) = step.changed_node().and_then(|node| turns.get_mut(node)) {
            turn.add(step);
        }
    }
    turns
}

impl Turn {
    fn add(&mut self, step: &Step) {
        self.may_restart_runtime |=
            step.is_custom() || Name::Kernel.is_in(&step.ensures) || step.has(Property::RestartsRuntime);

        let asked = &mut self.asked;
        asked.kubelet |= step.has(Property::ConfiguresKubelet);
        asked.static_pods |= step.has(Property::WritesStaticPods);
        asked.limits |= InstallRuntimeArgs::of_step(step).is_some_and(|install| !install.keeps_limits);
        if !step.is_custom() {
            return;
        }

        asked.fewer_programs |=
            step.kind == Kind::Setup && step.args.values().any(|value| *value == Value::Bool(false));

        // The plan does not have the text of a script.
        let is_script = step.arg(Role::Script).is_some();
        for text in step.args.values().filter_map(Value::as_text) {
            asked.kubelet |= is_script || text.contains("/kubelet");
            asked.runtime |= is_script || text.contains("/etc/containerd");
            asked.static_pods |=
                text.contains("/etc/kubernetes/manifests") || text.contains("kubeadm init phase");
            let words = text.split(|c: char| !c.is_alphanumeric() && !"/._-".contains(c));
            asked.words.extend(words.map(str::to_string));
        }
    }
}
