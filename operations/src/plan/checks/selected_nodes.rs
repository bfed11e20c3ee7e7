//! Makes sure that no node of `--only` is skipped silently.

use std::collections::{BTreeSet, HashSet};

use dsl::program::{FIRST_WORKERS, Program};
use dsl::value::{Type, Value};
use engine::inventory::Inventory;
use engine::params::{GivenValue, RawValue, ValueOrigin};
use engine::plan::{self, Plan, Step};
use engine::selection::WORKERS;

use crate::plan::issue::{PlanIssue, Topic};
use crate::plan::params::GivenValues;
use crate::plan::planning::PlanRefusal;
use crate::wording::first_of;

/// The parameter that extends `std/os-patch` to the control plane.
pub(crate) const PATCH_CONTROL_PLANE: &str = "patch_control_plane";

/// Adds the value that selecting a control plane node implies, unless it is explicit. Also removes the excluded
/// nodes from `first_workers`, which a values file sets for every run.
pub(in crate::plan) fn with_implied(
    program: &Program,
    given: &GivenValues,
    inventory: &Inventory,
) -> GivenValues {
    let mut given = given.clone();
    let is_control_plane = |name: &String| inventory.nodes.get(name).is_some_and(|node| node.control_plane);
    if program.params.iter().any(|param| param.name == PATCH_CONTROL_PLANE && param.set_at.is_none())
        && inventory.only.iter().any(is_control_plane)
    {
        let value =
            GivenValue { origin: ValueOrigin::Playbook("--only".to_string()), ..GivenValue::set("true") };
        given.entry(PATCH_CONTROL_PLANE.to_string()).or_insert(value);
    }

    if let Some(first) = given.get_mut(FIRST_WORKERS).filter(|_| !inventory.excluded.is_empty())
        && let Ok(Value::Nodes(mut names)) = first.value(&Type::Nodes)
    {
        names.retain(|name| !inventory.excluded.contains(name));
        first.written = RawValue::Known(Value::Nodes(names));
    }
    given
}

/// Returns warnings for the selected nodes that a plan skips. `names` is the value of `--only`. Fails if the run would succeed
/// without looking at the selected control plane nodes or etcd hosts.
pub(in crate::plan) fn check(
    program: &Program,
    inventory: &Inventory,
    plan: &Plan,
    names: &[String],
) -> Result<Vec<PlanIssue>, PlanRefusal> {
    let mut warnings = Vec::new();
    if names.is_empty() {
        return Ok(warnings);
    }

    warnings.extend(other_workers(inventory, names));
    warnings.extend(excluded(inventory, names));

    let mut skipped = inventory.only.clone();
    let changed = nodes_with(plan, inventory, Step::can_change);
    skipped.retain(|node| inventory.nodes.contains_key(node) && !changed.contains(node.as_str()));
    if skipped.is_empty() || is_cluster_wide_check(plan) {
        return Ok(warnings);
    }

    // Reading a node is enough only if the playbook changes none.
    let values: Vec<Value> = plan.params.values().cloned().collect();
    let whole = plan::build(program, &Inventory { only: Vec::new(), ..inventory.clone() }, &values);
    let covered = nodes_with(whole.as_ref().unwrap_or(plan), inventory, Step::can_change);
    let visited = nodes_with(plan, inventory, |_| true);
    if covered.is_empty() {
        skipped.retain(|node| !visited.contains(node.as_str()));
    }
    if skipped.is_empty() {
        return Ok(warnings);
    }

    if plan::reads_selected_state(program, inventory, &values) {
        let text = format!("this playbook skips {}: not covered, or already up to date", first_of(&skipped));
        warnings.push(PlanIssue::new(Topic::Check, "--only", text));
        return Ok(warnings);
    }

    let message = format!("this playbook does not cover {}", first_of(&skipped));
    let others: Vec<String> =
        inventory.nodes.keys().filter(|node| covered.contains(node.as_str())).cloned().collect();
    let is_idle = !plan.steps.iter().any(Step::can_change)
        && !inventory.only.iter().any(|node| visited.contains(node.as_str()));
    // kup itself suggests `--only` for each excluded or new worker, without knowing whether the playbook covers it.
    let has_server = skipped.iter().any(|node| !inventory.nodes[node].is_worker());
    if is_idle && has_server && !others.is_empty() {
        let hint = format!(
            "with these parameters, it covers {}; change `--only`, or find another playbook with `kup doc playbooks`",
            first_of(&others)
        );
        return Err(PlanRefusal::Usage { message: format!("`--only`: {message}"), hint });
    }
    warnings.push(PlanIssue::new(Topic::Check, "--only", message));
    Ok(warnings)
}

/// Returns whether a plan checks the cluster as a whole, which covers every node.
fn is_cluster_wide_check(plan: &Plan) -> bool {
    let has_empty_loop = plan.scope_ids().any(|id| plan.lanes(id).is_some_and(|each| each.lanes.is_empty()));
    !has_empty_loop && plan.ids().all(|id| plan.subject(id).is_none() && !plan.step(id).touches_cluster())
}

/// Returns the nodes that have a matching step. A provider upgrades a whole node group in one step.
fn nodes_with<'a>(plan: &'a Plan, inventory: &'a Inventory, matches: fn(&Step) -> bool) -> HashSet<&'a str> {
    let mut nodes = HashSet::new();
    let mut groups = HashSet::new();
    for id in plan.ids().filter(|id| matches(plan.step(*id))) {
        nodes.extend(plan.nodes_of(id));
        groups.extend(plan.step(id).upgraded_group());
    }

    for node in inventory.nodes.values() {
        if groups.contains(node.group()) {
            nodes.insert(node.name.as_str());
        }
    }
    nodes
}

/// Warns if `--without` cancels a name of `--only`. Excluding a part of a pool is deliberate.
fn excluded(inventory: &Inventory, names: &[String]) -> Option<PlanIssue> {
    let mut canceled = names.to_vec();
    canceled.retain(|name| {
        inventory.select(std::slice::from_ref(name)).iter().all(|node| !inventory.nodes.contains_key(node))
    });
    let text = format!("the run skips {} because of `--without`", first_of(&canceled));
    (!canceled.is_empty()).then(|| PlanIssue::new(Topic::Check, "--only", text))
}

/// Warns if `workers` is one of several pools, because it reads like all workers.
fn other_workers(inventory: &Inventory, names: &[String]) -> Option<PlanIssue> {
    if !names.iter().any(|name| name == WORKERS) || inventory.has_node(WORKERS) {
        return None;
    }

    let others = inventory.nodes.values().filter(|node| node.is_worker() && !inventory.is_chosen(&node.name));
    let pools: BTreeSet<&str> = others.map(|node| node.pool_name()).collect();
    if pools.is_empty() {
        return None;
    }

    let fix = format!(
        "to select all workers, use `--only {},{}`",
        names.join(","),
        Vec::from_iter(pools).join(",")
    );
    Some(PlanIssue::new(Topic::Check, "--only", "`workers` is one of several node pools").with_fix(fix))
}
