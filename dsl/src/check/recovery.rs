//! Gives a playbook the steps that the planner adds around its nodes: the wait for workloads with its settings, and the test of
//! a node.

use super::Checker;
use super::whole_run::changes_cluster;
use crate::program::{
    Claim, Effect, FIRST_WORKERS, Program, RUN_SETTINGS, Step, Stmt, TURN_OFF, Task, TaskBody, TaskId,
    VerbKind,
};

impl Checker<'_> {
    /// Adds them to a program that has its tasks.
    pub(super) fn add_recovery(&self, program: &mut Program) {
        let is_drain = |claim: &Claim| claim.fact == "drained";
        let drains = program.called().any(|task| task.header.ensures.iter().any(is_drain));
        if (drains || waits_for_provider(program))
            && let Some(step) = self.shipped_step(program, VerbKind::Recovery)
        {
            let drains_canaries = drains && has_canaries(program);
            let applies = |name: &str| match name {
                // Only kup's own drains ask the gates of operators.
                "gates" => drains,
                "canary_pods" => drains_canaries,
                _ => RUN_SETTINGS.contains(&name),
            };
            let of_module = self.params.iter().filter(|param| param.span.file == step.span.file);
            let settings = of_module.filter(|param| applies(&param.name));
            program.run_settings = settings.map(|param| param.id).collect();
            if drains {
                program.recovery = Some(step);
            }
        }

        let is_cordon = |claim: &Claim| is_drain(claim) || claim.fact == "cordoned";
        if program.called().any(|task| task.header.ends.iter().any(is_cordon)) {
            program.node_test = self.shipped_step(program, VerbKind::NodeTest);
        }
    }

    /// Returns the setting that turns cluster checkpoints off, if a program can have them and does not use that name itself.
    pub(super) fn checkpoint_setting(&self, program: &Program) -> Option<u32> {
        self.shipped_setting(TURN_OFF).filter(|_| !self.is_shadowed(TURN_OFF) && changes_cluster(program))
    }

    /// Returns the setting that chooses the canaries, if a program has some and does not use its name itself.
    pub(super) fn canary_setting(&self, program: &Program) -> Option<u32> {
        self.shipped_setting(FIRST_WORKERS)
            .filter(|_| !self.is_shadowed(FIRST_WORKERS) && has_canaries(program))
    }

    /// Returns a call of the verb of the standard library that has a kind, with its default arguments.
    fn shipped_step(&self, program: &Program, kind: VerbKind) -> Option<Step> {
        let is_shipped = |task: &Task| self.loaded.is_shipped(task.span.file.0 as usize);
        let mut tasks = (0..).zip(&program.tasks);
        let (id, task) = tasks.find(|(_, task)| task.header.kind == kind && is_shipped(task))?;
        let args = task.params.iter().filter_map(|param| param.default.clone()).collect();
        Some(Step::new(TaskId(id), args, task.name.clone(), task.span))
    }
}

/// Returns whether a playbook has an `each` with `canary=`.
fn has_canaries(program: &Program) -> bool {
    let mut blocks = Vec::from_iter(program.stages.iter().map(|stage| &stage.body));
    for attachment in &program.attachments {
        blocks.extend([&attachment.before, &attachment.after]);
    }
    for task in program.called() {
        if let TaskBody::Steps { body, .. } = &task.body {
            blocks.push(body);
        }
    }
    let mut statements = blocks.into_iter().flat_map(|block| block.all());
    statements.any(|stmt| matches!(stmt, Stmt::Each(each) if each.canary.is_some()))
}

/// Returns whether a playbook upgrades kubelets without work on their nodes, and then waits for the workloads.
fn waits_for_provider(program: &Program) -> bool {
    let has = |claims: &[Claim], fact: &str| claims.iter().any(|claim| claim.fact == fact);
    let is_by_provider = |task: &Task| {
        let is_on_node = matches!(task.header.effect, Effect::ChangesNode | Effect::DisruptsNode);
        !is_on_node && has(&task.header.ensures, "kubelet")
    };
    program.called().any(is_by_provider) && program.called().any(|task| has(&task.header.needs, "workloads"))
}
