//! Applies the maintenance window and the downtime limits to every playbook that changes something, so that no author can
//! forget them.

use super::Checker;
use super::settings::{FileAuthor, file_of};
use crate::program::{Effect, Param, ParamRole, Program, Task, VerbKind, WINDOW, WindowPolicy};

impl Checker<'_> {
    /// Adds them to a program that has its tasks.
    pub(super) fn add_limits(&mut self, program: &mut Program) {
        if changes_cluster(program) {
            self.add_window(program);
            self.add_downtime_limits(program);
        }
    }

    fn add_window(&mut self, program: &mut Program) {
        // The innermost window wins, so the playbook's windows would silently replace the setting.
        let has_own = self.author(self.loaded.playbook) == FileAuthor::User
            && (self.has_own_window || self.is_shadowed(WINDOW));
        if has_own || program.policy.window.is_some() {
            return;
        }

        if let Some(id) = self.shipped_setting(WINDOW) {
            self.params[id as usize].role = Some(ParamRole::Window);
            program.policy.window = Some(WindowPolicy::Param(id));
        }
    }

    fn add_downtime_limits(&self, program: &mut Program) {
        // These repair an outage, which a pause would prolong.
        let repairs =
            program.called().any(|task| matches!(task.header.kind, VerbKind::Restore | VerbKind::Release));
        if repairs || !program.run_settings.is_empty() {
            return;
        }

        // `max_downtime` is a limit for `url`, so a playbook gets both or neither.
        for names in [&["url", "max_downtime"][..], &["max_api_downtime"]] {
            if !names.iter().any(|name| self.is_shadowed(name)) {
                program.run_settings.extend(names.iter().filter_map(|name| self.shipped_setting(name)));
            }
        }
    }

    /// Returns the ID of a setting of the standard library.
    pub(super) fn shipped_setting(&self, name: &str) -> Option<u32> {
        let is_wanted = |param: &&Param| param.name == name && self.loaded.is_shipped(file_of(param));
        self.params.iter().find(is_wanted).map(|param| param.id)
    }

    /// Returns whether a file outside the standard library declares a name.
    pub(super) fn is_shadowed(&self, name: &str) -> bool {
        self.settable().any(|param| param.name == name && !self.loaded.is_shipped(file_of(param)))
    }
}

/// Returns whether a playbook can change a node or the cluster. A backup changes neither.
pub(super) fn changes_cluster(program: &Program) -> bool {
    let changes = |task: &Task| {
        matches!(task.header.effect, Effect::ChangesNode | Effect::DisruptsNode | Effect::ChangesCluster)
    };
    program.called().any(changes)
}
