//! Reads what a playbook needs for its plan: the value of each top-level `let` with a step, and the templates of its steps.

use std::path::Path;
use std::sync::Arc;

use dsl::code;
use dsl::diagnostic::{Diagnostic, Severity};
use dsl::output::sample;
use dsl::program::{ArgumentRole, Block, ExprKind, Param, Program, Step, TaskBody};
use dsl::span::Span;
use dsl::value::Value;
use engine::inventory::Inventory;
use engine::local_path;
use engine::params;
use engine::plan::{self, OrderQuestion, Plan};
use engine::problem::Failure;
use indexmap::IndexMap;
use runtime::port::Ports;
use runtime::readonly::read_only;
use runtime::session::Session;
use runtime::{credentials, driver, file};
use stdlib::inventory;

use super::planning::{PlanRefusal, PlanRequest};
use crate::environment::{secrets, sudo};
use crate::error::reason;
use crate::library;

/// Runs the step of each top-level `let`, and returns the values by name.
pub(super) async fn readings(
    ports: &Ports,
    request: &PlanRequest<'_>,
) -> Result<IndexMap<String, Value>, PlanRefusal> {
    let PlanRequest { program, given, hosts, without, .. } = *request;
    if program.readings().next().is_none() {
        return Ok(IndexMap::new());
    }

    // The plan reads the nodes again, because only these values show whether it needs a login.
    let needs_login = |shown: &Inventory| readings_need_login(request, shown);
    let read = inventory::read_for(&read_only(ports.clone()), hosts, without, &needs_login).await;
    let (mut inventory, _) = read.map_err(PlanRefusal::Inventory)?;
    let values = params::resolve(program, given, &inventory).map_err(PlanRefusal::Params)?;
    program.params.iter().zip(&values).for_each(|(param, value)| credentials::learn(&param.name, value));

    for reading @ (param, _) in program.readings() {
        let (plan, question) =
            plan::build_reading(program, &inventory, &values, reading).map_err(PlanRefusal::Playbook)?;
        if request.needs_sudo {
            let nodes = question.steps.iter().filter_map(|step| inventory.nodes.get(step.node.as_deref()?));
            let without_root = sudo::nodes_without_root(ports, nodes.collect()).await;
            if !without_root.is_empty() {
                return Err(PlanRefusal::Sudo(without_root));
            }
        }

        let session = Session {
            run_id: String::new(),
            secrets: secrets(&request.playbook_dir),
            playbook_dir: request.playbook_dir.clone(),
            ports: ports.clone(),
            inventory: Arc::new(inventory.clone()),
        };
        let value = driver::read(plan, &question, &library::actions(), &session).await;
        let value = value.and_then(|value| params::existing(value, &inventory).map_err(Failure::last));
        let value =
            value.map_err(|failure| PlanRefusal::Playbook(vec![unreadable(param, &question, &failure)]))?;
        credentials::learn(&param.name, &value);
        inventory.inputs.readings.insert(param.name.clone(), value);
    }
    Ok(inventory.inputs.readings)
}

/// Returns whether a reading may run on a node, or use a fact that only a login shows.
fn readings_need_login(request: &PlanRequest<'_>, shown: &Inventory) -> bool {
    let program = request.program;
    let mut shown = shown.clone();
    shown.inputs.readings =
        program.readings().map(|(param, _)| (param.name.clone(), sample(&param.ty))).collect();
    let Ok(values) = params::resolve(program, request.given, &shown) else { return true };

    program.readings().any(|reading| {
        let Ok((plan, question)) = plan::build_reading(program, &shown, &values, reading) else {
            return true;
        };
        plan.reads_host_facts || question.steps.iter().any(|step| step.node.is_some())
    })
}

fn unreadable(param: &Param, question: &OrderQuestion, failure: &Failure) -> Diagnostic {
    let output = credentials::mask(&failure.output);
    let mut hints = Vec::from_iter(output.lines().take(10).map(|line| format!("output: {line}")));
    hints.extend(Some(failure.hint.to_string()).filter(|hint| !hint.is_empty()));

    let message = format!("cannot read `{}`: {}", param.name, failure.message);
    Diagnostic { hints, ..error(code::K0612, param.span, message, &format!("`{}` failed", question.task)) }
}

/// Expands a playbook, and adds the templates that its steps name to the inventory.
pub(super) fn build(
    program: &Program,
    inventory: &mut Inventory,
    values: &[Value],
    playbook_dir: &Path,
) -> Result<Plan, Vec<Diagnostic>> {
    let plan = plan::build(program, inventory, values)?;
    let known = inventory.inputs.templates.len();

    // A path can depend on the lane, so only a plan has all of them.
    for step in &plan.steps {
        let of_undo = step.undo.steps().iter().map(|undo| undo.text_arg(ArgumentRole::Template));
        for path in of_undo.chain([step.text_arg(ArgumentRole::Template)]).flatten() {
            if !inventory.inputs.templates.contains_key(path) {
                let text = template(playbook_dir, path).map_err(|why| {
                    let problem =
                        error(code::K0611, step.span, format!("cannot read `{path}`: {why}"), "in this step");
                    vec![Diagnostic {
                        hints: vec!["paths are relative to the playbook's directory".into()],
                        ..problem
                    }]
                })?;
                inventory.inputs.templates.insert(path.to_string(), text);
            }
        }
    }
    if inventory.inputs.templates.len() == known { Ok(plan) } else { plan::build(program, inventory, values) }
}

/// Returns the syntax errors of the templates that a playbook names literally. A missing file is left to the plan.
pub fn broken_templates(program: &Program, playbook_dir: &Path) -> Vec<Diagnostic> {
    let tasks = program.called().filter_map(|task| match &task.body {
        TaskBody::Steps { body, .. } => Some(body),
        TaskBody::Native | TaskBody::Script(_) => None,
    });
    let syntax_error = |call: &Step| {
        let task = &program.tasks[call.task.0 as usize];
        let slot = task.slot_of(task.header.traits.param(ArgumentRole::Template)?)?;
        let ExprKind::Literal(Value::Path(path) | Value::Text(path)) = &call.args.get(slot)?.kind else {
            return None;
        };
        plan::template_syntax_error(path, &template(playbook_dir, path).ok()?, call.span)
    };
    program.bodies().chain(tasks).flat_map(Block::steps).filter_map(syntax_error).collect()
}

/// Reads a template. As in Ansible, the rendered file has Unix line ends.
fn template(playbook_dir: &Path, path: &str) -> Result<String, String> {
    let text = file::read_text(&local_path(playbook_dir, path)?).map_err(|error| reason(&error))?;
    Ok(text.replace("\r\n", "\n"))
}

fn error(code: &'static str, span: Span, message: String, label: &str) -> Diagnostic {
    let label = label.to_string();
    Diagnostic {
        code,
        severity: Severity::Error,
        message,
        span: Some(span),
        label,
        hints: Vec::new(),
        patch: None,
    }
}
