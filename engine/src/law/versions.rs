//! The versions of the components at every moment of a run: `control-plane-first`, `no-skew` and
//! `one-minor-at-a-time`. The claims of a step name the component that it changes, for example `apiserver(cp1)`.
//! <https://kubernetes.io/releases/version-skew-policy/>
//!
//! etcd has no rules here. kubeadm, k3s and RKE2 upgrade it together with the API server, and a minor version of
//! Kubernetes brings at most the next minor version of etcd. A test of the release table checks this.

use std::collections::HashMap;

use dsl::value::{Type, Value, Version};
use indexmap::IndexMap;

use super::conditions::ConditionDecision;
use super::facts::StepFact;
use super::order::StepOrder;
use super::{Law, LawChecker, is_command};
use crate::claim::ClaimName;
use crate::inventory::{Inventory, Node};
use crate::plan::{ExpectedWork, Step, StepId};
use crate::version_skew::{CLUSTER, ComponentKind, components, is_combined};

/// A step that changes the version of a component.
#[derive(Clone, Copy)]
struct VersionChange {
    step: StepId,
    version: u32,
    /// Whether the step certainly ends the versions before. An installation does not, and a restart only if the
    /// installation is complete.
    is_certain: bool,
}

/// A claim about the version of a component.
struct VersionClaim<'p> {
    kind: ComponentKind,
    fact: &'p StepFact<'p>,
    /// The version in the arguments of the step.
    own: Option<u32>,
}

/// A component with the minor versions that it has during the run.
struct Component<'p> {
    order: &'p StepOrder<'p>,
    kind: ComponentKind,
    node: &'p str,
    /// Whether it is the kubelet of a worker.
    is_worker: bool,
    /// The version before the run, if it is known.
    start: Option<u32>,
    changes: Vec<VersionChange>,
    /// The steps of the user's own tasks that change the version. kup does not know to which one.
    unknown: Vec<StepId>,
    /// The steps that can start an installed kubelet.
    restarts: Vec<StepId>,
    /// Whether another step brings a version that is known only during the run.
    is_open: bool,
}

impl Component<'_> {
    /// Returns the versions, each with the step that brings it. The first one has no step.
    fn states(&self) -> impl Iterator<Item = (Option<StepId>, u32)> + '_ {
        let start = self.start.map(|version| (None, version));
        start.into_iter().chain(self.changes.iter().map(|change| (Some(change.step), change.version)))
    }

    /// Returns all steps that change the version.
    fn steps(&self) -> impl Iterator<Item = StepId> + '_ {
        let others = self.unknown.iter().chain(&self.restarts).copied();
        self.changes.iter().map(|change| change.step).chain(others)
    }

    /// Returns whether one of the steps for which `is_done` returns true has certainly replaced a state.
    fn has_left(
        &self,
        state: Option<StepId>,
        made: &[ConditionDecision],
        is_done: &dyn Fn(StepId) -> bool,
    ) -> bool {
        let order = self.order;
        let is_later = |id: StepId| state.is_none_or(|state| order.is_before(state, id));
        let has_run = |id: StepId| is_done(id) && order.runs(id, made) == Some(true);
        let is_started = |installed: StepId| {
            self.restarts.iter().any(|restart| order.is_before(installed, *restart) && has_run(*restart))
        };
        self.unknown.iter().any(|id| has_run(*id) && is_later(*id))
            || self.changes.iter().any(|change| {
                let VersionChange { step, is_certain, .. } = *change;
                has_run(step) && is_later(step) && (is_certain || is_started(step))
            })
    }

    /// Returns whether a step can find the component in a state.
    fn can_follow(&self, state: Option<StepId>, step: StepId) -> bool {
        let order = self.order;
        if state.is_some_and(|state| state == step || order.is_before(step, state)) {
            return false;
        }
        let Some(made) = order.decisions(state.into_iter().chain([step])) else { return false };
        let is_done = |id: StepId| order.is_before(id, step);
        !order.always(&made, || self.steps().collect(), &|made| self.has_left(state, made, &is_done))
    }

    fn describe(&self) -> String {
        self.kind.describe(self.node)
    }
}

/// The components and their versions. Empty if no step changes a version.
pub(super) struct ComponentVersions<'p> {
    inventory: &'p Inventory,
    order: &'p StepOrder<'p>,
    components: IndexMap<(ComponentKind, &'p str), Component<'p>>,
}

impl<'p> ComponentVersions<'p> {
    pub(super) fn new(checker: &LawChecker<'p>) -> ComponentVersions<'p> {
        let LawChecker { plan, inventory, order, facts, .. } = *checker;
        let mut versions = ComponentVersions { inventory, order, components: IndexMap::new() };
        let claim = |fact: &'p StepFact<'p>| {
            Some(VersionClaim {
                kind: ComponentKind::of(fact.name)?,
                fact,
                own: own_version(plan.step(fact.step)),
            })
        };
        let changes: Vec<VersionClaim<'p>> = facts.ensured.iter().filter_map(claim).collect();
        let mut undone =
            plan.steps.iter().flat_map(Step::undo_claims).flat_map(|claims| components(&claims.ensures));
        if changes.is_empty() && undone.next().is_none() {
            return versions;
        }
        versions.add_components();
        versions.add_changes(checker, changes);
        versions.add_restarts(&facts.ensured);
        versions
    }

    /// Adds the components that the cluster has before the run.
    fn add_components(&mut self) {
        let inventory = self.inventory;
        self.components.reserve(inventory.nodes.len());
        for node in inventory.nodes.values() {
            self.component(ComponentKind::Kubelet, &node.name);
            if node.control_plane {
                self.component(ComponentKind::ApiServer, &node.name);
            }
        }
        if inventory.nodes.values().all(|node| !node.control_plane) {
            self.component(ComponentKind::ApiServer, CLUSTER);
        }
        // kubeadm keeps kube-proxy on the version of the control plane, so it must go back before the API servers.
        if inventory.nodes.values().any(|node| node.apiserver.is_some()) {
            self.component(ComponentKind::KubeProxy, CLUSTER);
        }
    }

    /// Adds each claim about a version to its components.
    fn add_changes(&mut self, checker: &LawChecker<'p>, changes: Vec<VersionClaim<'p>>) {
        let installed = installed(checker, &changes);
        for VersionClaim { kind, fact, own } in changes {
            let id = fact.step;
            let step = checker.plan.step(id);
            let is_installed = fact.name == ClaimName::KubeletInstalled;
            let own = own.map(|version| VersionChange { step: id, version, is_certain: !is_installed });
            for node in self.targets(kind, fact.of) {
                let component = self.component(kind, node);
                match (&step.work, own) {
                    // An older kubelet may be installed, and the newer one still run.
                    (ExpectedWork::Done(_), Some(found)) if is_installed => {
                        component.start = component.start.max(Some(found.version));
                    }
                    // A probe has found this version.
                    (ExpectedWork::Done(_), Some(found)) => component.start = Some(found.version),
                    (ExpectedWork::Done(_), None) => {}
                    _ if is_open(step) => component.is_open = true,
                    _ if fact.is_command => component.unknown.push(id),
                    _ => component.changes.extend(own.or_else(|| followed(checker, id, &installed))),
                }
            }
        }
    }

    /// Adds the steps that can restart a kubelet.
    fn add_restarts(&mut self, ensured: &[StepFact<'p>]) {
        for fact in ensured {
            // kup does not know what a command does, and many playbooks restart the kubelet with one.
            let is_command = fact.name == ClaimName::Interrupted && fact.is_command;
            if (is_command || fact.name == ClaimName::KubeletRestarted)
                && let Some(kubelet) = self.components.get_mut(&(ComponentKind::Kubelet, fact.of))
            {
                kubelet.restarts.push(fact.step);
            }
        }
    }

    /// Returns a component, and adds it if necessary.
    fn component(&mut self, kind: ComponentKind, node: &'p str) -> &mut Component<'p> {
        let ComponentVersions { inventory, order, .. } = *self;
        self.components.entry((kind, node)).or_insert_with(|| {
            let of = inventory.nodes.get(node);
            let is_worker = kind == ComponentKind::Kubelet && of.is_none_or(|node| !node.control_plane);
            let start = first_version(kind, of, inventory).map(|version| version.minor);
            Component {
                order,
                kind,
                node,
                is_worker,
                start,
                changes: Vec::new(),
                unknown: Vec::new(),
                restarts: Vec::new(),
                is_open: false,
            }
        })
    }

    /// Returns the nodes whose components a claim is about: a node, the nodes of a group, or the whole cluster.
    pub(super) fn targets(&self, kind: ComponentKind, of: &'p str) -> Vec<&'p str> {
        let nodes = self.inventory.nodes.values();
        match kind {
            _ if self.inventory.nodes.contains_key(of) => vec![of],
            ComponentKind::Kubelet => {
                nodes.filter(|node| node.group() == of).map(|node| node.name.as_str()).collect()
            }
            ComponentKind::ApiServer => self.servers().iter().map(|server| server.node).collect(),
            ComponentKind::Controllers | ComponentKind::KubeProxy => vec![CLUSTER],
        }
    }

    /// Returns the minor version of each component before the run, and after each step that changes it. `None` is unknown.
    pub(super) fn history(
        &self,
    ) -> impl Iterator<Item = (Option<StepId>, (ComponentKind, &'p str), Option<u32>)> + '_ {
        self.components.iter().filter(|(_, component)| !component.is_open).flat_map(|(key, component)| {
            let known = component.states().map(|(step, version)| (step, *key, Some(version)));
            known.chain(component.unknown.iter().map(|step| (Some(*step), *key, None)))
        })
    }

    fn servers(&self) -> Vec<&Component<'p>> {
        self.components.values().filter(|component| component.kind == ComponentKind::ApiServer).collect()
    }

    /// Returns whether the kubelet of a node certainly keeps its minor version until a step is completed.
    pub(super) fn keeps_kubelet_minor(&self, id: StepId, node: &str) -> bool {
        let running = self.inventory.nodes.get(node).and_then(|node| node.kubelet.as_ref());
        let (Some(running), Some(kubelet)) = (running, self.components.get(&(ComponentKind::Kubelet, node)))
        else {
            return false;
        };
        let is_later = |state: Option<StepId>| state.is_some_and(|change| self.order.is_before(id, change));
        !kubelet.is_open
            && kubelet.states().all(|(state, version)| version == running.minor || is_later(state))
    }

    /// Reports components that can be too new or too old for an API server.
    pub(super) fn judge_skew(&self, checker: &mut LawChecker<'_>) {
        let servers = self.servers();
        for component in self.components.values() {
            // kubeadm upgrades one control plane node after the other, each with its kubelet.
            let has_own_server = component.kind == ComponentKind::Kubelet && !component.is_worker;
            for server in &servers {
                let is_same = (component.kind, component.node) == (server.kind, server.node);
                if is_same || (has_own_server && component.node != server.node) {
                    continue;
                }
                judge_pair(component, server, checker);
            }
        }
    }

    /// Reports API servers that can skip a minor version.
    pub(super) fn judge_hops(&self, checker: &mut LawChecker<'_>) {
        for server in self.servers() {
            for VersionChange { step, version: to, .. } in server.changes.iter().copied() {
                for (state, from) in server.states() {
                    if from.abs_diff(to) < 2
                        || !checker.is_new(step, Law::OneMinorAtATime)
                        || !server.can_follow(state, step)
                    {
                        continue;
                    }
                    let next = if from < to { from + 1 } else { from - 1 };
                    // The inventory has the version of a node's API server only for static pods.
                    let is_kubeadm = self.inventory.nodes.values().any(|node| node.apiserver.is_some());
                    let example = if is_kubeadm && from < to { ", as std/kubeadm-hops does" } else { "" };
                    let text = format!("{} can jump from v1.{from} to v1.{to}", server.describe());
                    let fix = format!("move all API servers to v1.{next} first{example}");
                    let steps = [state.as_slice(), &[step]].concat();
                    checker.report(Law::OneMinorAtATime, step, &steps, text, &fix);
                }
            }
        }
    }
}

/// Reports a component that can be too new or too old for an API server.
fn judge_pair(component: &Component<'_>, server: &Component<'_>, checker: &mut LawChecker<'_>) {
    // A run may reduce a skew that exists before it.
    let accepted =
        component.start.zip(server.start).map_or(0, |(minor, server)| component.kind.skew(minor, server));

    // Compare all their versions. A state is the step that brings a version, or `None` for the version before the run.
    for (state, minor) in component.states() {
        for (server_state, server_minor) in server.states() {
            if component.kind.skew(minor, server_minor) <= accepted {
                continue;
            }

            // Blame the step that brings the newer version. If that version was there before the run, blame the other step.
            let is_newer = minor > server_minor;
            let step = if is_newer { state.or(server_state) } else { server_state.or(state) };
            let Some(step) = step else { continue };
            let is_upgrade = is_newer && component.is_worker && state.is_some();
            let law = if is_upgrade { Law::ControlPlaneFirst } else { Law::NoSkew };
            // An API server that skips a minor version is always too new for the others.
            let skips_minor =
                component.kind == ComponentKind::ApiServer && !checker.is_new(step, Law::OneMinorAtATime);
            let states = [(component, state), (server, server_state)];
            if skips_minor || !checker.is_new(step, law) || !can_meet(states, checker.order) {
                continue;
            }

            // The fix differs if the API server goes back, or if a command of the user may upgrade it.
            let goes_back = state.is_none() && server.start.is_some_and(|start| server_minor < start);
            let this = component.describe();
            let other = server.describe();
            let mut fix = fix(component.kind, is_newer, goes_back).to_string();
            let is_command_on_server =
                |step: &Step| is_command(step) && step.node.as_deref() == Some(server.node);
            if is_newer
                && server.steps().next().is_none()
                && checker.plan.steps.iter().any(is_command_on_server)
            {
                fix = format!(
                    "if your own command upgrades {other}, wrap it in a task with `ensures apiserver(node)`; otherwise {fix}"
                );
            }
            let text = format!("{this} can be on v1.{minor} while {other} is on v1.{server_minor}");
            checker.report(law, step, &[state.as_slice(), server_state.as_slice()].concat(), text, &fix);
        }
    }
}

/// Returns whether two components can be in these states at the same time.
fn can_meet(states: [(&Component<'_>, Option<StepId>); 2], order: &StepOrder<'_>) -> bool {
    let [(a, state_of_a), (b, state_of_b)] = states;
    let Some(made) = order.decisions(state_of_a.into_iter().chain(state_of_b)) else { return false };
    let is_done = |id: StepId, state: Option<StepId>| {
        state.is_some_and(|state| state == id || order.is_before(id, state))
    };
    let is_over = |made: &[ConditionDecision]| {
        a.has_left(state_of_a, made, &|id| is_done(id, state_of_b))
            || b.has_left(state_of_b, made, &|id| is_done(id, state_of_a))
    };
    !order.always(&made, || a.steps().chain(b.steps()).collect(), &is_over)
}

fn fix(kind: ComponentKind, is_newer: bool, goes_back: bool) -> &'static str {
    match (kind, is_newer) {
        (ComponentKind::KubeProxy, _) if goes_back => {
            "in a downgrade, change kube-proxy before the API servers: `set kube-proxy version to=...`"
        }
        _ if goes_back => {
            "in a downgrade, change the API servers last, after all kubelets have restarted; to skip completed hops, use `hops(to=...)`"
        }
        (ComponentKind::Kubelet, false) => {
            "upgrade the kubelets first, because they can be at most three minor versions older"
        }
        (ComponentKind::ApiServer, _) => {
            "upgrade all API servers to the same minor version before starting the next one"
        }
        _ => "upgrade all API servers first; in a downgrade, change them last",
    }
}

/// Returns the version in the arguments of a step.
pub(super) fn own_version(step: &Step) -> Option<u32> {
    step.args.values().find_map(|value| match value {
        Value::Version(version) => Some(version.minor),
        Value::Minor(minor) => Some(minor.minor),
        _ => None,
    })
}

/// Returns whether the version in the arguments of a step is known only during the run.
fn is_open(step: &Step) -> bool {
    step.later.values().any(|value| matches!(value.ty, Type::Version | Type::Minor))
}

/// The steps that install a version, each with its minor version, by the claims that they ensure.
type InstallSteps<'p> = HashMap<&'p str, Vec<(StepId, u32)>>;

/// Returns the versions that steps install, by the claims that steps without a version can follow.
fn installed<'p>(checker: &LawChecker<'p>, changes: &[VersionClaim<'p>]) -> InstallSteps<'p> {
    let LawChecker { plan, facts, .. } = *checker;
    // The names of these claims, with the bracket. There are few of them, so most facts need no search in a map.
    let mut names: Vec<&str> = Vec::new();
    let without = changes.iter().filter(|claim| claim.own.is_none());
    for followed in without.flat_map(|claim| &plan.step(claim.fact.step).follows) {
        let name = followed.split_inclusive('(').next().unwrap_or_default();
        if followed.name != ClaimName::KubeletConfigured && !names.contains(&name) {
            names.push(name);
        }
    }
    let mut installed = InstallSteps::with_capacity(changes.len());
    for fact in facts.ensured.iter().filter(|fact| names.iter().any(|name| fact.claim.starts_with(*name))) {
        if let Some(version) = own_version(plan.step(fact.step)) {
            installed.entry(fact.claim).or_default().push((fact.step, version));
        }
    }
    installed
}

/// Returns the change by a step without a version. It brings the version of the last installation before it, or the one
/// that a probe has found on the node.
fn followed(checker: &LawChecker<'_>, id: StepId, installed: &InstallSteps<'_>) -> Option<VersionChange> {
    let step = checker.plan.step(id);
    let order = checker.order;
    let change = |version: u32, is_certain: bool| VersionChange { step: id, version, is_certain };
    // The first claim decides: `kubeadm upgrade node` brings the version of `kubeadm upgrade apply`, and not that of the
    // installed kubeadm. If the plan has no `apply`, the probe knows the version. `kup check` has no probes.
    let is_probed = matches!(step.work, ExpectedWork::Change { .. });
    let mut claims = step.follows.iter().take(if is_probed { 1 } else { usize::MAX });
    if let Some(all) = claims.find_map(|claim| installed.get(&**claim)) {
        if let Some((_, version)) = all.iter().rev().find(|(other, _)| order.is_before(*other, id)) {
            return Some(change(*version, true));
        }
        // An installation that runs at the same time may be complete or not.
        if let Some((_, version)) = all.iter().find(|(other, _)| !order.is_before(id, *other)) {
            return Some(change(*version, false));
        }
    }
    let ExpectedWork::Change { desired, .. } = &step.work else { return None };
    desired.parse::<Version>().ok().map(|version| change(version.minor, true))
}

/// Returns the version of a component before the run.
fn first_version<'i>(
    kind: ComponentKind,
    node: Option<&'i Node>,
    inventory: &'i Inventory,
) -> Option<&'i Version> {
    match (kind, node) {
        (ComponentKind::Kubelet | ComponentKind::KubeProxy, Some(node)) => node.kubelet.as_ref(),
        (ComponentKind::ApiServer | ComponentKind::Controllers, Some(node)) => {
            server_version(node, inventory)
        }
        (ComponentKind::KubeProxy, None) => {
            inventory.nodes.values().filter_map(|node| node.apiserver.as_ref()).max()
        }
        (ComponentKind::ApiServer | ComponentKind::Controllers | ComponentKind::Kubelet, None) => {
            inventory.version.as_ref()
        }
    }
}

/// Returns the version of the API server of a control plane node.
pub(super) fn server_version<'i>(node: &'i Node, inventory: &'i Inventory) -> Option<&'i Version> {
    let combined = node.kubelet.as_ref().filter(|version| is_combined(version));
    node.server_version().or(combined).or(inventory.version.as_ref())
}
