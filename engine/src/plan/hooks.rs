//! Creates the hooks of a plan: one for the run, a stage or all steps, and one for each lane of a node.
//! Values that are known only when the event happens, such as the reason of a failure, appear in the texts as
//! placeholders.

use dsl::program::{self, HookSubject};
use dsl::value::Value;

use super::build::{Draft, Frame};
use super::{Hook, ScopeId};
use crate::shell_template::ShellTemplate;
use crate::text::with_texts;

/// The delimiter around the name of a placeholder. No playbook text contains it.
const MARK: char = '\u{fdd0}';

pub(super) fn pass(draft: &mut Draft<'_>) {
    let program = draft.program;
    for hook in &program.hooks {
        match hook.on {
            HookSubject::Run => add(draft, hook, Some(ScopeId(0)), None),
            HookSubject::Stage => {
                let scope = hook.stage.map(|stage| draft.stages[stage.0 as usize]);
                add(draft, hook, scope, None);
            }
            HookSubject::Step | HookSubject::Attempt => add(draft, hook, None, None),
            HookSubject::Node => {
                for id in draft.plan.scope_ids() {
                    if let Some(node) = draft.plan.node_of(id).map(str::to_string) {
                        add(draft, hook, Some(id), Some(node));
                    }
                }
            }
        }
    }
}

fn add(draft: &mut Draft<'_>, hook: &program::Hook, scope: Option<ScopeId>, node: Option<String>) {
    let mut locals: Vec<Value> = program::Hook::NAMES.iter().map(|name| Value::Text(mark(name))).collect();
    if let Some(node) = &node {
        locals[0] = Value::Node(node.clone());
    }
    locals.resize(hook.slots as usize, Value::None);
    let frame = Frame { locals, here: node, has_no_points: true, ..Frame::default() };
    let steps = draft.flatten(&hook.body, &frame, 0);
    if let Some(mut steps) = draft.keep(steps).filter(|steps| !steps.is_empty()) {
        steps.iter_mut().for_each(|step| step.text = unmarked(&step.text));
        let text = hook.text.clone();
        draft.plan.hooks.push(Hook { on: hook.on, when: hook.when, scope, text, steps });
    }
}

fn mark(name: &str) -> String {
    format!("{MARK}{name}{MARK}")
}

/// Replaces the placeholders in a value.
pub fn fill(value: &Value, with: &[(&str, &str)]) -> Value {
    let replace = |text: String, (name, is): &(&str, &str)| text.replace(&mark(name), is);
    with_texts(value.clone(), &|text| with.iter().fold(text, replace))
}

/// Replaces the placeholders in a shell command line. The inserted values are untrusted, so they are quoted
/// as their place requires.
pub fn fill_line(value: &Value, with: &[(&str, &str)]) -> Result<Value, String> {
    let Value::Text(text) = value else { return Ok(fill(value, with)) };
    let mut line = ShellTemplate::default();
    // Delimiters come in pairs, so every second part is the name of a placeholder.
    for (i, part) in text.split(MARK).enumerate() {
        match with.iter().find(|(name, _)| i % 2 == 1 && *name == part) {
            Some((_, is)) => line.push_value(is)?,
            None => line.push_text(part),
        }
    }
    Ok(Value::Text(line.into_text()))
}

/// Returns a text for display, with placeholders written like `<reason>`.
fn unmarked(text: &str) -> String {
    // Quoted text contains the delimiter in its escaped form.
    let text = text.replace(&MARK.escape_debug().to_string(), &MARK.to_string());
    let brackets = [""].into_iter().chain(["<", ">"].into_iter().cycle());
    brackets.zip(text.split(MARK)).flat_map(|(bracket, part)| [bracket, part]).collect()
}
