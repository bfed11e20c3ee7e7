//! The patch formats that the API supports: JSON patch, merge patch and strategic merge patch.

use runtime::merge_patch::strategic;
use serde_json::{Value, from_slice};

use super::error::ApiError;

/// Applies a patch in the format that the content type names.
pub(super) fn apply(object: &mut Value, content_type: &str, body: &[u8]) -> Result<(), ApiError> {
    let undecodable = |error| ApiError::bad_request(format!("error decoding patch: {error}"));
    match content_type.split(';').next().unwrap_or("").trim() {
        "application/json-patch+json" => {
            let patch: json_patch::Patch = from_slice(body).map_err(undecodable)?;
            let message = "the server rejected our request due to an error in our request";
            json_patch::patch(object, &patch).map_err(|_| ApiError::unprocessable(message))?;
        }
        "application/merge-patch+json" => json_patch::merge(object, &from_slice(body).map_err(undecodable)?),
        "application/strategic-merge-patch+json" => {
            strategic(object, &from_slice(body).map_err(undecodable)?)
        }
        format => {
            let message = unknown_format(format);
            return Err(ApiError::new(415, "UnsupportedMediaType", message));
        }
    }
    Ok(())
}

fn unknown_format(format: &str) -> String {
    format!(
        "the body of the request was in an unknown format - accepted media types include: \
         application/json-patch+json, application/merge-patch+json, \
         application/strategic-merge-patch+json; got {format}"
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_strategic_patch_merges_maps_and_keyed_lists_and_replaces_taints() {
        let mut node = json!({
            "spec": {"taints": [{"key": "a"}], "unschedulable": true},
            "status": {"conditions": [{"type": "Ready", "status": "True"}]},
        });
        let patch = json!({
            "spec": {"taints": [{"key": "b"}], "unschedulable": null},
            "status": {"conditions": [{"type": "Ready", "status": "False"}, {"type": "New"}]},
        });
        strategic(&mut node, &patch);
        let wanted = json!({
            "spec": {"taints": [{"key": "b"}]},
            "status": {"conditions": [{"type": "Ready", "status": "False"}, {"type": "New"}]},
        });
        assert_eq!(node, wanted);
    }

    #[test]
    fn a_failed_test_in_a_json_patch_is_422() {
        let mut object = json!({"a": 1});
        let body = br#"[{"op": "test", "path": "/a", "value": 2}, {"op": "remove", "path": "/a"}]"#;
        let refusal = apply(&mut object, "application/json-patch+json", body).unwrap_err();
        assert_eq!(refusal.code, 422);
        assert_eq!(object, json!({"a": 1}));
    }
}
