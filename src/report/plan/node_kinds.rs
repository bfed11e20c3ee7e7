//! The kinds of nodes in a plan, such as GPU workers: their names, their versions, their updates and their order.

use dsl::program::VerbKind;
use dsl::value::{Value, Version};
use engine::inventory::Node;
use engine::plan::{self, ExpectedWork, Gate, Lanes, Plan, ScopeId, Step, at_a_time};
use indexmap::{IndexMap, IndexSet};
use operations::plan::review::PlanReview;
use operations::wording::{count, first_of, step_label, with_node_as};
use stdlib::args::{InstallRuntimeArgs, OsUpgradeArgs, VerbArgs};

use super::with_later_values;

/// How many different sets of OS updates the details of a plan list.
pub(super) const MOST_UPDATES: usize = 10;

/// Nodes that a plan describes together.
pub(super) struct NodeSet<'p> {
    pub(super) nodes: IndexSet<&'p str>,
}

/// Returns each kind of node that the plan changes, with the names and the versions of its nodes.
pub(super) fn all(review: &PlanReview) -> Vec<(&'static str, String)> {
    let PlanReview { plan, session, .. } = review;
    let mut kinds: IndexMap<&'static str, (IndexSet<&str>, Vec<&Step>)> = IndexMap::new();
    for id in plan.ids().filter(|id| plan.step(*id).changes()) {
        if let Some(node) = plan.subject(id).and_then(|node| session.inventory.nodes.get(node)) {
            let (nodes, steps) = kinds.entry(kind_of(node)).or_default();
            nodes.insert(node.name.as_str());
            steps.push(plan.step(id));
        }
    }

    let mut all = Vec::new();
    for (kind, (nodes, steps)) in kinds {
        let mut target = None;
        for value in steps.iter().flat_map(|step| step.args.values()) {
            if let Value::Version(version) = value {
                target = target.max(Some(version));
            }
        }

        let mut parts = vec![NodeSet { nodes }.with_versions(review, target)];
        parts.extend(runtimes(steps.into_iter()));
        all.push((kind, parts.join("; ")));
    }
    all
}

/// Returns a line for each of the first sets of pending OS updates: `w1, w2: 1 outdated package (openssl)`.
pub(super) fn os_updates(plan: &Plan, most: usize) -> Vec<String> {
    let mut sets: IndexMap<&str, Vec<String>> = IndexMap::new();
    for step in plan.steps.iter().filter(|step| OsUpgradeArgs::is_of(step)) {
        if let ExpectedWork::Change { current, .. } = &step.work {
            sets.entry(current.as_str()).or_default().extend(step.node.clone());
        }
    }

    let mut lines = Vec::new();
    for (updates, nodes) in sets.iter().take(most) {
        lines.push(format!("{}: {updates}", first_of(nodes)));
    }
    let omitted: usize = sets.values().skip(most).map(Vec::len).sum();
    if omitted > 0 {
        lines.push(format!("{} with different updates; `--steps` lists them", count(omitted, "more node")));
    }
    lines
}

/// Returns the new runtimes of a plan, such as `containerd 1.7.28 to 2.2.1`.
pub(super) fn runtimes<'p>(steps: impl Iterator<Item = &'p Step>) -> IndexSet<String> {
    let mut all = IndexSet::new();
    for step in steps.filter(|step| InstallRuntimeArgs::is_of(step)) {
        if let ExpectedWork::Change { current, desired } = &step.work {
            all.insert(format!("{current} to {desired}"));
        }
    }
    all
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
    if step.kind == VerbKind::Wait && !step.later.is_empty() {
        return step.action.clone();
    }
    let text = with_node_as(&step_label(step), node, "<node>");
    with_later_values(text.strip_suffix(" <node>").unwrap_or(&text))
}

impl NodeSet<'_> {
    /// Lists the nodes by kind and pool.
    pub(super) fn names(&self, review: &PlanReview) -> String {
        let mut pools: IndexMap<Option<(&str, &str)>, Vec<&str>> = IndexMap::new();
        for name in &self.nodes {
            let node = review.session.inventory.nodes.get(*name);
            pools.entry(node.map(|node| (kind_of(node), node.pool()))).or_default().push(name);
        }
        match pools.len() {
            0..=4 => pools.values().map(|names| plan::names(names)).collect::<Vec<String>>().join(", "),
            pools => format!("{} nodes in {pools} pools", self.nodes.len()),
        }
    }

    fn with_versions(&self, review: &PlanReview, target: Option<&Version>) -> String {
        let names = self.names(review);
        let nodes = self.nodes.iter().filter_map(|name| review.session.inventory.nodes.get(*name));
        let versions = nodes.filter_map(|node| node.kubelet.as_ref().or(node.server_version()));
        let versions: IndexSet<String> = versions.map(Version::to_string).collect();
        match target {
            Some(target) if !versions.is_empty() => {
                format!("{names}, from {} to {target}", Vec::from_iter(versions).join(" and "))
            }
            Some(_) | None => names,
        }
    }

    /// Describes how the nodes of this kind go through an `each`: `order: 1 node first as a canary, then one at a time`.
    /// Returns `None` if it has only one lane.
    pub(super) fn order(&self, plan: &Plan, id: ScopeId) -> Option<String> {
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

        // A pace in digits is more than one node. It is only a limit, because nodes with the same workload wait for each other.
        let is_parallel = pace.starts_with(|first: char| first.is_ascii_digit());
        if is_parallel { format!("at most {pace}") } else { pace }
    }

    /// Returns whether a lane is for a node of this kind. A lane without a node counts for each kind.
    fn has_lane(&self, plan: &Plan, lane: ScopeId) -> bool {
        plan.node_of(lane).is_none_or(|node| self.nodes.contains(node))
    }
}
