//! K1021: a playbook that asks for approval during an unattended run. The text of a playbook does not show
//! this. It depends on whether the run is started with `--yes`.

use std::collections::HashSet;

use crate::diagnostic::Diagnostic;
use crate::messages::PlaybookProblem;
use crate::program::{Block, Expr, Policy, Program, Stmt, TaskBody, TaskId};

/// Returns a warning at the first approval of a playbook that is run with `--yes`. `asks` is the part of the
/// message that says how often the playbook asks, for example `asks once`.
pub fn unattended(program: &Program, asks: &str) -> Option<Diagnostic> {
    let mut search = ApprovalSearch { program, seen: HashSet::new() };
    let mut stages = program.stages.iter();
    let asked = || stages.find_map(|stage| search.scope(&stage.policy, &stage.body));
    let attached = program.attachments.iter().find_map(|attachment| attachment.policy.approve.as_deref());
    let question = program.policy.approve.as_deref().or(attached).or_else(asked)?;
    Some(PlaybookProblem::UnattendedApproval(asks).at(question.span))
}

/// Searches the stages, and the tasks that they call, for the first approval in the order of the steps.
struct ApprovalSearch<'p> {
    program: &'p Program,
    /// The tasks that were already searched and do not ask for approval.
    seen: HashSet<TaskId>,
}

impl<'p> ApprovalSearch<'p> {
    fn scope(&mut self, policy: &'p Policy, block: &'p Block) -> Option<&'p Expr> {
        policy.approve.as_deref().or_else(|| self.block(block))
    }

    fn block(&mut self, block: &'p Block) -> Option<&'p Expr> {
        block.0.iter().find_map(|stmt| match stmt {
            Stmt::Step(step) => step.policy.approve.as_deref().or_else(|| self.task(step.task)),
            Stmt::Each(each) => self.scope(&each.policy, &each.body),
            Stmt::If(_) | Stmt::When(_) | Stmt::Parallel(_) | Stmt::Sequence(_) => {
                stmt.blocks().find_map(|block| self.block(block))
            }
        })
    }

    fn task(&mut self, id: TaskId) -> Option<&'p Expr> {
        if !self.seen.insert(id) {
            return None;
        }
        match &self.program.tasks[id.0 as usize].body {
            TaskBody::Steps { policy, body, .. } => self.scope(policy, body),
            TaskBody::Native | TaskBody::Script(_) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::unattended;
    use crate::tests::run;

    /// Returns the underlined text and the message.
    fn warning(text: &str) -> Option<(String, String)> {
        let checked = run(&[("test.kup", text)]);
        let found = unattended(&checked.program.unwrap(), "asks once")?;
        Some((checked.sources.slice(found.span.unwrap()).to_string(), found.message))
    }

    #[test]
    fn the_first_approval_is_reported() {
        let text = "playbook \"p\"\nstage s { each n in workers {\n if n.ready { drain n }\n else { rest n }\n} }\n\
                    task rest (node: node = here) {\n approve \"now?\"\n drain node { approve \"really?\" }\n}\n";
        let (question, message) = warning(text).unwrap();
        assert_eq!(question, "\"now?\"");
        assert_eq!(message, "the playbook asks once during the run, and `--yes` does not cover approvals");
    }

    #[test]
    fn an_approval_in_an_unused_task_is_not_reported() {
        let tasks = "task lost (node: node = here) {\n approve \"never?\"\n drain node\n}\n\
                     task deep (node: node = here) { drain node { approve \"deep?\" } }\n\
                     task outer (node: node = here) { uncordon node\n deep node }\n";
        let text =
            |step: &str| format!("playbook \"p\"\nstage s {{ each n in workers {{\n {step}\n}} }}\n{tasks}");
        assert_eq!(warning(&text("drain n")), None);
        assert_eq!(warning(&text("outer n")).unwrap().0, "\"deep?\"");
        assert_eq!(warning(&text("outer n\n drain n { approve \"late?\" }")).unwrap().0, "\"deep?\"");
    }

    #[test]
    fn a_playbook_without_approvals_can_run_unattended() {
        assert_eq!(warning("playbook \"p\"\nstage s { run command \"x\" on=local }\n"), None);
    }
}
