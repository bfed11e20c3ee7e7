//! Gives a playbook that drains the step that waits for applications, and the settings for them.

use super::Checker;
use crate::program::{Claim, Kind, Policy, Program, RUN_SETTINGS, Step, Task, TaskId};

impl Checker<'_> {
    /// Adds them to a program that has its tasks.
    pub(super) fn add_recovery(&self, program: &mut Program) {
        let is_drain = |claim: &Claim| claim.fact == "drained";
        let is_shipped = |task: &Task| self.loaded.is_shipped(task.span.file.0 as usize);
        let mut tasks = (0..).zip(&program.tasks);
        let Some((id, task)) = tasks.find(|(_, task)| task.header.kind == Kind::Recovery && is_shipped(task))
        else {
            return;
        };
        if !program.called().any(|task| task.header.ensures.iter().any(is_drain)) {
            return;
        }
        let of_module = self.params.iter().filter(|param| param.span.file == task.span.file);
        let settings = of_module.filter(|param| RUN_SETTINGS.contains(&param.name.as_str()));
        program.run_settings = settings.map(|param| param.id).collect();
        program.recovery = Some(Step {
            result: None,
            task: TaskId(id),
            args: task.params.iter().filter_map(|param| param.default.clone()).collect(),
            policy: Policy::default(),
            text: task.name.clone(),
            span: task.span,
        });
    }
}
