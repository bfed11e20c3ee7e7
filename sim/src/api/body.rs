//! Writes objects and lists as the body of an answer, and fills the gaps in their stored texts.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::node::kubelet_sync::renewals;
use crate::object;
use crate::store::text::{TYPICAL_LENGTH, add_string};
use crate::store::{Calculated, Kind, Listed, Version};
use crate::world::World;

/// Returns a version of an object as an answer.
pub(super) fn object(world: &World, kind: &Kind, version: &Version) -> String {
    let mut answer = format!(r#"{{"kind":"{}","apiVersion":"{}","#, kind.name, kind.api_version());
    add(world, kind, version, &mut answer);
    answer
}

/// Returns a list of objects as an answer. The real server repeats `kind` and `apiVersion` only in the items of a custom kind.
pub(super) fn list(world: &World, kind: &Kind, metadata: &Value, items: &[Listed]) -> String {
    let mut answer = String::with_capacity(TYPICAL_LENGTH * (1 + items.len()));
    answer += &format!(r#"{{"kind":"{}List","apiVersion":"{}","#, kind.name, kind.api_version());
    answer += &format!(r#""metadata":{metadata},"items":["#);
    for (index, (.., version)) in items.iter().enumerate() {
        answer += if index == 0 { "{" } else { ",{" };
        if kind.is_custom() {
            answer += &format!(r#""kind":"{}","apiVersion":"{}","#, kind.name, kind.api_version());
        }
        add(world, kind, version, &mut answer);
    }
    answer + "]}"
}

/// Adds the text of a version, without its first bracket, `kind` and `apiVersion`.
fn add(world: &World, kind: &Kind, version: &Version, answer: &mut String) {
    let text = version.text(&kind.resource);
    // A pod has no gaps, so it can stay at rest.
    let calculated =
        if text.has_gaps() { calculate(world, kind, &version.read()) } else { Calculated::default() };
    text.copy(&calculated, answer);
}

/// Returns the current values of the fields that an object does not store.
fn calculate(world: &World, kind: &Kind, object: &Value) -> Calculated {
    let (time, images) = match kind.resource.as_str() {
        "nodes" => {
            let host = world.nodes.get(object::name(object));
            (renewals::last_heartbeat(world, object), host.map(|host| images(&host.images)))
        }
        "leases" => (renewals::last_renewal(world, object), None),
        _ => (None, None),
    };
    let time = time.map(|time| format!("\"{time}\""));
    Calculated { time: time.unwrap_or_default(), images: images.unwrap_or_default() }
}

/// Returns the images of a node as its status lists them.
fn images(names: &BTreeSet<String>) -> String {
    let mut list = String::with_capacity(64 * names.len());
    for name in names {
        list.push_str(if list.is_empty() { r#"[{"names":["# } else { r#"]},{"names":["# });
        add_string(name, &mut list);
    }
    if !list.is_empty() {
        list.push_str("]}]");
    }
    list
}
