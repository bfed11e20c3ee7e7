//! The former names of settings, arguments and verbs. Errors use them for "did you mean", and `runtime::migration` for stored runs.

/// Each former name with the current one.
pub const FORMER_NAMES: [(&str, &str); 13] = [
    ("way_back", "rollback_window"),
    ("harm", "max_downtime"),
    ("api_harm", "max_api_downtime"),
    ("smooth", "graceful_shutdown"),
    ("lost", "overwrite_edits"),
    ("early", "first_workers"),
    ("windows", "windows_from"),
    ("checked", "preflight_done"),
    ("noted", "recorded"),
    ("check way back", "check rollback window"),
    ("upgrade with way back", "upgrade with rollback window"),
    ("note workloads", "record workloads"),
    ("note pods", "record pods"),
];

/// Returns the current name for a former one.
pub fn current(former: &str) -> Option<&'static str> {
    FORMER_NAMES.iter().find(|(name, _)| *name == former).map(|(_, current)| *current)
}

/// Returns the former name with which a text begins, and the current one.
pub fn at_start(text: &str) -> Option<(&'static str, &'static str)> {
    let continues_name = |rest: &str| rest.starts_with(|c: char| c.is_alphanumeric() || c == '_');
    FORMER_NAMES
        .into_iter()
        .find(|(former, _)| text.strip_prefix(former).is_some_and(|rest| !continues_name(rest)))
}
