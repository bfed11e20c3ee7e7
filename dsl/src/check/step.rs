//! Checks steps: finds the verb and assigns the arguments to its parameters. A step must have exactly one
//! valid interpretation.

use std::borrow::Cow;

use crate::ast::{self, Arg, ExprKind as Written};
use crate::diagnostic::Diagnostic;
use crate::lexer::{TokenKind, plain_line_ends, tokens};
use crate::messages::{PlaybookProblem, name_list};
use crate::parse::{EQUALS, SEPARATE_UNIT};
use crate::program::{Effect, Expr, ExprKind, Step, Task, TaskId, TaskParam};
use crate::span::Span;
use crate::synonyms;
use crate::value::Type;
use crate::vocabulary::{LineOption, POLICIES, options_of};

use super::expr::{ExprFrame, HEADER, here};
use super::settings::FileAuthor;
use super::unknown_verb::IGNORE_ERRORS;
use super::{CheckResult, Checker, NameMeaning};

/// The written arguments of a step, in the order of the parameters.
struct AssignedArguments {
    given: Vec<Option<Expr>>,
    /// Whether each parameter has an argument, even a wrong one.
    tried: Vec<bool>,
    /// Whether an argument belongs to no parameter.
    misplaced: bool,
    wrong: Vec<Diagnostic>,
}

impl<'a> Checker<'a> {
    /// Resolves a step without the block after it.
    pub(super) fn step(&mut self, frame: &ExprFrame<'a>, step: &ast::Step) -> CheckResult<Step> {
        let (id, args) = self.resolve_verb(frame, step)?;
        if frame.module == 0 || self.author(frame.module) == FileAuthor::User {
            self.templates(frame, step.span, &args);
            self.command_lines(frame, id, &args);
            self.unfilled_content(frame, id, step.span, &args);
        }
        if self.tasks[id as usize].header.effect == Effect::Decides && !frame.handler {
            return Err(PlaybookProblem::OnlyInHandlers(&self.tasks[id as usize].name).at(step.span));
        }
        match frame.task {
            Some(HEADER) => {}
            Some(task) => self.calls[task as usize].push((id, step.span)),
            None => self.used_tasks[id as usize] = true,
        }
        self.pass_on(frame, id, &args);
        let text = one_line(self.text(step.span));
        let template_variables = self.template_variables(frame, id, &args, step.span);
        Ok(Step { template_variables, ..Step::new(TaskId(id), args, text, step.span) })
    }

    /// Finds the only task whose name and parameters fit a step. Returns its ID with its arguments.
    fn resolve_verb(&mut self, frame: &ExprFrame<'a>, step: &ast::Step) -> CheckResult<(u32, Vec<Expr>)> {
        let leading_words = step.args.iter().map_while(word).count();
        let mut fitting: Vec<(u32, Vec<Expr>)> = Vec::new();
        // The errors for the longest verb: the one to return, and the others.
        let mut failure: Option<Diagnostic> = None;
        let mut further_errors: Vec<Diagnostic> = Vec::new();
        // The first task that did not fit, with the number of words in its name.
        let mut first_failed = None;
        let references_at_start = self.references.all.len();

        // Start with the longest verb, because its error is the one to report.
        for verb_words in (1..=leading_words.min(self.longest)).rev() {
            let name = self.words(&step.args[..verb_words]);
            let Some(ids) = self.scopes[frame.module].get(&*name) else { continue };
            for id in ids.clone() {
                // Try this task, and keep its references and errors apart from the earlier ones.
                let references_before = self.references.all.len();
                let errors_before = self.found.len();
                let arguments = self.arguments(frame, id, &step.args[verb_words..], step.span);
                let new_errors = self.found.split_off(errors_before);

                match arguments {
                    Ok(args) => {
                        // Forget the references of the attempts that have failed.
                        if fitting.is_empty() {
                            self.references.all.drain(references_at_start..references_before);
                        }
                        self.add_call(id, step, verb_words);
                        fitting.push((id, args));
                        continue;
                    }
                    Err(_) if self.broken_tasks.contains(&id) => {
                        // The declaration of the task has an error, which is reported already.
                        failure = Some(PlaybookProblem::Consequence.at(step.span));
                        further_errors = Vec::new();
                    }
                    Err(why) if failure.is_none() => {
                        failure = Some(why);
                        further_errors = new_errors;
                    }
                    Err(_) => {}
                }

                // If there is an error, editors show the step as the longest verb that matches.
                if first_failed.is_some() || !fitting.is_empty() {
                    self.references.all.truncate(references_before);
                }
                first_failed = first_failed.or(Some((id, verb_words)));
            }
        }

        // Exactly one task must fit.
        if let [(first, _), (second, _), ..] = fitting.as_slice() {
            let first = &name_with_module(&self.tasks[*first as usize]);
            let second = &name_with_module(&self.tasks[*second as usize]);
            return Err(PlaybookProblem::Ambiguous { first, second }.at(step.span));
        }
        if let Some(reading) = fitting.pop() {
            return Ok(reading);
        }

        // No task fits.
        if let Some((id, verb_words)) = first_failed {
            self.add_call(id, step, verb_words);
        }
        self.found.append(&mut further_errors);
        self.note_missing_modules(frame, &self.words(&step.args[..leading_words]));
        Err(failure.unwrap_or_else(|| self.unknown_verb(frame, step, leading_words)))
    }

    /// Records the verb of a step and the parameters that it names.
    fn add_call(&mut self, id: u32, step: &ast::Step, words: usize) {
        let mut typed = step.args[..words].iter().filter_map(word);
        if let Some(first) = typed.next() {
            self.references.add(first.to(typed.next_back().unwrap_or(first)), NameMeaning::Verb(id));
        }
        for arg in &step.args[words..] {
            let Arg::Named(name, _) = arg else { continue };
            if let Some(at) = self.tasks[id as usize].slot_of(self.text(*name)) {
                self.references.add(*name, NameMeaning::Argument(id, at as u32));
            }
        }
    }

    /// Returns the words, separated by one space.
    pub(super) fn words(&self, args: &[Arg]) -> Cow<'a, str> {
        let spans = || args.iter().filter_map(word);
        let near = spans().zip(spans().skip(1)).all(|(one, next)| one.end + 1 == next.start);
        let written = spans().next().zip(spans().next_back()).map(|(first, last)| self.text(first.to(last)));
        match written {
            Some(written) if near && !written.contains(['\t', '\r', '(']) => Cow::Borrowed(written),
            _ => Cow::Owned(spans().map(|s| self.text(s)).collect::<Vec<_>>().join(" ")),
        }
    }

    /// Puts the arguments into the order of the parameters of a task.
    fn arguments(
        &mut self,
        frame: &ExprFrame<'a>,
        id: u32,
        args: &[Arg],
        step: Span,
    ) -> CheckResult<Vec<Expr>> {
        let AssignedArguments { given, tried, misplaced, mut wrong } = self.assign(frame, id, args);
        let task = &self.tasks[id as usize];
        let mut complete = Vec::with_capacity(given.len());
        for ((param, given), tried) in task.params.iter().zip(given).zip(tried) {
            match given {
                Some(given) => complete.push(given),
                // The errors are already recorded, or another argument was meant for this parameter.
                None if tried || misplaced => {}
                None => match default_argument(frame, task, param, step) {
                    Ok(default) => complete.push(default),
                    Err(missing) => wrong.push(missing),
                },
            }
        }
        if wrong.is_empty() {
            return Ok(complete);
        }
        let first = wrong.remove(0);
        wrong.into_iter().for_each(|other| self.add_error(other));
        Err(first)
    }

    /// Checks the written arguments of a step that calls the task `id`, and finds the parameter of each.
    fn assign(&mut self, frame: &ExprFrame<'a>, id: u32, args: &[Arg]) -> AssignedArguments {
        let param_count = self.tasks[id as usize].params.len();
        let positional_count = self.tasks[id as usize].params.iter().filter(|p| p.positional).count();
        let mut given: Vec<Option<Expr>> = vec![None; param_count];
        let mut tried = vec![false; param_count];
        let mut misplaced = false;
        let mut wrong: Vec<Diagnostic> = Vec::new();

        let mut next_position = 0;
        let mut is_after_named = false;
        let mut args = args.iter().peekable();
        while let Some(arg) = args.next() {
            // An error can span two arguments, as in `grace 2m` and `grace=10 minutes`.
            let next = args.peek().copied();

            // Find the parameter by the position or the name of the argument.
            let (slot, values) = match arg {
                Arg::Plain(values) => {
                    let span = values[0].span;
                    if is_after_named {
                        let problem =
                            || self.misplaced(frame, PlaybookProblem::PositionalAfterNamed.at(span));
                        wrong.push(self.without_equals(id, arg, next).unwrap_or_else(problem));
                        misplaced = true;
                        break;
                    }
                    if next_position >= positional_count {
                        // After another error, this argument may be a part of it.
                        if wrong.is_empty() {
                            let problem =
                                || self.misplaced(frame, self.too_many(id, &given, positional_count, span));
                            wrong.push(self.without_equals(id, arg, next).unwrap_or_else(problem));
                        }
                        misplaced = true;
                        break;
                    }
                    next_position += 1;
                    (next_position - 1, values)
                }
                Arg::Named(name, values) => {
                    is_after_named = true;
                    let text = self.text(*name);
                    let Some(slot) = self.tasks[id as usize].slot_of(text) else {
                        wrong.push(self.unknown_task_argument(text, *name, &self.tasks[id as usize]));
                        misplaced = true;
                        continue;
                    };
                    if tried[slot] {
                        wrong.push(PlaybookProblem::Duplicate { what: "argument", name: text }.at(*name));
                        continue;
                    }
                    if let Some(problem) = self.separate_unit(values, next) {
                        wrong.push(problem);
                        tried[slot] = true;
                        // The next argument is the unit of this one.
                        args.next();
                        continue;
                    }
                    (slot, values)
                }
            };

            // Check the value against the type of its parameter.
            tried[slot] = true;
            let ty = self.tasks[id as usize].params[slot].ty.clone();
            match self.joined(frame, values, &ty) {
                Ok(value) => given[slot] = Some(value),
                Err(why) => wrong.push(self.without_equals(id, arg, next).unwrap_or(why)),
            }
        }
        AssignedArguments { given, tried, misplaced, wrong }
    }

    /// Recognizes the name of a parameter whose value follows without a `=`: `drain grace 2m`.
    fn without_equals(&self, id: u32, arg: &Arg, next: Option<&Arg>) -> Option<Diagnostic> {
        let name = word(arg)?;
        let Arg::Plain(values) = next? else { return None };
        let is_param = self.tasks[id as usize].slot_of(self.text(name)).is_some();
        let value = ast::span_of(values);
        let instead = format!("write `{}={}`", self.text(name), one_line(self.text(value)));
        is_param.then(|| PlaybookProblem::foreign(EQUALS, instead).at(name.to(value)))
    }

    /// Recognizes a unit that is separated from its number: `grace=10 minutes`.
    fn separate_unit(&self, values: &[ast::Expr], next: Option<&Arg>) -> Option<Diagnostic> {
        let number = values.last().filter(|v| matches!(v.kind, Written::Quantity))?;
        let word = next.and_then(word)?;
        let whole = format!("{}{}", self.text(number.span), synonyms::UNITS.translate(self.text(word))?);
        let problem = PlaybookProblem::foreign(SEPARATE_UNIT, format!("write `{whole}`"));
        Some(problem.at(number.span.to(word)).replace(Some(&whole)))
    }

    /// Completes the report of an argument that does not belong to a step. It can be the next step on the same line.
    fn misplaced(&self, frame: &ExprFrame<'a>, mut problem: Diagnostic) -> Diagnostic {
        if let Some(hint) = self.next_step(frame, problem.span.map_or("", |span| self.text(span))) {
            problem.hints = vec![hint];
        }
        problem
    }

    fn too_many(&self, id: u32, given: &[Option<Expr>], takes: usize, span: Span) -> Diagnostic {
        let task = &self.tasks[id as usize];
        let open = task.params.iter().zip(given);
        let open: Vec<&str> =
            open.filter(|(p, g)| p.default.is_none() && g.is_none()).map(|(p, _)| p.name.as_str()).collect();
        let takes = match takes {
            0 => "no positional arguments".to_string(),
            1 => "only one positional argument".to_string(),
            takes => format!("only {takes} positional arguments"),
        };
        match open.as_slice() {
            [name] => PlaybookProblem::NamedOnly { task: &task.name, name }.at(span),
            _ => PlaybookProblem::TooManyArguments { task: &task.name, takes: &takes }.at(span),
        }
    }

    /// Resolves the name of an option of `each` or of a line of a test, or reports that the line does not have it.
    pub(super) fn option(&mut self, line: &str, name: Span) -> Option<&'static LineOption> {
        let text = self.text(name);
        let Some(option) = options_of(line).find(|option| option.name == text) else {
            let known: Vec<&str> = options_of(line).map(|option| option.name).collect();
            self.found.push(self.unknown_argument(text, name, &format!("`{line}`"), &known));
            return None;
        };
        self.references.add(name, NameMeaning::Option);
        Some(option)
    }

    /// Reports an argument that is not a parameter of a task.
    pub(super) fn unknown_task_argument(&self, name: &str, span: Span, task: &Task) -> Diagnostic {
        let known: Vec<&str> = task.params.iter().map(|param| param.name.as_str()).collect();
        self.unknown_argument(name, span, &format!("`{}`", task.name), &known)
    }

    /// Reports an argument that does not exist. `of` describes the owner of the known arguments.
    pub(super) fn unknown_argument(&self, name: &str, span: Span, of: &str, known: &[&str]) -> Diagnostic {
        if let Some(hint) = instead_of_argument(name, known) {
            return PlaybookProblem::UnknownArgument { name, of, hint: &hint }.at(span);
        }
        let hint = match known {
            [] => format!("{of} takes no arguments"),
            _ => format!("{of} takes {}", name_list(known.iter().copied())),
        };
        let problem = PlaybookProblem::UnknownArgument { name, of, hint: &hint }.at(span);
        problem.suggest(name, self.compared(known).iter().copied())
    }
}

/// Returns what kup has instead of an argument, if it is a policy, or an argument of Ansible or kubectl.
fn instead_of_argument(name: &str, known: &[&str]) -> Option<String> {
    if let Some(line) = POLICIES.doc(name) {
        return Some(format!("set it in the step's block: `{{ {line} }}`"));
    }
    let hint = match name {
        "register" => "bind a step's result with `let`: `let NAME = STEP`",
        "ignore_errors" => IGNORE_ERRORS,
        "force" if known.contains(&"unmanaged") => {
            "to evict pods without a controller, write `unmanaged=delete`"
        }
        _ => return None,
    };
    Some(hint.to_string())
}

/// Returns the span of an argument that is a plain word, which can belong to the verb.
pub(super) fn word(arg: &Arg) -> Option<Span> {
    let Arg::Plain(values) = arg else { return None };
    let [ast::Expr { kind: Written::Word | Written::Version, span }] = values.as_slice() else { return None };
    Some(*span)
}

/// Joins source text that spans several lines, without its comments.
pub(super) fn one_line(text: &str) -> String {
    if !text.contains(['\n', '\t', '#']) && !text.contains("  ") {
        return text.to_string();
    }
    let mut out = String::with_capacity(text.len());
    for token in tokens(text, 0..text.len()).into_iter().filter(|token| token.kind != TokenKind::Comment) {
        if token.space && !out.is_empty() {
            out.push(' ');
        }
        out.push_str(&plain_line_ends(token.text).replace('\n', "\\n"));
    }
    out
}

/// Returns the value of a parameter for which a step has no argument.
fn default_argument(frame: &ExprFrame<'_>, task: &Task, param: &TaskParam, step: Span) -> CheckResult<Expr> {
    let Some(default) = &param.default else {
        let problem = PlaybookProblem::MissingArgument {
            name: &param.name,
            ty: &param.ty.describe(),
            task: &task.name,
            example: &param.ty.example(),
        };
        return Err(problem.at(step));
    };
    if !matches!(default.kind, ExprKind::Here) {
        return Ok(default.clone());
    }
    let optional = matches!(param.ty, Type::Optional(_));
    let Some(mut node) = here(frame.here, step, optional) else {
        return Err(PlaybookProblem::MissingNode { name: &param.name, task: &task.name }.at(step));
    };
    // If it is not known yet whether there is a node, the type stays optional.
    if optional && matches!(node.kind, ExprKind::Here) {
        node.ty = param.ty.clone();
    }
    Ok(node)
}

/// Names a task so that it differs from a task with the same name in another module.
fn name_with_module(task: &Task) -> String {
    format!("`{}` of `{}`", task.name, task.module)
}
