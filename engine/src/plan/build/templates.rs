//! Renders the Jinja templates of steps, so that the plan has the content of each file.

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;

use dsl::code;
use dsl::diagnostic::Diagnostic;
use dsl::eval::{ClusterFacts, eval};
use dsl::partial_eval::needs_result;
use dsl::program::{ArgumentRole, Step as Call};
use dsl::span::Span;
use dsl::value::{LOCAL, Value};
use dsl::vocabulary::fact_names;
use indexmap::IndexMap;
use minijinja::value::{Enumerator, Object};
use minijinja::{Environment, Error, ErrorKind, Value as Jinja};

use super::jinja::environment;
use super::{Frame, PlanDraft, Result, plan_error};
use crate::inventory::Inventory;
use crate::plan::roles;

/// The maximum size of one rendered file.
const MAX_FILE: usize = 1 << 20;

/// The maximum size of all rendered files, which the stored plan contains.
const MAX_TOTAL: usize = 64 << 20;

/// The state that the templates of a plan share.
#[derive(Default)]
pub(super) struct Templates<'p> {
    /// Only a plan with a template has one.
    renderer: Option<Renderer<'p>>,
    rendered_bytes: usize,
    /// The first error ends all rendering, because each further lane could use all its fuel too.
    has_failed: bool,
}

struct Renderer<'p> {
    environment: Environment<'p>,
    nodes: HashMap<&'p str, Jinja>,
}

impl<'p> PlanDraft<'p> {
    /// Sets the content of a step that has a template. Does nothing until the inventory has the template's text.
    pub(super) fn render_template(
        &mut self,
        call: &Call,
        args: &mut Arc<IndexMap<String, Value>>,
        node: Option<&str>,
        frame: &Frame,
    ) -> Result<()> {
        let traits = &self.task(call).header.traits;
        let Some(path) = roles::text(args, traits, ArgumentRole::Template) else { return Ok(()) };
        let refuse = |text: String, hint: &str| -> Diagnostic {
            plan_error(code::K0611, Some(call.span), text, "in this step's template", &[hint])
        };
        if roles::text(args, traits, ArgumentRole::Content).is_some() {
            return Err(refuse("the content needs exactly one source".into(), "remove `text` or `template`"));
        }
        let inventory = self.cluster.inventory;
        let Some((path, text)) = inventory.inputs.templates.get_key_value(path) else { return Ok(()) };
        if self.templates.has_failed {
            return Ok(());
        }

        if inventory.host_facts().iter().any(|fact| text.contains(fact)) {
            self.cluster.has_read_host_facts.set(true);
        }
        let node = node.or(frame.here.as_deref());
        let mut renderer = self.templates.renderer.take().unwrap_or_else(|| self.renderer());
        let variables = self.variables(&renderer, call, node, frame)?;
        let rendered = renderer.render(path, text, variables);
        self.templates.renderer = Some(renderer);

        let checked = rendered.map_err(|error| describe(path, node, &error)).and_then(|content| {
            self.templates.rendered_bytes += content.len();
            check_size(path, content, self.templates.rendered_bytes)
        });
        self.templates.has_failed = checked.is_err();
        let content = checked.map_err(|(text, hint)| refuse(text, hint))?;
        roles::set(args, traits, ArgumentRole::Content, Value::Text(content));
        Ok(())
    }

    fn renderer(&self) -> Renderer<'p> {
        let inventory = self.cluster.inventory;
        let node = |name: &'p String| (name.as_str(), Jinja::from_object(NodeFacts::of(inventory, name)));
        let mut renderer =
            Renderer { environment: environment(), nodes: inventory.nodes.keys().map(node).collect() };

        for (set, nodes) in &self.cluster.sets {
            let nodes = renderer.convert(nodes);
            renderer.environment.add_global(set.name(), nodes);
        }
        renderer
    }

    /// Returns the names that differ between steps. A later one hides an earlier one.
    fn variables(
        &self,
        renderer: &Renderer<'_>,
        call: &Call,
        node: Option<&str>,
        frame: &Frame,
    ) -> Result<Jinja> {
        let values = self.settings(frame);
        let params = self.program.params.iter();
        let params = params.map(|param| (param.name.as_str(), renderer.convert(&values[param.id as usize])));
        let mut variables = vec![("params", Jinja::from_pairs(params))];
        variables.extend(node.and_then(|node| renderer.nodes.get(node)).map(|node| ("node", node.clone())));

        let env = self.env(frame);
        for (name, expr) in &call.template_variables {
            let value = if needs_result(expr, &env) {
                unreadable(format!("`{name}` is only known at run time, so pass it with `values=`"))
            } else {
                renderer.convert(&eval(expr, &env)?)
            };
            variables.push((name, value));
        }
        Ok(Jinja::from_pairs(variables))
    }
}

/// Returns the syntax error of a template, for the step at `span`. Only a plan can find other errors.
pub fn template_syntax_error(path: &str, text: &str, span: Span) -> Option<Diagnostic> {
    let (message, hint) = describe(path, None, &environment().add_template(path, text).err()?);
    Some(plan_error(code::K0611, Some(span), message, "in this step's template", &[hint]))
}

impl<'p> Renderer<'p> {
    fn render(&mut self, path: &'p str, text: &'p str, variables: Jinja) -> Result<String, Error> {
        if self.environment.get_template(path).is_err() {
            self.environment.add_template(path, text)?;
        }
        self.environment.get_template(path)?.render(variables)
    }

    fn convert(&self, value: &Value) -> Jinja {
        let node = |name: &String| self.nodes.get(name.as_str()).cloned().unwrap_or_else(|| name.into());
        match value {
            Value::Node(name) if name != LOCAL => node(name),
            Value::Nodes(names) => names.iter().map(node).collect(),
            Value::List(items) => items.iter().map(|item| self.convert(item)).collect(),
            Value::Record(fields) => {
                Jinja::from_pairs(fields.iter().map(|(name, value)| (name, self.convert(value))))
            }
            plain => convert_plain(plain),
        }
    }
}

fn convert_plain(value: &Value) -> Jinja {
    match value {
        Value::None => ().into(),
        Value::Bool(is_true) => (*is_true).into(),
        Value::Number(number) => (*number).into(),
        Value::Secret(_) => {
            unreadable("a template cannot read a secret, so pass it with `secrets=`".to_string())
        }
        Value::List(items) => items.iter().map(convert_plain).collect(),
        other => other.to_string().into(),
    }
}

/// Returns a value that fails when a template reads it.
fn unreadable(why: String) -> Jinja {
    Error::new(ErrorKind::InvalidOperation, why).into()
}

/// Returns the message and the hint for an error.
fn describe(path: &str, node: Option<&str>, error: &Error) -> (String, &'static str) {
    let line = error.line().map(|line| format!(":{line}")).unwrap_or_default();
    let subject = node.filter(|_| error.kind() != ErrorKind::SyntaxError).map(|node| format!(" for {node}"));
    let (cause, hint) = match error.kind() {
        ErrorKind::OutOfFuel => ("the template needs too much work".to_string(), "simplify its loops"),
        ErrorKind::UndefinedError => (
            error.detail().unwrap_or("undefined value").to_string(),
            "a template sees `params`, `node`, the node sets and the step's variables; for a missing value, add `| default(...)`",
        ),
        kind => (
            error.detail().map_or_else(|| kind.to_string(), |detail| format!("{kind}: {detail}")),
            "`kup doc templates` says which parts of Jinja and Ansible a template can use",
        ),
    };
    (format!("{path}{line}{}: {cause}", subject.unwrap_or_default()), hint)
}

fn check_size(path: &str, content: String, total: usize) -> Result<String, (String, &'static str)> {
    let hint = "generate a large file with a command, or copy it with `from=`";
    if content.len() > MAX_FILE {
        return Err((format!("{path}: a rendered file is limited to {} MiB", MAX_FILE >> 20), hint));
    }
    if total > MAX_TOTAL {
        return Err((
            format!("{path}: all rendered files of a plan are limited to {} MiB", MAX_TOTAL >> 20),
            hint,
        ));
    }
    Ok(content)
}

/// A node in a template: a map of its facts and labels that prints as its name. A fact that it lacks is undefined.
#[derive(Debug)]
struct NodeFacts(IndexMap<&'static str, Jinja>);

impl NodeFacts {
    fn of(inventory: &Inventory, node: &str) -> NodeFacts {
        let fact = |name| {
            let value = inventory.fact(node, name).filter(|value| value.as_text() != Some(""))?;
            Some((name, convert_plain(&value)))
        };
        let labels = Jinja::from_pairs(&inventory.nodes[node].labels);
        NodeFacts(fact_names().filter_map(fact).chain([("labels", labels)]).collect())
    }
}

impl Object for NodeFacts {
    fn get_value(self: &Arc<Self>, key: &Jinja) -> Option<Jinja> {
        self.0.get(key.as_str()?).cloned()
    }

    fn enumerate(self: &Arc<Self>) -> Enumerator {
        Enumerator::Values(self.0.keys().map(|name| Jinja::from(*name)).collect())
    }

    fn render(self: &Arc<Self>, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.get("name").map_or(Ok(()), |name| write!(formatter, "{name}"))
    }
}
