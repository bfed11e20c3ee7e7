//! Errors of the API, with the messages of the real API server.

use axum::Json;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use serde_json::{Value, json};

use crate::object::without_nulls;
use crate::store::ObjectKind;

const MODIFIED: &str =
    "the object has been modified; please apply your changes to the latest version and try again";

/// A failed request. It is sent as a `Status` object.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ApiError {
    /// The HTTP status code.
    pub(super) code: u16,
    /// The machine-readable reason, such as `NotFound`.
    reason: &'static str,
    /// The message for the user.
    pub(super) message: String,
    /// The `details` of the `Status`, or null.
    pub(super) details: Value,
}

impl ApiError {
    /// Creates an error without details.
    pub(super) fn new(code: u16, reason: &'static str, message: impl Into<String>) -> ApiError {
        ApiError { code, reason, message: message.into(), details: Value::Null }
    }

    /// Sets the details.
    pub(super) fn with(self, details: Value) -> ApiError {
        ApiError { details, ..self }
    }

    /// Returns the error for an unknown path in an API group.
    pub(super) fn no_such_path() -> ApiError {
        ApiError::new(404, "NotFound", "the server could not find the requested resource").with(json!({}))
    }

    /// Returns the error for a path outside of all API groups. It is sent as plain text.
    pub(super) fn no_such_page() -> ApiError {
        ApiError::new(404, "", "404 page not found")
    }

    /// Returns the error for a path that does not support the HTTP method.
    pub(super) fn no_such_method() -> ApiError {
        let message = "the server does not allow this method on the requested resource";
        ApiError::new(405, "MethodNotAllowed", message).with(json!({}))
    }

    /// Returns the error for an object that does not exist.
    pub(super) fn not_found(kind: &ObjectKind, name: &str) -> ApiError {
        about(404, "NotFound", kind, name, format!("{} \"{name}\" not found", kind.qualified()))
    }

    /// Returns the error for a name that is already used.
    pub(super) fn already_exists(kind: &ObjectKind, name: &str) -> ApiError {
        about(409, "AlreadyExists", kind, name, format!("{} \"{name}\" already exists", kind.qualified()))
    }

    /// Returns the error for an object that is not in the state that the caller expects.
    pub(super) fn conflict(kind: &ObjectKind, name: &str, why: &str) -> ApiError {
        let message = format!("Operation cannot be fulfilled on {} \"{name}\": {why}", kind.qualified());
        about(409, "Conflict", kind, name, message)
    }

    /// Returns the error for an update that is based on an old version.
    pub(super) fn modified(kind: &ObjectKind, name: &str) -> ApiError {
        ApiError::conflict(kind, name, MODIFIED)
    }

    /// Returns the error for an object whose UID differs from the precondition.
    pub(super) fn other_uid(kind: &ObjectKind, name: &str, wanted: &str, found: &str) -> ApiError {
        let message = format!(
            "Operation cannot be fulfilled on {kind} \"{name}\": the UID in the precondition \
             ({wanted}) does not match the UID in record ({found}). The object might have been \
             deleted and then recreated",
            kind = kind.name
        );
        about(409, "Conflict", kind, name, message)
    }

    /// Returns the error for a request that cannot be parsed.
    pub(super) fn bad_request(message: impl Into<String>) -> ApiError {
        ApiError::new(400, "BadRequest", message)
    }

    /// Returns the error for an object or patch that is invalid.
    pub(super) fn unprocessable(message: impl Into<String>) -> ApiError {
        ApiError::new(422, "Invalid", message).with(json!({}))
    }

    /// Returns the error for a request that a rule of the server forbids.
    pub(super) fn forbidden(kind: &ObjectKind, name: &str, why: &str) -> ApiError {
        about(403, "Forbidden", kind, name, format!("{} \"{name}\" is forbidden: {why}", kind.qualified()))
    }

    /// Returns the line that `kubectl` prints.
    pub(super) fn for_kubectl(&self) -> String {
        match self.reason {
            "" => format!("Error from server: {}\n", self.message),
            reason => format!("Error from server ({reason}): {}\n", self.message),
        }
    }

    /// Returns this error as a `Status` object.
    pub(super) fn body(&self) -> Value {
        let reason = Some(self.reason).filter(|reason| !reason.is_empty());
        without_nulls(json!({
            "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
            "message": self.message, "reason": reason, "details": self.details, "code": self.code,
        }))
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let code = StatusCode::from_u16(self.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        if self == ApiError::no_such_page() {
            return (code, format!("{}\n", self.message)).into_response();
        }
        let retry =
            self.details["retryAfterSeconds"].as_u64().map(|seconds| [(header::RETRY_AFTER, seconds)]);
        (code, retry, Json(self.body())).into_response()
    }
}

fn about(code: u16, reason: &'static str, kind: &ObjectKind, name: &str, message: String) -> ApiError {
    let group = Some(&kind.group).filter(|group| !group.is_empty());
    let details = without_nulls(json!({"name": name, "group": group, "kind": kind.resource}));
    ApiError::new(code, reason, message).with(details)
}
