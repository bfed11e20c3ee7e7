//! Parses the `objects` of a shape.

use runtime::yaml::{self, YamlDialect};
use serde_json::Value;

use super::validation::invalid;
use super::{Shape, ShapeError};
use crate::object;

/// Returns the objects, also those in a `List` as kubectl prints it.
pub(crate) fn parse(shape: &Shape) -> Result<Vec<Value>, ShapeError> {
    let mut objects = Vec::new();
    if shape.objects.is_empty() {
        return Ok(objects);
    }

    let documents = yaml::documents(&shape.objects, YamlDialect::Manifest);
    for document in documents.map_err(|error| ShapeError(error.about("`objects`").message))? {
        if document["kind"] == "List" {
            objects.extend(object::items(&document["items"]).cloned());
        } else if !document.is_null() {
            objects.push(document);
        }
    }

    for (number, one) in (1..).zip(&mut objects) {
        if let (Some(prefix), "") = (one["metadata"]["generateName"].as_str(), object::name(one)) {
            one["metadata"]["name"] = format!("{prefix}{number}").into();
        }
        let name = object::name(one);
        if name.is_empty() || !one["apiVersion"].is_string() || !one["kind"].is_string() {
            return invalid(format!(
                "`objects`: object {number} needs `apiVersion`, `kind` and `metadata.name`"
            ));
        }
        for field in ["spec", "status"] {
            if !one[field].is_null() && !one[field].is_object() {
                return invalid(format!("`objects`: the `{field}` of `{name}` must be a map"));
            }
        }
        if one["apiVersion"] == "v1" && one["kind"] == "Node" && !shape.has_node(name) {
            return invalid(format!("`objects`: unknown node `{name}`; add it to a `[[pool]]`"));
        }
    }
    Ok(objects)
}
