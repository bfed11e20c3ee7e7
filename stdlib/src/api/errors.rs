//! Classifies error responses of the Kubernetes API with the table `errors.toml`: whether the
//! error may go away by itself, and what the user can do. Errors that the table does not list are final.

use engine::problem::FailureClass;
use serde::Deserialize;

use crate::dated_table::{DatedTable, table};

/// An error response that the API is known to send.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct KnownError {
    #[cfg_attr(not(test), expect(dead_code, reason = "it names the entry for readers of the table"))]
    name: String,
    #[serde(default)]
    codes: Vec<u16>,
    #[serde(default)]
    tokens: Vec<String>,
    /// Whether the error is transient or final.
    pub(crate) class: FailureClass,
    /// Whether the API or its etcd is temporarily down. kup then retries for as long as the step's timeout allows.
    #[serde(default)]
    pub(crate) busy: bool,
    /// A suggestion for the user; may be empty.
    #[serde(default)]
    pub(crate) hint: String,
    #[cfg_attr(not(test), expect(dead_code, reason = "it says why the entry is right"))]
    source: String,
}

#[derive(Deserialize)]
pub(crate) struct KnownErrorTable {
    answer: Vec<KnownError>,
}

pub(crate) static TABLE: DatedTable<KnownErrorTable> = table!("errors.toml");

/// Returns the first table entry that matches a status code and a message.
pub(crate) fn known(code: u16, message: &str) -> Option<&'static KnownError> {
    TABLE.answer.iter().find(|answer| {
        (answer.codes.is_empty() || answer.codes.contains(&code))
            && answer.tokens.iter().all(|token| message.contains(token))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_entry_is_unique_and_has_a_source() {
        for answer in &TABLE.answer {
            assert!(!answer.source.is_empty() && answer.class != FailureClass::Unknown, "{}", answer.name);
            assert!(!answer.codes.is_empty() || !answer.tokens.is_empty(), "{} fits everything", answer.name);
            let code = answer.codes.first().copied().unwrap_or(500);
            let found = known(code, &answer.tokens.join(" ")).unwrap();
            assert_eq!(found.name, answer.name, "another entry comes before it");
        }
    }

    #[test]
    fn classifies_known_errors() {
        let class =
            |code: u16, message: &str| known(code, message).map_or(FailureClass::Final, |known| known.class);
        for (code, message) in [
            (
                409,
                "the object has been modified; please apply your changes to the latest version and try again",
            ),
            (410, "The provided continue parameter is too old"),
            (429, "too many requests, please try again later"),
            (500, "etcdserver: request timed out"),
            (500, "Internal error occurred: failed calling webhook \"x\": connect: connection refused"),
            (503, "apiserver is shutting down"),
            (504, "Timeout: request did not complete within requested timeout"),
        ] {
            assert_eq!(class(code, message), FailureClass::Transient, "{code} {message}");
        }
        for (code, message) in [
            (400, "admission webhook \"x\" denied the request: no"),
            (500, "admission webhook \"x\" denied the request: no"),
            (401, "Unauthorized"),
            (403, "nodes \"w1\" is forbidden: User \"ann\" cannot patch resource \"nodes\""),
            (404, "the server could not find the requested resource"),
            (422, "Node \"w1\" is invalid"),
            (500, "etcdserver: mvcc: database space exceeded"),
            (418, "an unknown answer"),
        ] {
            assert_eq!(class(code, message), FailureClass::Final, "{code} {message}");
        }
    }
}
