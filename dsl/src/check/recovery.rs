//! Gives a playbook the steps that the planner adds around its nodes: the wait for applications with its settings, and the test of
//! a node.

use super::Checker;
use crate::program::{Claim, Kind, Policy, Program, RUN_SETTINGS, Step, Task, TaskId};

impl Checker<'_> {
    /// Adds them to a program that has its tasks.
    pub(super) fn add_recovery(&self, program: &mut Program) {
        let is_drain = |claim: &Claim| claim.fact == "drained";
        if program.called().any(|task| task.header.ensures.iter().any(is_drain))
            && let Some(step) = self.shipped_step(program, Kind::Recovery)
        {
            let of_module = self.params.iter().filter(|param| param.span.file == step.span.file);
            let settings = of_module.filter(|param| RUN_SETTINGS.contains(&param.name.as_str()));
            program.run_settings = settings.map(|param| param.id).collect();
            program.recovery = Some(step);
        }

        let is_cordon = |claim: &Claim| is_drain(claim) || claim.fact == "cordoned";
        if program.called().any(|task| task.header.ends.iter().any(is_cordon)) {
            program.node_test = self.shipped_step(program, Kind::NodeTest);
        }
    }

    /// Returns a call of the verb of the standard library that has a kind, with its default arguments.
    fn shipped_step(&self, program: &Program, kind: Kind) -> Option<Step> {
        let is_shipped = |task: &Task| self.loaded.is_shipped(task.span.file.0 as usize);
        let mut tasks = (0..).zip(&program.tasks);
        let (id, task) = tasks.find(|(_, task)| task.header.kind == kind && is_shipped(task))?;
        Some(Step {
            result: None,
            task: TaskId(id),
            args: task.params.iter().filter_map(|param| param.default.clone()).collect(),
            policy: Policy::default(),
            text: task.name.clone(),
            span: task.span,
        })
    }
}
