//! Chooses the patches at which an upgrade over several minor versions stops, by the same rule as its target.

use dsl::program::TARGET;
use dsl::value::{Minor, Value, Version};
use engine::inventory::Inventory;
use engine::plan::Plan;
use runtime::port::Ports;
use stdlib::packages::installable::{CommonPatches, common_patches};
use stdlib::release::patches::{DEFAULT_AGE, PatchReleases};

use super::params::today;
use super::planning::PlanRefusal;
use crate::{Error, Exit};

/// Returns the intermediate versions that differ from those in a plan, which come from kup's table. If the nodes offer no patch,
/// the table's stays, and `check packages` explains why they cannot install it.
pub(super) async fn choose(
    ports: &Ports,
    plan: &Plan,
    inventory: &Inventory,
) -> Result<Vec<Version>, PlanRefusal> {
    let (Some(from), Some(Value::Version(target))) = (&inventory.version, plan.params.get(TARGET)) else {
        return Ok(Vec::new());
    };
    let mut minors: Vec<Minor> = Vec::new();
    for stop in
        inventory.releases.releases.iter().filter(|stop| from.minor < stop.minor && stop.minor < target.minor)
    {
        let is_in_minor =
            |value: &Value| matches!(value, Value::Version(used) if used.minor() == stop.minor());
        if plan.steps.iter().any(|step| step.args.values().any(is_in_minor)) {
            minors.push(stop.minor());
        }
    }
    if minors.is_empty() {
        return Ok(Vec::new());
    }

    let mirror = plan.params.get("mirror").and_then(Value::as_text).map(|url| url.trim_end_matches('/'));
    let mut stops = Vec::new();
    for (minor, answer) in common_patches(ports, inventory, &minors, mirror).await {
        let offered = match answer {
            CommonPatches::Found(offered) => offered,
            CommonPatches::Unknown(_) => continue,
            CommonPatches::Unreadable(cause) => return Err(PlanRefusal::Repository(minor, cause)),
        };
        let choice = PatchReleases::known().latest_offered(minor, &offered, DEFAULT_AGE, today());
        stops.extend(choice.map(|choice| choice.version));
    }
    stops.retain(|stop| !inventory.releases.releases.contains(stop));
    Ok(stops)
}

/// Returns the error for a node that cannot read its repository. `cause` begins with the node's name.
pub(crate) fn unreadable_repository(minor: Minor, cause: &str) -> Error {
    Error::new(Exit::Blocked, format!("cannot choose a {minor} patch: {cause}"))
        .hint("fix the node's access to its package repository, or set `mirror` to another one")
}
