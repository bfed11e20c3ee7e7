//! The steps of a plan for each kind of node, such as the workers with GPUs. Each step appears once, however many nodes have it.

use dsl::program::Kind;
use dsl::value::{Value, Version};
use engine::inventory::Node;
use engine::plan::{self, Gate, Lanes, Plan, ScopeId, Step, StepId, Work, at_a_time};
use indexmap::{IndexMap, IndexSet};
use operations::plan::planning::Planned;
use operations::wording::{count, first_of, with_node_as};
use stdlib::args::{InstallRuntimeArgs, VerbArgs};

use super::with_later_values;

/// How many different steps a kind of node shows.
const MOST_STEPS: usize = 30;

/// The kind for the steps without a node.
const NO_NODE: &str = "other steps";

/// A kind of node, described for people.
pub(super) struct NodeKind {
    pub(super) name: &'static str,
    /// The names and the versions of its nodes.
    pub(super) nodes: String,
    /// How many of them go at a time.
    pub(super) order: Vec<String>,
    pub(super) steps: Vec<String>,
}

/// The steps of a kind of node.
#[derive(Default)]
struct Collected<'p> {
    nodes: IndexSet<&'p str>,
    steps: IndexMap<String, SameSteps<'p>>,
    has_more: bool,
    /// The `each` blocks with changes other than downloads.
    eaches: IndexSet<ScopeId>,
    target: Option<&'p Version>,
}

#[derive(Default)]
struct SameSteps<'p> {
    nodes: IndexSet<&'p str>,
    is_certain: bool,
}

/// Returns the kinds of nodes in the order of their first steps, and then the steps without a node. The user of a playbook
/// that `is_shipped` does not know its sets of nodes, nor its own notes.
pub(super) fn all(planned: &Planned, is_shipped: bool) -> Vec<NodeKind> {
    let Planned { plan, session, .. } = planned;
    let mut kinds: IndexMap<&'static str, Collected<'_>> = IndexMap::new();
    for id in plan.ids().filter(|id| is_shown(plan, *id)) {
        let step = plan.step(id);
        if is_shipped && step.ensures.iter().any(|claim| claim.parts().0 == "workloads") {
            continue;
        }

        let node = plan.subject(id).and_then(|node| session.inventory.nodes.get(node));
        let (kind, name) = match node {
            Some(node) => (kind_of(node), node.name.as_str()),
            None => (NO_NODE, ""),
        };
        let text =
            if is_shipped && step.kind == Kind::Wait { step.action.clone() } else { text_of(step, name) };
        kinds.entry(kind).or_default().add(plan, id, name, text);
    }
    kinds.sort_by_cached_key(|name, _| *name == NO_NODE);

    let mut all = Vec::new();
    for (name, kind) in kinds {
        let order: IndexSet<String> = kind.eaches.iter().filter_map(|each| kind.order(plan, *each)).collect();
        let order = order.into_iter().take(3).collect();

        let own = plan
            .steps
            .iter()
            .filter(|step| step.node.as_deref().is_some_and(|node| kind.nodes.contains(node)));
        let nodes = Vec::from_iter([kind.nodes(planned)].into_iter().chain(runtimes(own))).join("; ");
        all.push(NodeKind { name, nodes, order, steps: kind.steps() });
    }
    all
}

/// Returns the new runtimes of a plan, such as `containerd 1.7.28 to 2.2.1`.
pub(super) fn runtimes<'p>(steps: impl Iterator<Item = &'p Step>) -> IndexSet<String> {
    let mut all = IndexSet::new();
    for step in steps.filter(|step| InstallRuntimeArgs::is_of(step)) {
        if let Work::Change { current, desired } = &step.work {
            all.insert(format!("{current} to {desired}"));
        }
    }
    all
}

/// Returns whether a reviewer needs a step: a change, a wait, or a step of the user.
fn is_shown(plan: &Plan, id: StepId) -> bool {
    let step = plan.step(id);
    let is_notable =
        matches!(step.kind, Kind::Wait | Kind::Soak | Kind::Recovery | Kind::NodeTest | Kind::Query);
    step.changes() || (step.work.is_wanted() && (is_notable || plan.is_attached(id)))
}

/// Returns the name of the kind of a node.
pub(super) fn kind_of(node: &Node) -> &'static str {
    match node {
        Node { control_plane: true, .. } => "control plane",
        Node { etcd: true, .. } => "etcd hosts",
        Node { outside_cluster: true, .. } => "hosts",
        Node { windows: true, .. } => "Windows workers",
        Node { gpu: 1.., .. } => "GPU workers",
        Node { .. } => "workers",
    }
}

/// Returns a step without its named arguments and its node.
pub(super) fn text_of(step: &Step, node: &str) -> String {
    if step.kind == Kind::Wait && !step.later.is_empty() {
        return step.action.clone();
    }
    let text = with_node_as(&step.short_text(), node, "<node>");
    with_later_values(text.strip_suffix(" <node>").unwrap_or(&text))
}

impl<'p> Collected<'p> {
    /// Adds a step of one of the nodes of this kind.
    fn add(&mut self, plan: &'p Plan, id: StepId, node: &'p str, text: String) {
        let step = plan.step(id);
        self.nodes.insert(node);

        // Note the highest version that a change names, and the `each` that gives the order of the nodes.
        if step.changes() {
            for value in step.args.values() {
                if let Value::Version(version) = value {
                    self.target = Some(version).max(self.target);
                }
            }
            let is_download = step.prepares && !step.drains();
            if !is_download && let Some(lane) = plan.lane_of(step.scope) {
                self.eaches.extend(plan.each_of(lane));
            }
        }

        // Steps with the same text share an entry. If the list is full, it only notes that there are more.
        if !self.steps.contains_key(&text) && self.steps.len() < MOST_STEPS {
            let place = self.place_for(&text, node);
            self.steps.shift_insert(place, text.clone(), SameSteps::default());
        }
        match self.steps.get_mut(&text) {
            Some(same) => {
                same.nodes.insert(node);
                same.is_certain |= !step.maybe;
            }
            None => self.has_more = true,
        }
    }

    /// Returns the place of a new step in the list.
    fn place_for(&self, text: &str, node: &str) -> usize {
        // It follows the earlier steps of its node.
        let last_own = self.steps.values().rposition(|same| same.nodes.contains(node));
        let place = last_own.map_or(self.steps.len(), |last| last + 1);

        // It also follows the step that an earlier node has instead, such as `kubeadm upgrade apply`.
        let Some((other, _)) = self.steps.get_index(place) else { return place };
        let is_variant = other.split(' ').take(2).eq(text.split(' ').take(2));
        if is_variant { place + 1 } else { place }
    }

    fn steps(&self) -> Vec<String> {
        let mut all = Vec::new();
        for (text, same) in &self.steps {
            let mut notes = Vec::new();
            match same.nodes.len() {
                number if number == self.nodes.len() => {}
                1..=3 => {
                    notes.push(format!("on {}", plan::names(&Vec::from_iter(same.nodes.iter().copied()))))
                }
                number => notes.push(format!("on {number} of them")),
            }
            if !same.is_certain {
                notes.push("if needed".to_string());
            }
            all.push(if notes.is_empty() { text.clone() } else { format!("{text} ({})", notes.join(", ")) });
        }

        if self.has_more {
            all.push("and more".to_string());
        }
        all
    }

    fn nodes(&self, planned: &Planned) -> String {
        let nodes: Vec<&Node> =
            self.nodes.iter().filter_map(|name| planned.session.inventory.nodes.get(*name)).collect();

        let mut pools: IndexMap<&str, Vec<&str>> = IndexMap::new();
        for node in &nodes {
            pools.entry(node.pool()).or_default().push(&node.name);
        }
        let names = match pools.len() {
            0..=4 => pools.values().map(|names| plan::names(names)).collect::<Vec<String>>().join(", "),
            pools => format!("{} nodes in {pools} pools", nodes.len()),
        };

        let versions = nodes.iter().filter_map(|node| node.kubelet.as_ref().or(node.server_version()));
        let versions: IndexSet<String> = versions.map(Version::to_string).collect();
        match self.target {
            Some(target) if !versions.is_empty() => {
                format!("{names}, from {} to {target}", Vec::from_iter(versions).join(" and "))
            }
            Some(_) | None => names,
        }
    }

    /// Describes how the nodes of this kind go through an `each`: `order: 1 node first as a canary, then one at a time`.
    /// Returns `None` if it has only one lane.
    fn order(&self, plan: &Plan, id: ScopeId) -> Option<String> {
        let each = plan.lanes(id)?;
        if each.lanes.len() <= 1 {
            return None;
        }

        let mut parts = Vec::new();
        let canaries = &each.lanes[..each.canary.min(each.lanes.len())];
        if canaries.iter().any(|lane| self.has_lane(plan, *lane)) {
            parts.push(format!("{} first as a canary", count(canaries.len(), "node")));
            if each.soak > 0 {
                parts.push(format!("a soak of {}", Value::Duration(each.soak)));
            }
            if plan.approvals.contains_key(&Gate::Scope(id)) {
                parts.push("an approval".to_string());
            }
        }
        parts.push(self.pace(plan, each));

        // A barrier is a lane that `order by` puts after all earlier ones.
        let first = each.lanes.iter().find(|lane| self.has_lane(plan, **lane));
        let is_later = first.is_some_and(|first| each.pools.barriers.contains(first));
        let start = if is_later { "after the others, " } else { "" };
        let mut text = format!("order: {start}{}", parts.join(", then "));
        if let Some(question) = each.questions.first() {
            text += &format!("; asks `{}` before each node; nodes that answer yes go last", question.task);
        }
        Some(text)
    }

    /// Describes how many nodes of this kind go at a time, with the limits of their pools.
    fn pace(&self, plan: &Plan, each: &Lanes) -> String {
        // Find the pools with nodes of this kind. Those that are slower than the `each` are grouped by their pace.
        let mut pools = Vec::new();
        let mut limited: IndexMap<String, Vec<String>> = IndexMap::new();
        for pool in &each.pools.all {
            if !pool.lanes.iter().any(|lane| self.has_lane(plan, *lane)) {
                continue;
            }
            pools.push(pool);
            if pool.limits(each) {
                limited.entry(at_a_time(&pool.batches)).or_default().push(pool.name.clone());
            }
        }

        let pace = if limited.is_empty() {
            at_a_time(&each.batches)
        } else if let [pool] = pools.as_slice() {
            at_a_time(&pool.batches)
        } else {
            let limits: Vec<String> =
                limited.iter().map(|(size, names)| format!("{size} in {}", first_of(names))).collect();
            format!("{} ({})", at_a_time(&each.batches), limits.join("; "))
        };

        // A pace in digits is more than one node. It is only a limit, because nodes with the same application wait for each other.
        let is_parallel = pace.starts_with(|first: char| first.is_ascii_digit());
        if is_parallel { format!("at most {pace}") } else { pace }
    }

    /// Returns whether a lane is for a node of this kind. A lane without a node counts for each kind.
    fn has_lane(&self, plan: &Plan, lane: ScopeId) -> bool {
        plan.node_of(lane).is_none_or(|node| self.nodes.contains(node))
    }
}
