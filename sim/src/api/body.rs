//! Writes objects and lists as the body of an answer, and fills the gaps in their stored texts.

use serde_json::Value;

use crate::node::kubelet_sync::renewals;
use crate::object;
use crate::store::{CalculatedValues, ObjectKind, ObjectVersion, StoredObject};
use crate::world::World;

/// The room for `kind`, `apiVersion` and the frame of an event, in bytes.
const ROOM_FOR_FRAME: usize = 128;

/// An object with more bytes is an exception, such as the Secret of a Helm release.
const LONG_OBJECT: usize = 8192;

/// Returns a version of an object as an answer.
pub(super) fn object(world: &World, kind: &ObjectKind, version: &ObjectVersion) -> String {
    object_between("", world, kind, version, "")
}

/// Returns the same between two texts. A watch sends millions of events, so each gets its memory only once.
pub(super) fn object_between(
    before: &str,
    world: &World,
    kind: &ObjectKind,
    version: &ObjectVersion,
    after: &str,
) -> String {
    let text = version.text(&kind.resource);
    let mut answer = String::with_capacity(text.len() + ROOM_FOR_FRAME);
    answer.push_str(before);
    begin_object(kind, &mut answer);

    // A pod has no gaps, so it can stay at rest.
    let mut calculated = CalculatedValues::default();
    if text.has_gaps() {
        let object = version.read();
        calculated = calculate(world, kind, (object::namespace(&object), object::name(&object), version));
    }
    text.copy(&calculated, &mut answer);
    answer + after
}

/// Returns a list of objects as an answer. The real server repeats `kind` and `apiVersion` only in the items of a custom kind.
pub(super) fn list(world: &World, kind: &ObjectKind, metadata: &Value, items: &[StoredObject]) -> String {
    let (name, version) = (&kind.name, kind.api_version());
    let mut answer =
        format!(r#"{{"kind":"{name}List","apiVersion":"{version}","metadata":{metadata},"items":["#);
    let head = answer.len();

    for (index, item) in items.iter().enumerate() {
        if index > 0 {
            answer.push(',');
        }
        if kind.is_custom() {
            begin_object(kind, &mut answer);
        } else {
            answer.push('{');
        }

        let text = item.2.text(&kind.resource);
        let calculated =
            if text.has_gaps() { calculate(world, kind, *item) } else { CalculatedValues::default() };
        text.copy(&calculated, &mut answer);

        // Most objects of a kind have similar lengths. A long answer would be copied each time it grows.
        if index == 0 {
            answer.reserve((answer.len() - head).min(LONG_OBJECT) * items.len());
        }
    }
    answer + "]}"
}

/// Adds the first bracket of an object, its `kind` and its `apiVersion`.
fn begin_object(kind: &ObjectKind, answer: &mut String) {
    let slash = if kind.group.is_empty() { "" } else { "/" };
    answer.extend([r#"{"kind":""#, &kind.name, r#"","#]);
    answer.extend([r#""apiVersion":""#, &kind.group, slash, &kind.version, r#"","#]);
}

/// Returns the current values of the fields that an object does not store.
fn calculate<'w>(
    world: &'w World,
    kind: &ObjectKind,
    (namespace, name, version): StoredObject,
) -> CalculatedValues<'w> {
    let mut calculated = CalculatedValues::default();
    let mut time = None;
    if kind.resource == "leases" {
        time = renewals::last_renewal(world, (namespace, name, version));
    } else if let Some(host) = world.nodes.get(name) {
        time = renewals::last_heartbeat(world, host, &version.read());
        calculated.images = host.images.as_json();
    }

    if let Some(time) = time {
        calculated.time = ["\"", &time, "\""].concat();
    }
    calculated
}
