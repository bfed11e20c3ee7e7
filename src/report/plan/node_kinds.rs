//! The steps of a plan for each kind of node, such as the workers with GPUs. Each step appears once, however many nodes have it.

use dsl::program::Kind;
use dsl::value::{Value, Version};
use engine::inventory::Node;
use engine::plan::{self, Gate, Plan, ScopeId, Step, StepId, at_a_time};
use indexmap::{IndexMap, IndexSet};
use operations::plan::planning::Planned;
use operations::wording::{count, first_of, with_node_as};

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

/// Returns the kinds of nodes in the order of their first steps, and then the steps without a node.
pub(super) fn all(planned: &Planned) -> Vec<NodeKind> {
    let Planned { plan, session, .. } = planned;
    let mut kinds: IndexMap<&'static str, Collected<'_>> = IndexMap::new();
    for id in plan.ids().filter(|id| is_shown(plan, *id)) {
        let node = plan.subject(id).and_then(|node| session.inventory.nodes.get(node));
        kinds.entry(node.map_or(NO_NODE, kind_of)).or_default().add(
            plan,
            id,
            node.map_or("", |node| &node.name),
        );
    }
    kinds.sort_by_cached_key(|name, _| *name == NO_NODE);
    let describe = |(name, kind): (&'static str, Collected<'_>)| {
        let order: IndexSet<String> = kind.eaches.iter().filter_map(|each| kind.order(plan, *each)).collect();
        NodeKind {
            name,
            nodes: kind.nodes(planned),
            order: order.into_iter().take(3).collect(),
            steps: kind.steps(),
        }
    };
    kinds.into_iter().map(describe).collect()
}

/// Returns whether a reviewer needs a step: a change, a wait, or a step of the user.
fn is_shown(plan: &Plan, id: StepId) -> bool {
    let step = plan.step(id);
    let is_notable = matches!(step.kind, Kind::Wait | Kind::Soak | Kind::Recovery | Kind::Query);
    step.changes() || (step.work.is_wanted() && (is_notable || plan.is_attached(id)))
}

fn kind_of(node: &Node) -> &'static str {
    match node {
        Node { control_plane: true, .. } => "control plane",
        Node { etcd: true, .. } => "etcd hosts",
        Node { outside_cluster: true, .. } => "hosts",
        Node { windows: true, .. } => "Windows workers",
        Node { gpu: 1.., .. } => "workers with GPUs",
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
    fn add(&mut self, plan: &'p Plan, id: StepId, node: &'p str) {
        let step = plan.step(id);
        if step.changes() {
            let versions = step.args.values().filter_map(|value| match value {
                Value::Version(version) => Some(version),
                _ => None,
            });
            self.target = versions.chain(self.target).max();
            let is_download = step.prepares && !step.drains();
            self.eaches.extend(
                plan.lane_of(step.scope).and_then(|lane| plan.each_of(lane)).filter(|_| !is_download),
            );
        }
        let text = text_of(step, node);
        self.nodes.insert(node);
        if !self.steps.contains_key(&text) && self.steps.len() < MOST_STEPS {
            // It follows the earlier steps of its node.
            let own = self.steps.values().rposition(|same| same.nodes.contains(node));
            let place = own.map_or(self.steps.len(), |own| own + 1);
            // It also follows the step that an earlier node has instead, such as `kubeadm upgrade apply`.
            let is_variant = |(other, _): (&String, _)| other.split(' ').take(2).eq(text.split(' ').take(2));
            let place = place + usize::from(self.steps.get_index(place).is_some_and(is_variant));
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

    fn steps(&self) -> Vec<String> {
        let describe = |(text, same): (&String, &SameSteps<'_>)| {
            let only = match same.nodes.len() {
                all if all == self.nodes.len() => None,
                1..=3 => Some(format!("on {}", plan::names(&Vec::from_iter(same.nodes.iter().copied())))),
                some => Some(format!("on {some} of them")),
            };
            let notes: Vec<String> =
                only.into_iter().chain((!same.is_certain).then(|| "if needed".into())).collect();
            if notes.is_empty() { text.clone() } else { format!("{text} ({})", notes.join(", ")) }
        };
        self.steps.iter().map(describe).chain(self.has_more.then(|| "and more".to_string())).collect()
    }

    fn nodes(&self, planned: &Planned) -> String {
        let nodes: Vec<&Node> =
            self.nodes.iter().filter_map(|name| planned.session.inventory.nodes.get(*name)).collect();
        let mut pools: IndexMap<&str, Vec<&str>> = IndexMap::new();
        nodes.iter().for_each(|node| pools.entry(node.pool()).or_default().push(&node.name));
        let names = match pools.len() {
            0..=4 => pools.values().map(|names| plan::names(names)).collect::<Vec<String>>().join(", "),
            pools => format!("{} nodes in {pools} pools", nodes.len()),
        };
        let versions = nodes.iter().filter_map(|node| node.kubelet.as_ref().or(node.server_version()));
        let versions: IndexSet<String> = versions.map(Version::to_string).collect();
        match self.target.filter(|_| !versions.is_empty()) {
            Some(target) => format!("{names}, from {} to {target}", Vec::from_iter(versions).join(" and ")),
            None => names,
        }
    }

    /// Describes how the nodes of this kind go through an `each`.
    fn order(&self, plan: &Plan, id: ScopeId) -> Option<String> {
        let each = plan.lanes(id).filter(|each| each.lanes.len() > 1)?;
        let is_own = |lane: &ScopeId| plan.node_of(*lane).is_none_or(|node| self.nodes.contains(node));
        let mut parts = Vec::new();
        let canaries = &each.lanes[..each.canary.min(each.lanes.len())];
        if canaries.iter().any(is_own) {
            parts.push(format!("{} first as a canary", count(canaries.len(), "node")));
            parts.extend((each.soak > 0).then(|| format!("a soak of {}", Value::Duration(each.soak))));
            parts.extend(plan.approvals.contains_key(&Gate::Scope(id)).then(|| "an approval".to_string()));
        }
        let first = each.lanes.iter().find(|lane| is_own(lane));
        let is_later = first.is_some_and(|first| each.pools.barriers.contains(first));
        let pools: Vec<_> = each.pools.all.iter().filter(|pool| pool.lanes.iter().any(is_own)).collect();
        let limited = pools.iter().filter(|pool| pool.limits(each));
        let mut by_size: IndexMap<String, Vec<String>> = IndexMap::new();
        limited.for_each(|pool| by_size.entry(at_a_time(&pool.batches)).or_default().push(pool.name.clone()));
        let limits: Vec<String> =
            by_size.iter().map(|(size, pools)| format!("{size} in {}", first_of(pools))).collect();
        parts.push(match pools.as_slice() {
            _ if limits.is_empty() => at_a_time(&each.batches),
            [pool] => at_a_time(&pool.batches),
            _ => format!("{} ({})", at_a_time(&each.batches), limits.join("; ")),
        });
        let is_parallel =
            parts.last().is_some_and(|last| last.starts_with(|first: char| first.is_ascii_digit()));
        // Nodes with the same application wait for each other.
        parts.last_mut().filter(|_| is_parallel).into_iter().for_each(|last| last.insert_str(0, "at most "));
        let asks = each
            .questions
            .first()
            .map(|question| format!("; asks `{}` before each lane: yes goes last", question.task));
        let asks = asks.unwrap_or_default();
        Some(format!(
            "order: {}{}{asks}",
            if is_later { "after the others, " } else { "" },
            parts.join(", then ")
        ))
    }
}
