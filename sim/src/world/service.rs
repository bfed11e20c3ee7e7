//! The state of a systemd service of the user, such as a database.

use indoc::formatdoc;

use super::unit;

/// A systemd service of the user.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SystemdService {
    /// Whether the service is running.
    pub active: bool,
    /// Whether the service starts at the next boot.
    pub enabled: bool,
}

impl SystemdService {
    /// Returns the properties that `systemctl show` prints.
    pub(crate) fn properties(self) -> String {
        let (state, pid) = if self.active { (unit::RUNNING, 1203) } else { (unit::INACTIVE, 0) };
        format!("MainPID={pid}\n{state}\nUnitFileState={}\n", self.file_state())
    }

    pub(crate) fn file_state(self) -> &'static str {
        if self.enabled { "enabled" } else { "disabled" }
    }

    pub(crate) fn status(self, unit: &str) -> String {
        let state = if self.active { "active (running)" } else { "inactive (dead)" };
        let enabled = self.file_state();
        formatdoc! {"
            * {unit}.service
                 Loaded: loaded (/lib/systemd/system/{unit}.service; {enabled})
                 Active: {state}
        "}
    }
}
