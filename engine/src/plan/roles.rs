//! Finds the arguments of a step by the roles that its header gives them. The engine never asks for one by its name.

use std::sync::Arc;

use dsl::program::{ArgumentRole, VerbProperty, VerbTraits};
use dsl::value::Value;
use indexmap::IndexMap;

use super::{Step, UndoStep};

impl Step {
    /// Returns the argument with a role, or `None` if the verb has no such parameter.
    pub fn arg(&self, role: ArgumentRole) -> Option<&Value> {
        self.args_with(role).next()
    }

    /// Returns all arguments with a role.
    pub fn args_with(&self, role: ArgumentRole) -> impl Iterator<Item = &Value> {
        self.traits.params(role).filter_map(|name| self.args.get(name))
    }

    /// Returns the string or the word with a role, if it is known before the run.
    pub fn text_arg(&self, role: ArgumentRole) -> Option<&str> {
        text(&self.args, &self.traits, role)
    }

    /// Replaces the argument with a role, if the step has one.
    pub fn set_arg(&mut self, role: ArgumentRole, value: Value) {
        set(&mut self.args, &self.traits, role, value);
    }

    /// Returns whether the header of the verb declares a property.
    pub fn has(&self, property: VerbProperty) -> bool {
        self.traits.properties.contains(&property)
    }

    /// Returns whether the step is allowed to install an older version.
    pub fn may_downgrade(&self) -> bool {
        matches!(self.text_arg(ArgumentRole::Downgrade), Some("allow" | "only"))
    }

    /// Returns whether the step has a command that tells if its work is done.
    pub fn has_guard(&self) -> bool {
        self.arg(ArgumentRole::Guard).is_some_and(|line| *line != Value::None)
    }

    /// Returns whether the step edits its Node, and not another API object.
    pub(crate) fn edits_own_node(&self) -> bool {
        self.arg(ArgumentRole::Object) == Some(&Value::None)
    }

    /// Returns whether the step stops a service.
    pub(crate) fn stops_service(&self) -> bool {
        self.arg(ArgumentRole::Running) == Some(&Value::Bool(false))
    }
}

impl UndoStep {
    /// See [`Step::text_arg`].
    pub fn text_arg(&self, role: ArgumentRole) -> Option<&str> {
        text(&self.args, &self.traits, role)
    }
}

/// Returns the string or the word with a role.
pub(crate) fn text<'a>(
    args: &'a IndexMap<String, Value>,
    traits: &VerbTraits,
    role: ArgumentRole,
) -> Option<&'a str> {
    args.get(traits.param(role)?)?.as_text()
}

/// Replaces the argument with a role, if there is one.
pub(crate) fn set(
    args: &mut Arc<IndexMap<String, Value>>,
    traits: &VerbTraits,
    role: ArgumentRole,
    value: Value,
) {
    if let Some(name) = traits.param(role) {
        Arc::make_mut(args).insert(name.to_string(), value);
    }
}
