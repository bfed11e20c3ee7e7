//! `kup plan --untrusted`: refuses a playbook whose own commands would run while its plan is made. Agents make their
//! plans in this way, because they can write a playbook.

use dsl::program::{Block, Expr, ExprKind, Func, Program, Stmt, TaskBody};
use dsl::span::Span;
use dsl::value::Value;

use crate::options::{RunOptions, split_setting};
use crate::plan::request::RunRequest;
use crate::playbook::position::place;
use crate::{Context, Error, Exit, Result};

/// Fails if the plan would run a command of the playbook, or can run one that `--set` names.
pub fn refuse_own_commands(cx: &Context, args: &RunOptions, request: &RunRequest) -> Result<()> {
    let Some((why, span)) = own_command(&request.program, &args.set) else { return Ok(()) };
    let place = place(&request.sources, span);
    let plan = args.command("plan", &cx.global);
    Err(Error::new(Exit::Blocked, format!("{}:{}: {why}", place.file, place.line))
        .hint(format!("a user who trusts the playbook can plan it with: {plan}")))
}

/// Finds a command that runs for the plan, and explains it. `unless` runs as root on the nodes, and the command of a
/// secret runs on this machine.
/// `set` has the `NAME=VALUE` pairs of `--set`.
fn own_command(program: &Program, set: &[String]) -> Option<(String, Span)> {
    let names = set.iter().filter_map(|pair| split_setting(pair)).map(|(name, _)| name);
    for name in names {
        if let Some(param) = program.params.iter().find(|param| param.name == name && param.ty.is_secret()) {
            let why = format!("the secret `{name}` can run a command, so a user must set it");
            return Some((why, param.span));
        }
    }

    if let Some((param, step)) = program.readings().next() {
        return Some((format!("planning would run the step of `let {}`", param.name), step.span));
    }

    // Collect each value that can be a secret. On the way, look for `unless` in the steps.
    let constants = program.fixed.iter().filter(|param| param.definition.is_some());
    let mut values: Vec<&Expr> =
        program.params.iter().chain(constants).filter_map(|param| param.default.as_ref()).collect();
    values.extend(
        program.attachments.iter().flat_map(|attachment| &attachment.settings).map(|(_, value)| value),
    );
    let mut bodies: Vec<&Block> = program.bodies().collect();
    for task in &program.tasks {
        match &task.body {
            TaskBody::Steps { body, gives, .. } => {
                bodies.push(body);
                values.extend(gives);
            }
            TaskBody::Native | TaskBody::Script(_) => {}
        }
    }
    for stmt in bodies.into_iter().flat_map(Block::all) {
        match stmt {
            Stmt::Step(step) => {
                let params = &program.tasks[step.task.0 as usize].params;
                if params
                    .iter()
                    .zip(&step.args)
                    .any(|(param, arg)| param.name == "unless" && can_be_command(arg))
                {
                    return Some(("planning would run the command in `unless`".to_string(), step.span));
                }
                values.extend(&step.args);
            }
            Stmt::Each(each) => values.push(&each.over),
            Stmt::If(_) | Stmt::When(_) | Stmt::Parallel(_) | Stmt::Sequence(_) => {}
        }
    }

    // A value that calls `command(...)` anywhere is such a secret.
    let secret = values
        .into_iter()
        .find(|value| value.any(&mut |part| matches!(part.kind, ExprKind::Call(Func::Command, _))))?;
    Some(("planning may run this secret's command".to_string(), secret.span))
}

/// Returns whether the value of `unless` can be a command. `unless="false"` only says that the step can run again.
fn can_be_command(unless: &Expr) -> bool {
    match &unless.kind {
        ExprKind::Literal(Value::Text(line)) => line != "false",
        ExprKind::Literal(value) => *value != Value::None,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::library::shipped;
    use crate::playbook::compile;

    /// Returns the reason why a playbook with this text is refused.
    fn refused(text: &str, set: &str) -> Option<String> {
        let text = format!("playbook \"p\"\n{text}");
        let checked = compile::check(Path::new("p.kup"), &text, &[]);
        let program = checked.program.unwrap_or_else(|| panic!("{:?}", checked.diagnostics));
        own_command(&program, &[set.to_string()]).map(|(why, _)| why)
    }

    #[test]
    fn commands_that_run_for_the_plan_are_refused() {
        for text in [
            "stage s { each node in workers { run command \"a\" unless=\"b\" } }",
            "stage s { parallel { run command \"a\" on=local unless=\"b\" } }",
            "stage s { each node in workers { deploy it } }\n\
             task deploy it (node: node = here) { run command \"a\" on=node unless=\"b\" }",
        ] {
            assert!(refused(text, "a=b").is_some_and(|why| why.contains("`unless`")), "{text}");
        }
        for text in [
            "param token: secret = command(\"b\")\nstage s { run command \"a\" on=local stdin=token }",
            "stage s { run command \"a\" on=local stdin=command(\"b\") }",
        ] {
            assert!(refused(text, "a=b").is_some_and(|why| why.contains("this secret's command")), "{text}");
        }
        let text = "param token: secret = env(\"T\")\nstage s { run command \"a\" on=local stdin=token }";
        assert!(refused(text, " token =command(b)").is_some_and(|why| why.contains("`token`")));
        assert_eq!(refused(text, "other=command(b)"), None);
    }

    #[test]
    fn commands_that_run_only_during_the_run_are_accepted() {
        assert_eq!(refused("stage s { each node in workers { run command \"a\" } }", ""), None);
        for playbook in shipped::all() {
            let checked = compile::check(Path::new(&playbook.path()), playbook.text, &[]);
            let program = checked.program.expect("a valid playbook");
            assert_eq!(own_command(&program, &[]), None, "{}", playbook.name);
        }
    }
}
