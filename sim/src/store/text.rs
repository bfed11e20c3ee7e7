//! The JSON texts of objects. Each version keeps its text, because kup reads the same objects again and again. A few fields, such
//! as the time of the last heartbeat, change without a new version of their object. A text has gaps for them.

use std::ops::Range;

use serde::Deserialize;
use serde_json::Value;

use crate::object;

/// Most texts are not much longer.
const TYPICAL_LENGTH: usize = 2048;

/// An object as JSON. It begins with `kind` and `apiVersion`.
#[derive(Debug)]
pub(crate) struct ObjectText {
    json: String,
    /// The offset of the first field after `kind` and `apiVersion`. The objects in a list do not have these two.
    start: usize,
    gaps: Vec<FieldGap>,
}

/// A field that the simulation calculates for each answer.
#[derive(Debug)]
struct FieldGap {
    field: CalculatedField,
    /// The range of the stored field. It is empty if the object does not have the field.
    range: Range<usize>,
}

/// The fields that the simulation calculates.
#[derive(Clone, Copy, Debug)]
enum CalculatedField {
    Images,
    LastHeartbeatTime,
    RenewTime,
}

impl CalculatedField {
    fn name(self) -> &'static str {
        match self {
            CalculatedField::Images => "images",
            CalculatedField::LastHeartbeatTime => "lastHeartbeatTime",
            CalculatedField::RenewTime => "renewTime",
        }
    }
}

/// A part of an object: its field that the simulation calculates, and the parts that have such a field.
struct ObjectPart {
    calculated: Option<CalculatedField>,
    parts: &'static [(&'static str, ObjectPart)],
}

static PLAIN: ObjectPart = ObjectPart { calculated: None, parts: &[] };
static NODE: ObjectPart = ObjectPart { calculated: None, parts: &[("status", NODE_STATUS)] };
const NODE_STATUS: ObjectPart =
    ObjectPart { calculated: Some(CalculatedField::Images), parts: &[("conditions", NODE_CONDITION)] };
const NODE_CONDITION: ObjectPart =
    ObjectPart { calculated: Some(CalculatedField::LastHeartbeatTime), parts: &[] };
static LEASE: ObjectPart = ObjectPart { calculated: None, parts: &[("spec", LEASE_SPEC)] };
const LEASE_SPEC: ObjectPart = ObjectPart { calculated: Some(CalculatedField::RenewTime), parts: &[] };

/// The values of the calculated fields as JSON. If one is empty, the stored field is sent.
#[derive(Default)]
pub(crate) struct CalculatedValues<'w> {
    pub(crate) images: &'w str,
    pub(crate) time: String,
}

/// An object without all but its labels.
#[derive(Deserialize)]
struct LabelsOnly {
    metadata: Metadata,
}

#[derive(Deserialize)]
struct Metadata {
    #[serde(default)]
    labels: Value,
}

impl ObjectText {
    /// Writes an object. It has `metadata`, so another field follows `kind` and `apiVersion`.
    pub(super) fn new(resource: &str, object: &Value) -> ObjectText {
        let part = match resource {
            "nodes" => &NODE,
            "leases" => &LEASE,
            _ => &PLAIN,
        };
        let is_type = |(name, _): &(&String, &Value)| matches!(name.as_str(), "kind" | "apiVersion");
        let mut text = ObjectText { json: String::with_capacity(TYPICAL_LENGTH), start: 0, gaps: Vec::new() };
        text.json.push('{');
        text.add_fields(object::fields(object).filter(is_type), part);
        let has_comma = text.json.len() > 1;
        text.start = text.json.len() + usize::from(has_comma);
        text.add_fields(object::fields(object).filter(|field| !is_type(field)), part);
        text.json.push('}');
        // Many texts are kept, so the spare room must go.
        text.json = text.json.as_str().to_string();
        text
    }

    /// Returns whether the object has fields that are calculated for each answer.
    pub(crate) fn has_gaps(&self) -> bool {
        !self.gaps.is_empty()
    }

    /// Returns its length in bytes, without the calculated fields.
    pub(crate) fn len(&self) -> usize {
        self.json.len()
    }

    /// Returns the object.
    pub(super) fn parse(&self) -> Value {
        // The text was written from an object, so it is valid.
        serde_json::from_str(&self.json).unwrap_or_default()
    }

    /// Returns the labels of the object. This is several times faster than to parse all of it.
    pub(super) fn labels(&self) -> Value {
        serde_json::from_str(&self.json).map_or(Value::Null, |object: LabelsOnly| object.metadata.labels)
    }

    fn add_fields<'a>(
        &mut self,
        fields: impl Iterator<Item = (&'a String, &'a Value)>,
        part: &'static ObjectPart,
    ) {
        let mut missing = part.calculated;
        for (name, value) in fields {
            let start = self.json.len();
            let inner = part.parts.iter().find(|(field, _)| field == name);
            add_name(name, &mut self.json);
            self.add_value(value, inner.map_or(&PLAIN, |(_, inner)| inner));
            if let Some(field) = missing.take_if(|field| field.name() == name.as_str()) {
                self.gaps.push(FieldGap { field, range: start..self.json.len() });
            }
        }
        if let Some(field) = missing {
            self.gaps.push(FieldGap { field, range: self.json.len()..self.json.len() });
        }
    }

    fn add_value(&mut self, value: &Value, part: &'static ObjectPart) {
        match value {
            Value::Null => self.json.push_str("null"),
            Value::Bool(value) => self.json.push_str(if *value { "true" } else { "false" }),
            Value::Number(number) => self.json.push_str(&number.to_string()),
            Value::String(string) => add_string(string, &mut self.json),
            Value::Array(items) => {
                self.json.push('[');
                for (index, item) in items.iter().enumerate() {
                    if index > 0 {
                        self.json.push(',');
                    }
                    self.add_value(item, part);
                }
                self.json.push(']');
            }
            Value::Object(fields) => {
                self.json.push('{');
                self.add_fields(fields.iter(), part);
                self.json.push('}');
            }
        }
    }

    /// Adds this text to an answer, without `kind` and `apiVersion`, and fills the gaps.
    pub(crate) fn copy(&self, calculated: &CalculatedValues<'_>, answer: &mut String) {
        let mut from = self.start;
        // The name of a field is not longer than a time.
        let times = 2 * calculated.time.len() * self.gaps.len();
        answer.reserve(self.json.len() + calculated.images.len() + times);
        for gap in &self.gaps {
            let value = match gap.field {
                CalculatedField::Images => calculated.images,
                CalculatedField::LastHeartbeatTime | CalculatedField::RenewTime => calculated.time.as_str(),
            };
            if !value.is_empty() {
                answer.push_str(&self.json[from..gap.range.start]);
                add_name(gap.field.name(), answer);
                answer.push_str(value);
                from = gap.range.end;
            }
        }
        answer.push_str(&self.json[from..]);
    }
}

/// Adds the name of a field, and the comma after the field before it.
fn add_name(name: &str, json: &mut String) {
    if !json.ends_with('{') {
        json.push(',');
    }
    add_string(name, json);
    json.push(':');
}

/// Adds a string. Few strings need escapes, so the others are copied as a whole.
pub(crate) fn add_string(string: &str, json: &mut String) {
    // Without an early end, the processor compares many bytes at once.
    let is_plain = |byte: u8| (byte >= b' ') & (byte != b'"') & (byte != b'\\');
    if string.bytes().fold(true, |all, byte| all & is_plain(byte)) {
        json.push('"');
        json.push_str(string);
        json.push('"');
    } else {
        json.push_str(&serde_json::to_string(string).unwrap_or_default());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_text_is_json_with_the_calculated_fields() {
        let text = |resource: &str, object: &Value, time: &str, images: &str| {
            let calculated = CalculatedValues { time: time.to_string(), images };
            let mut answer = "{".to_string();
            ObjectText::new(resource, object).copy(&calculated, &mut answer);
            answer
        };
        let odd = json!({"data": {"a\"b": "c\\d\n\u{1}ä", "": [[], {}, [1, -2.5, true, null]]}, "x": ""});
        assert_eq!(text("configmaps", &odd, "\"new\"", "[]"), odd.to_string());

        let lease = json!({"spec": {"renewTime": "old", "holderIdentity": "w1"}});
        assert_eq!(text("leases", &lease, "", ""), lease.to_string());
        let renewed = r#"{"spec":{"renewTime":"new","holderIdentity":"w1"}}"#;
        assert_eq!(text("leases", &lease, "\"new\"", ""), renewed);
        assert_eq!(text("leases", &json!({"spec": {}}), "\"new\"", ""), r#"{"spec":{"renewTime":"new"}}"#);

        let node = json!({
            "kind": "Node", "metadata": {"name": "w1"},
            "status": {"phase": "", "images": [1], "conditions": [{"type": "Ready"}, {"type": "Disk"}]},
        });
        let shown = json!({
            "metadata": {"name": "w1"},
            "status": {"phase": "", "images": [2], "conditions": [
                {"type": "Ready", "lastHeartbeatTime": "new"}, {"type": "Disk", "lastHeartbeatTime": "new"},
            ]},
        });
        assert_eq!(text("nodes", &node, "\"new\"", "[2]"), shown.to_string());
    }
}
