//! The settings, arguments and verbs that were renamed. Both names work for ever, without a warning. Plans, journals and JSON keep
//! the first name, and screens show the current one.

/// Each current name with its stored name.
pub const ALIASES: [(&str, &str); 12] = [
    ("rollback_window", "way_back"),
    ("max_downtime", "harm"),
    ("max_api_downtime", "api_harm"),
    ("graceful_shutdown", "smooth"),
    ("overwrite_edits", "lost"),
    ("first_workers", "early"),
    ("preflight_done", "checked"),
    ("recorded", "noted"),
    ("check rollback window", "check way back"),
    ("upgrade with rollback window", "upgrade with way back"),
    ("record workloads", "note workloads"),
    ("record pods", "note pods"),
];

/// Returns the current name for a stored one. Other names are unchanged.
pub fn current(name: &str) -> &str {
    ALIASES.iter().find(|(_, stored)| *stored == name).map_or(name, |(current, _)| current)
}

/// Returns the stored name for a current one. Other names are unchanged.
pub fn stored(name: &str) -> &str {
    ALIASES.iter().find(|(current, _)| *current == name).map_or(name, |(_, stored)| stored)
}

/// Finds a name as it is written, or else by its stored name. So a user's own `max_downtime` keeps its meaning.
pub fn find<T>(name: &str, look_up: impl Fn(&str) -> Option<T>) -> Option<T> {
    look_up(name).or_else(|| if stored(name) == name { None } else { look_up(stored(name)) })
}
