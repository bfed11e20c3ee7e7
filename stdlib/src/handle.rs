//! Converts the handle of a step from a struct to a value for the journal, and back. A later version of kup must continue the step,
//! so the name of a field never changes, and each struct has `#[serde(default)]`.

use dsl::value::Value;
use engine::problem::Failure;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value as Json, json};

use crate::verb::Result;

/// Returns the handle with the fields of a struct.
pub fn write(fields: &impl Serialize) -> Value {
    from_json(json!(fields))
}

/// Returns a handle with the fields of a struct besides its own. Fields with the same name are replaced.
pub(crate) fn add(handle: &Value, fields: &impl Serialize) -> Value {
    match (handle, write(fields)) {
        (Value::Record(old), Value::Record(new)) => {
            Value::Record(old.clone().into_iter().chain(new).collect())
        }
        (_, new) => new,
    }
}

/// Reads the fields of a struct from a handle. A step that has no handle yet gets their defaults.
pub fn read<T: DeserializeOwned>(handle: &Value) -> Result<T> {
    let fields = if matches!(handle, Value::Record(_)) { to_json(handle) } else { json!({}) };
    serde_json::from_value(fields).map_err(|error| {
        Failure::last(format!("cannot read this step's saved state from the journal: {error}"))
    })
}

/// A duration that a handle has as a number of milliseconds, for `#[serde(with)]`.
pub(crate) mod millis {
    use std::time::Duration;

    use serde::{Deserialize, Deserializer, Serializer};

    pub(crate) fn serialize<S: Serializer>(time: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_u64(u64::try_from(time.as_millis()).unwrap_or(u64::MAX))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(source: D) -> Result<Duration, D::Error> {
        u64::deserialize(source).map(Duration::from_millis)
    }
}

fn from_json(json: Json) -> Value {
    match json {
        Json::Null => Value::None,
        Json::Bool(is) => Value::Bool(is),
        Json::Number(number) => Value::Number(number.as_i64().unwrap_or(i64::MAX)),
        Json::String(text) => Value::Text(text),
        Json::Array(items) => Value::List(items.into_iter().map(from_json).collect()),
        Json::Object(fields) => {
            Value::Record(fields.into_iter().map(|(name, field)| (name, from_json(field))).collect())
        }
    }
}

pub(crate) fn to_json(value: &Value) -> Json {
    match value {
        Value::None => Json::Null,
        Value::Bool(is) => Json::Bool(*is),
        Value::Number(number) => Json::from(*number),
        Value::Text(text) => Json::String(text.clone()),
        Value::List(items) => Json::Array(items.iter().map(to_json).collect()),
        Value::Record(fields) => {
            Json::Object(fields.iter().map(|(name, field)| (name.clone(), to_json(field))).collect())
        }
        // For example a version, which serde reads from its text.
        other => Json::String(other.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use serde::Deserialize;

    use super::*;
    use crate::verb::record;

    #[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
    #[serde(default)]
    struct Turn {
        node: String,
        since: u64,
    }

    fn turn() -> Turn {
        Turn { node: "w1".to_string(), since: 7 }
    }

    #[test]
    fn a_struct_is_the_record_that_older_versions_have_stored() {
        let stored = record([("node", Value::Text("w1".to_string())), ("since", Value::Number(7))]);
        assert_eq!(write(&turn()), stored);
        assert_eq!(read::<Turn>(&stored).unwrap(), turn());
    }

    #[test]
    fn a_missing_field_has_its_default_and_other_fields_stay() {
        let other = record([("unit", Value::Text("a-1".to_string()))]);
        assert_eq!(read::<Turn>(&other).unwrap(), Turn::default());
        assert_eq!(read::<Turn>(&Value::None).unwrap(), Turn::default());

        let both = add(&other, &turn());
        assert_eq!(both.get("unit"), other.get("unit"));
        assert_eq!(read::<Turn>(&both).unwrap(), turn());
    }

    #[test]
    fn a_field_of_another_type_is_a_failure() {
        let failure = read::<Turn>(&record([("since", Value::Bool(true))])).unwrap_err();
        assert!(failure.message.contains("cannot read this step's saved state"), "{}", failure.message);
    }
}
