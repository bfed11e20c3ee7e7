//! Converts values between kup, JSON and scripts. Values with a unit become text, as one would write them:
//! `"v1.34.2"`, `"30s"`.

use dsl::value::Value;
use rhai::{Array, Dynamic, Map};

use super::sandbox::{MAX_ELEMENTS, MAX_TEXT};

/// The maximum nesting depth of JSON.
const MAX_DEPTH: usize = 32;

/// Converts a kup value for a script. The error message continues a sentence that starts with the variable's name.
pub(super) fn dynamic(value: &Value) -> Result<Dynamic, String> {
    Ok(match value {
        Value::None => Dynamic::UNIT,
        Value::Bool(b) => (*b).into(),
        Value::Number(n) => (*n).into(),
        Value::Nodes(names) => {
            fits(names.len(), MAX_ELEMENTS)?;
            names.iter().map(|name| Dynamic::from(name.clone())).collect::<Array>().into()
        }
        Value::List(values) => {
            fits(values.len(), MAX_ELEMENTS)?;
            values.iter().map(dynamic).collect::<Result<Array, String>>()?.into()
        }
        Value::Record(fields) => {
            fits(fields.len(), MAX_ELEMENTS)?;
            let fields = fields.iter().map(|(name, field)| Ok((name.as_str().into(), dynamic(field)?)));
            fields.collect::<Result<Map, String>>()?.into()
        }
        Value::Text(_)
        | Value::Path(_)
        | Value::Duration(_)
        // The script only learns that there is a secret.
        | Value::Secret(_)
        | Value::Share(_)
        | Value::Size(_)
        | Value::Version(_)
        | Value::Minor(_)
        | Value::Batch(_)
        | Value::Word(_)
        | Value::Node(_) => {
            let text = value.to_string();
            fits(text.len(), MAX_TEXT)?;
            text.into()
        }
    })
}

fn fits(size: usize, limit: usize) -> Result<(), String> {
    match size <= limit {
        true => Ok(()),
        false => Err(format!("is too large for a script: {size}, the maximum is {limit}")),
    }
}

/// Returns JSON as a script has it, if all its texts together are not longer than `longest`.
pub(super) fn json(value: &serde_json::Value, longest: usize) -> Result<Dynamic, String> {
    nested(value, 0, &mut SizeBudget { elements: 0, text: 0, longest })
}

/// The size that a value may still have. The limits of a script apply to the whole value.
struct SizeBudget {
    /// How many elements there are.
    elements: usize,
    /// How many bytes of text there are.
    text: usize,
    /// The limit for them.
    longest: usize,
}

/// The hint for an answer that is too large.
const HINT: &str = "narrow the request, for example with `?labelSelector=` or `?limit=` for the API server";

fn nested(value: &serde_json::Value, depth: usize, room: &mut SizeBudget) -> Result<Dynamic, String> {
    use serde_json::Value as Json;
    if depth > MAX_DEPTH {
        return Err(format!("is nested deeper than {MAX_DEPTH}"));
    }
    let mut count = |more: usize| {
        room.elements += more;
        match room.elements <= MAX_ELEMENTS {
            true => Ok(()),
            false => Err(format!("has more than the {MAX_ELEMENTS} elements that a script can hold; {HINT}")),
        }
    };
    Ok(match value {
        Json::Null => Dynamic::UNIT,
        Json::Bool(b) => (*b).into(),
        Json::Number(n) => n.as_i64().map_or_else(|| n.as_f64().unwrap_or(f64::NAN).into(), Dynamic::from),
        Json::String(text) => {
            room.text += text.len();
            if room.text > room.longest {
                return Err(format!(
                    "has more text than a script can hold (the limit is {} KiB); {HINT}",
                    room.longest >> 10
                ));
            }
            text.clone().into()
        }
        Json::Array(values) => {
            count(values.len())?;
            values.iter().map(|v| nested(v, depth + 1, room)).collect::<Result<Array, String>>()?.into()
        }
        Json::Object(fields) => {
            count(fields.len())?;
            let mut map = Map::new();
            for (name, field) in fields {
                map.insert(name.as_str().into(), nested(field, depth + 1, room)?);
            }
            map.into()
        }
    })
}

/// Converts a value of a script to text for display. The unit value becomes an empty text.
pub(super) fn text(value: &Dynamic) -> String {
    if value.is_unit() {
        return String::new();
    }
    value.clone().into_string().unwrap_or_else(|_| value.to_string())
}
