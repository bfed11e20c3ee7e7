//! Finds the variables of a Jinja template, and reports placeholders that kup would pass on as they are: `{{ name }}` in a string, and `${name}` in the content of a file.

use crate::messages::PlaybookProblem;
use crate::node_command::{declares, shell_variables};
use crate::program::{ArgumentRole, Expr, ExprKind};
use crate::span::Span;
use crate::value::Value;

use super::Checker;
use super::expr::ExprFrame;
use super::settings::{FileAuthor, file_of};

/// Words that Go templates use alone, such as in `kubectl -o go-template`.
const GO_WORDS: [&str; 4] = ["end", "else", "break", "continue"];

impl<'a> Checker<'a> {
    /// Returns the variables and top-level values that the template of a step can use, if it has one.
    pub(super) fn template_variables(
        &mut self,
        frame: &ExprFrame<'a>,
        verb: u32,
        args: &[Expr],
        step: Span,
    ) -> Vec<(String, Expr)> {
        let task = &self.tasks[verb as usize];
        let template =
            task.header.traits.param(ArgumentRole::Template).and_then(|name| args.get(task.slot_of(name)?));
        if template.is_none_or(|path| path.kind == ExprKind::Literal(Value::None)) {
            return Vec::new();
        }
        self.has_template = true;

        let values =
            self.params.iter().filter(|param| param.definition.is_some()).map(|param| param.name.as_str());
        let names = values.chain(frame.locals.iter().map(|(name, _)| *name));
        names.filter_map(|name| Some((name.to_string(), self.variable(frame, name, step)?))).collect()
    }

    /// Checks the strings that are written in a step of the playbook. `args` also has the default values of the verb.
    pub(super) fn templates(&mut self, frame: &ExprFrame<'a>, step: Span, args: &[Expr]) {
        for arg in args {
            arg.any(&mut |part| {
                if is_in(part.span, step) && matches!(part.kind, ExprKind::Literal(Value::Text(_))) {
                    self.templates_in(frame, part.span);
                }
                false
            });
        }
    }

    /// Reports a `${name}` of the playbook in the content of a `write file` that has no values for it.
    pub(super) fn unfilled_content(&mut self, frame: &ExprFrame<'a>, verb: u32, step: Span, args: &[Expr]) {
        let task = &self.tasks[verb as usize];
        if task.name != "write file" {
            return;
        }
        let written = |name: &str| args.get(task.slot_of(name)?).filter(|arg| is_in(arg.span, step));
        if written("values").or(written("secrets")).is_some() {
            return;
        }

        let Some(arg) = written("text").or(written("from")) else { return };
        let content = match &arg.kind {
            ExprKind::Literal(Value::Text(path) | Value::Path(path)) if written("text").is_none() => {
                self.loader.local_file(&self.root().path, path)
            }
            // In other strings, a `${` was escaped on purpose.
            ExprKind::Literal(Value::Text(text)) if self.text(arg.span).starts_with("\"\"\"") => {
                Some(text.clone())
            }
            _ => None,
        };

        let content = content.unwrap_or_default();
        for (at, name) in shell_variables(&content) {
            let written = &content[at];
            let is_placeholder =
                written.starts_with("${") && written[2 + name.len()..].starts_with(['}', '.']);
            if is_placeholder
                && self.is_variable_of_playbook(frame, name, arg.span)
                && !declares(&content, name)
            {
                return self.report(PlaybookProblem::UnfilledInFile { written }, arg.span);
            }
        }
    }

    /// Returns whether the author has declared a name. Those of kup's settings, such as `url`, are also usual for the environment.
    pub(super) fn is_variable_of_playbook(&self, frame: &ExprFrame<'a>, name: &str, at: Span) -> bool {
        self.variable(frame, name, at).is_some_and(|variable| match variable.kind {
            ExprKind::Param(id) => self.author(file_of(&self.params[id as usize])) != FileAuthor::Library,
            _ => true,
        })
    }

    /// Reports each `{{ name }}` in a string that names a variable, because kup would not replace it.
    fn templates_in(&mut self, frame: &ExprFrame<'a>, string: Span) {
        let text = self.text(string);
        // A string with several lines has no `${ }`, so there is nothing to propose.
        if text.starts_with("\"\"\"") {
            return;
        }

        // Each piece follows a `{{`, which is at the offset `start`. `before` is the piece before it.
        let mut pieces = text.split("{{");
        let mut before = pieces.next().unwrap_or_default();
        let mut start = before.len();
        for piece in pieces {
            // The syntax of CI systems is `\${{ name }}`.
            let is_escaped = before.ends_with('$');
            if !is_escaped && let Some((inner, _)) = piece.split_once("}}") {
                let name = inner.trim();
                let place = string.range(start..start + inner.len() + "{{}}".len());
                let variable = self.variable(frame, name, place);
                // Do not propose `${name}` for a secret, because a string cannot contain one.
                if variable.is_some_and(|found| !found.ty.is_secret()) && !GO_WORDS.contains(&name) {
                    self.report(PlaybookProblem::TemplateInString(name), place);
                }
            }
            before = piece;
            start += 2 + piece.len();
        }
    }
}

fn is_in(part: Span, step: Span) -> bool {
    part.file == step.file && step.start <= part.start && part.end <= step.end
}
