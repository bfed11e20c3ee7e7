//! Checks steps: finds the verb and assigns the arguments to its parameters. A step must have exactly one
//! valid interpretation.

use std::borrow::Cow;

use rustc_hash::FxHashMap;

use crate::ast::{self, Arg, ExprKind as Written};
use crate::diagnostic::Diagnostic;
use crate::lexer::{Kind, plain_line_ends, tokens};
use crate::messages::{Problem, name_list};
use crate::parse::{EQUALS, SEPARATE_UNIT, program, unit};
use crate::program::{Effect, Expr, ExprKind, Policy, Step, TaskId};
use crate::similar_names::{begins_with, certain, nearest};
use crate::span::Span;
use crate::value::Type;
use crate::vocabulary::{POLICIES, TEST_LINES};

use super::expr::{Frame, HEADER, here, none};
use super::load::shipped_verbs;
use super::{Checker, Meaning};

impl<'a> Checker<'a> {
    /// Resolves a step without the block after it.
    pub(super) fn step(&mut self, frame: &Frame<'a>, step: &ast::Step) -> Result<Step, Diagnostic> {
        let leading = leading(&step.args);
        let mut readings: Vec<(u32, Vec<Expr>)> = Vec::new();
        // The errors for the longest verb: the one to return, and the others.
        let (mut failure, mut others): (Option<Diagnostic>, Vec<Diagnostic>) = (None, Vec::new());
        let mut likely = None;
        let begin = self.references.all.len();
        // Start with the longest verb, because its error is the one to report.
        for words in (1..=leading.min(self.longest)).rev() {
            let name = self.words(&step.args[..words]);
            let Some(ids) = self.scopes[frame.module].get(&*name) else { continue };
            for id in ids.clone() {
                let (references, known) = (self.references.all.len(), self.found.len());
                let arguments = self.arguments(frame, id, &step.args[words..], step.span);
                let found = self.found.split_off(known);
                match arguments {
                    Ok(args) => {
                        if readings.is_empty() {
                            self.references.all.drain(begin..references);
                        }
                        self.add_call(id, step, words);
                        readings.push((id, args));
                        continue;
                    }
                    Err(_) if self.broken_tasks.contains(&id) => {
                        (failure, others) = (Some(Problem::Consequence.at(step.span)), Vec::new());
                    }
                    Err(why) if failure.is_none() => (failure, others) = (Some(why), found),
                    Err(_) => {}
                }
                // If there is an error, editors show the step as the longest verb that matches.
                if likely.is_some() || !readings.is_empty() {
                    self.references.all.truncate(references);
                }
                likely = likely.or(Some((id, words)));
            }
        }
        if let [(first, _), (second, _), ..] = readings.as_slice() {
            let name = |id: u32| {
                let task = &self.tasks[id as usize];
                format!("`{}` of `{}`", task.name, task.module)
            };
            let (first, second) = (name(*first), name(*second));
            return Err(Problem::Ambiguous { first, second }.at(step.span));
        }
        let Some((id, args)) = readings.pop() else {
            if let Some((id, words)) = likely {
                self.add_call(id, step, words);
            }
            self.found.append(&mut others);
            self.note_missing_modules(frame, &self.words(&step.args[..leading]));
            return Err(failure.unwrap_or_else(|| self.unknown(frame, step, leading)));
        };
        self.templates(frame, step.span, &args);
        if frame.module == 0 {
            self.command_line(id, &args);
        }
        if self.tasks[id as usize].header.effect == Effect::Decides && !frame.handler {
            let name = self.tasks[id as usize].name.clone();
            return Err(Problem::OnlyInHandlers(name).at(step.span));
        }
        match frame.task {
            Some(HEADER) => {}
            Some(task) => self.calls[task as usize].push((id, step.span)),
            None => self.used_tasks[id as usize] = true,
        }
        self.pass_on(frame, id, &args);
        let text = one_line(self.text(step.span));
        Ok(Step { result: None, task: TaskId(id), args, policy: Policy::default(), text, span: step.span })
    }

    /// Records the verb of a step and the parameters that it names.
    fn add_call(&mut self, id: u32, step: &ast::Step, words: usize) {
        let mut typed = step.args[..words].iter().filter_map(word);
        if let Some(first) = typed.next() {
            self.references.add(first.to(typed.next_back().unwrap_or(first)), Meaning::Verb(id));
        }
        for arg in &step.args[words..] {
            let Arg::Named(name, _) = arg else { continue };
            let text = self.loaded.sources.slice(*name);
            if let Some(at) = self.tasks[id as usize].params.iter().position(|p| p.name == text) {
                self.references.add(*name, Meaning::Argument(id, at as u32));
            }
        }
    }

    /// Returns the words, separated by one space.
    fn words(&self, args: &[Arg]) -> Cow<'a, str> {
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
        frame: &Frame<'a>,
        id: u32,
        args: &[Arg],
        step: Span,
    ) -> Result<Vec<Expr>, Diagnostic> {
        let count = self.tasks[id as usize].params.len();
        let takes = self.tasks[id as usize].params.iter().filter(|p| p.positional).count();
        let mut given: Vec<Option<Expr>> = vec![None; count];
        let (mut plain, mut named, mut args) = (0, false, args.iter().peekable());
        let (mut tried, mut misplaced) = (vec![false; count], false);
        let mut wrong: Vec<Diagnostic> = Vec::new();
        while let Some(arg) = args.next() {
            let next = args.peek().copied();
            let (at, values) = match arg {
                Arg::Plain(values) => {
                    let span = values[0].span;
                    if named {
                        let problem = || self.misplaced(frame, Problem::PositionalAfterNamed.at(span));
                        wrong.push(self.without_equals(id, arg, next).unwrap_or_else(problem));
                        misplaced = true;
                        break;
                    }
                    if plain >= takes {
                        // After another error, this argument may be a part of it.
                        if wrong.is_empty() {
                            let problem = || self.misplaced(frame, self.too_many(id, &given, takes, span));
                            wrong.push(self.without_equals(id, arg, next).unwrap_or_else(problem));
                        }
                        misplaced = true;
                        break;
                    }
                    plain += 1;
                    (plain - 1, values)
                }
                Arg::Named(name, values) => {
                    named = true;
                    let text = self.text(*name);
                    let Some(at) = self.tasks[id as usize].params.iter().position(|p| p.name == text) else {
                        let task = &self.tasks[id as usize];
                        let params: Vec<&str> = task.params.iter().map(|p| p.name.as_str()).collect();
                        let of = format!("`{}`", task.name);
                        wrong.push(self.unknown_argument(text, *name, &of, &params));
                        misplaced = true;
                        continue;
                    };
                    if tried[at] {
                        let problem = Problem::Duplicate { what: "argument", name: text.to_string() };
                        wrong.push(problem.at(*name));
                        continue;
                    }
                    if let Some(problem) = self.separate_unit(values, next) {
                        wrong.push(problem);
                        tried[at] = true;
                        args.next();
                        continue;
                    }
                    (at, values)
                }
            };
            tried[at] = true;
            let ty = self.tasks[id as usize].params[at].ty.clone();
            match self.joined(frame, values, &ty) {
                Ok(value) => given[at] = Some(value),
                Err(why) => wrong.push(self.without_equals(id, arg, next).unwrap_or(why)),
            }
        }
        let task = &self.tasks[id as usize];
        let mut complete = Vec::with_capacity(count);
        for ((param, given), tried) in task.params.iter().zip(given).zip(tried) {
            let names = || (param.name.clone(), task.name.clone());
            complete.push(match (given, &param.default) {
                (Some(given), _) => given,
                // The errors are already recorded, or another argument was meant for this parameter.
                (None, _) if tried || misplaced => continue,
                (None, Some(default)) if matches!(default.kind, ExprKind::Here) => {
                    let optional = matches!(param.ty, Type::Optional(_));
                    let Some(mut node) = here(frame.here, step, optional) else {
                        let (name, task) = names();
                        wrong.push(Problem::MissingNode { name, task }.at(step));
                        continue;
                    };
                    // If it is not known yet whether there is a node, the type stays optional.
                    if optional && matches!(node.kind, ExprKind::Here) {
                        node.ty = param.ty.clone();
                    }
                    node
                }
                (None, Some(default)) => default.clone(),
                (None, None) if matches!(param.ty, Type::Optional(_)) => none(&param.ty, step),
                (None, None) => {
                    let ((name, task), ty, example) = (names(), param.ty.describe(), param.ty.example());
                    wrong.push(Problem::MissingArgument { name, ty, task, example }.at(step));
                    continue;
                }
            });
        }
        if wrong.is_empty() {
            return Ok(complete);
        }
        let first = wrong.remove(0);
        self.found.extend(wrong.into_iter().filter(|other| !other.code.is_empty()));
        Err(first)
    }

    /// Recognizes the name of a parameter whose value follows without a `=`: `drain grace 2m`.
    fn without_equals(&self, id: u32, arg: &Arg, next: Option<&Arg>) -> Option<Diagnostic> {
        let (name, Arg::Plain(values)) = (word(arg)?, next?) else { return None };
        let is_param = self.tasks[id as usize].params.iter().any(|param| param.name == self.text(name));
        let value = values[0].span.to(values[values.len() - 1].span);
        let instead = format!("write `{}={}`", self.text(name), one_line(self.text(value)));
        is_param.then(|| Problem::ForeignSyntax { what: EQUALS, instead }.at(name.to(value)))
    }

    /// Recognizes a unit that is separated from its number: `grace=10 minutes`.
    fn separate_unit(&self, values: &[ast::Expr], next: Option<&Arg>) -> Option<Diagnostic> {
        let number = values.last().filter(|v| matches!(v.kind, Written::Quantity))?;
        let word = next.and_then(word)?;
        let whole = format!("{}{}", self.text(number.span), unit(self.text(word))?);
        let problem = Problem::ForeignSyntax { what: SEPARATE_UNIT, instead: format!("write `{whole}`") };
        Some(problem.at(number.span.to(word)).replace(Some(&whole)))
    }

    /// Completes the report of an argument that does not belong to a step. It can be the next step on the same line.
    fn misplaced(&self, frame: &Frame<'a>, mut problem: Diagnostic) -> Diagnostic {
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
        match open.as_slice() {
            [name] => Problem::NamedOnly { task: task.name.clone(), name: (*name).to_string() }.at(span),
            _ => Problem::TooManyArguments { task: task.name.clone(), takes }.at(span),
        }
    }

    /// Reports an argument that does not exist. `of` describes the owner of the known arguments.
    pub(super) fn unknown_argument(&self, name: &str, span: Span, of: &str, known: &[&str]) -> Diagnostic {
        let problem =
            |hint| Problem::UnknownArgument { name: name.to_string(), of: of.to_string(), hint }.at(span);
        if let Some(hint) = instead_of_argument(name, known) {
            return problem(hint);
        }
        let hint = match known {
            [] => format!("{of} takes no arguments"),
            _ => format!("{of} takes {}", name_list(known.iter().copied())),
        };
        problem(hint).suggest(name, self.compared(known).iter().copied())
    }

    /// Explains words that are not a verb.
    fn unknown(&self, frame: &Frame<'a>, step: &ast::Step, leading: usize) -> Diagnostic {
        let scope = &self.scopes[frame.module];
        // `drain(node)`
        if let Some(Arg::Plain(values)) = step.args.first()
            && let [ast::Expr { kind: Written::Call(name, args), .. }] = values.as_slice()
        {
            let verb = self.text(*name);
            let args: Vec<&str> = args.iter().map(|a| self.text(a.span)).collect();
            let whole = [&[verb], args.as_slice()].concat().join(" ");
            let instead = format!("write `{whole}`");
            let problem = Problem::ForeignSyntax { what: "a step has no parentheses", instead };
            // With several arguments, it is not certain which of them need a name.
            let sure = args.len() <= 1 && scope.contains_key(verb);
            return problem.at(values[0].span).replace(sure.then_some(&whole));
        }
        if leading == 0 {
            let span = match step.args.first() {
                Some(Arg::Plain(values)) => values[0].span,
                Some(Arg::Named(name, _)) => *name,
                // The text before the block could not be parsed.
                None => return Problem::Consequence.at(step.span),
            };
            let found = format!("`{}`", self.text(span));
            let problem = Problem::Expected { expected: "a verb such as `drain`".to_string(), found };
            return problem.at(span);
        }
        let written = self.words(&step.args[..leading]);
        let typed: Vec<&str> = written.split(' ').collect();
        let is_compared = self.may_compare(scope.len());
        let verbs = || scope.keys().filter(move |_| is_compared);
        // Compare each verb with the same number of words from the step.
        let near = verbs()
            .filter_map(|verb| {
                let typed = typed[..width(&typed, verb)].join(" ");
                let is_joined = begins_with(&typed, verb);
                let is_near = is_joined || nearest(&typed, [verb.as_str()]).is_some();
                is_near.then(|| (!is_joined, verb.len().abs_diff(typed.len()), verb.as_str()))
            })
            .min()
            .map(|(.., verb)| verb);
        // Find the wrong word: the first one with which no verb continues.
        let known = |n: usize| {
            let start = typed[..n].join(" ");
            verbs().any(|v| v.strip_prefix(&start).is_some_and(|rest| rest.starts_with(' ')))
        };
        let good = (1..=typed.len()).take_while(|n| known(*n)).count();
        let all: Vec<Span> = step.args[..leading].iter().filter_map(word).collect();
        let words = match &near {
            Some(near) => width(&typed, near),
            None => (good + 1).min(all.len()),
        };
        let first = all[good.min(words - 1)];
        let span = first.to(all[words - 1]);
        if LOOPS.contains(&typed[0]) {
            let what = "a loop over nodes is an `each`";
            let instead = "write `each node in workers { ... }`".to_string();
            let sure = typed.get(2) == Some(&"in");
            return Problem::ForeignSyntax { what, instead }.at(all[0]).replace(sure.then_some("each"));
        }
        if step.args.len() > leading && matches!(typed[..], ["wait" | "sleep"]) {
            let what = "`soak` waits for a time, and `wait until` for a command";
            let instead = "write `soak 10m` or `wait until \"LINE\"`".to_string();
            return Problem::ForeignSyntax { what, instead }.at(all[0]);
        }
        if let Some((_, what, instead, sure)) = FOREIGN.iter().find(|(word, ..)| *word == typed[0]) {
            return Problem::ForeignSyntax { what, instead: (*instead).to_string() }
                .at(all[0])
                .replace(*sure);
        }
        if good == 0
            && let Some(problem) = program(&written)
        {
            // There may be a kup verb for the command of this program.
            let mut verbs = (1..typed.len()).rev().map(|end| typed[1..=end].join(" "));
            return match verbs.find(|verb| scope.contains_key(verb)) {
                Some(verb) => {
                    let what = "kup has a verb for this command";
                    Problem::ForeignSyntax { what, instead: format!("write `{verb}`") }.at(all[0])
                }
                None => problem.at(all[0]),
            };
        }
        // The verb may be in a module that could not be loaded.
        let is_incomplete = self.loaded.modules[frame.module]
            .uses
            .iter()
            .any(|(_, used)| used.is_none_or(|used| !self.loaded.modules[used].ast.broken_names.is_empty()));
        if self.broken_names.contains(typed[0]) || (is_incomplete && near.is_none()) {
            return Problem::Consequence.at(span);
        }
        let is_meant =
            |(name, verb): &&(&str, &str)| begins_with(&written, name) && scope.contains_key(*verb);
        let near = near.or_else(|| SYNONYMS.iter().find(is_meant).map(|(_, verb)| *verb));
        if let Some(verb) = self.similar_shipped_verb(frame, &typed, near.is_none()) {
            let words = width(&typed, verb);
            let problem =
                Problem::UnknownVerb { words: typed[..words].join(" "), near: Some(verb.to_string()) };
            return problem.at(all[0].to(all[words - 1]));
        }
        // The start of several verbs does not say which one is meant.
        let start = typed[..good].join(" ") + " ";
        let mut longer: Vec<&str> = verbs().map(String::as_str).filter(|v| v.starts_with(&start)).collect();
        let near = near.filter(|near| good < typed.len() || longer.len() < 2 || !near.starts_with(&start));
        if near.is_none() && !longer.is_empty() {
            longer.sort_unstable();
            let problem = Problem::UnknownVerb { words: typed[..words].join(" "), near: None };
            let hint = format!("verbs that begin with `{}`: {}", start.trim_end(), name_list(longer));
            return Diagnostic { hints: vec![hint], ..problem.at(span) };
        }
        if let (None, Some((word, line))) = (&near, TEST_LINES.iter().find(|(word, _)| *word == typed[0])) {
            let problem = Problem::UnknownVerb { words: (*word).to_string(), near: None };
            return Diagnostic {
                hints: vec![format!("in a `test`, write for example `{line}`")],
                ..problem.at(all[0])
            };
        }
        // It can also be a line of a block or of a test, such as `timeout 5m`.
        let lines = POLICIES.iter().chain(&TEST_LINES).map(|(word, _)| *word);
        let near = near.or_else(|| nearest(typed[0], lines)).map(str::to_string);
        let problem = Problem::UnknownVerb { words: typed[..words].join(" "), near };
        match is_compared.then(|| self.certain_verb(scope, &typed)).flatten() {
            Some((verb, words)) => problem.at(span).fix(all[0].to(all[words - 1]), verb),
            None => problem.at(span),
        }
    }

    /// Returns the verb for an automatic fix, if only one verb is possible, and the number of words that it
    /// replaces.
    fn certain_verb<'s>(
        &self,
        scope: &'s FxHashMap<String, Vec<u32>>,
        typed: &[&str],
    ) -> Option<(&'s str, usize)> {
        let mut sure = None;
        for verb in scope.keys() {
            let words = if begins_with(typed[0], verb) { 1 } else { verb.matches(' ').count() + 1 };
            let Some(prefix) = typed.get(..words).map(|prefix| prefix.join(" ")) else { continue };
            // The words may also be the start of a longer verb.
            let begins = |v: &String| v.strip_prefix(&prefix).is_some_and(|rest| rest.starts_with(' '));
            if certain(&prefix, [verb.as_str()]).is_none() || scope.keys().any(begins) {
                continue;
            }
            if sure.replace((verb.as_str(), words)).is_some() {
                return None;
            }
        }
        sure
    }

    /// Returns the verbs of shipped modules that are not in scope, each with its module.
    fn verbs_out_of_scope(&self, module: usize) -> impl Iterator<Item = (&str, &'static str)> {
        let all = self.shipped_verbs.get_or_init(|| shipped_verbs(self.loader)).iter();
        let others = all.filter(move |(verb, _)| !self.scopes[module].contains_key(verb));
        others.map(|(verb, module)| (verb.as_str(), *module))
    }

    /// Records the shipped modules that have a verb with which a wrong step begins.
    fn note_missing_modules(&mut self, frame: &Frame<'a>, words: &str) {
        let begins = |verb: &str| {
            words.strip_prefix(verb).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
        };
        let verbs = self.verbs_out_of_scope(frame.module).filter(|(verb, _)| begins(verb));
        let modules: Vec<&str> = verbs.map(|(_, module)| module).collect();
        self.missing_modules.extend(modules);
    }

    /// Returns a verb of a shipped module that is not in scope. One with the same words is preferred. The most
    /// similar verb is returned only if `may_be_near` is true.
    fn similar_shipped_verb(&self, frame: &Frame<'a>, typed: &[&str], may_be_near: bool) -> Option<&str> {
        let prefix = |verb: &str| typed[..width(typed, verb)].join(" ");
        let is_exact = |verb: &&str| begins_with(&prefix(verb), verb) && begins_with(verb, &prefix(verb));
        let verbs = || self.verbs_out_of_scope(frame.module).map(|(verb, _)| verb);
        let exact = verbs().filter(is_exact).min_by_key(|verb| std::cmp::Reverse(verb.len()));
        exact.or_else(|| verbs().find(|verb| may_be_near && nearest(&prefix(verb), [*verb]).is_some()))
    }
}

/// Returns what kup has instead of an argument, if it is a policy, or an argument of Ansible or kubectl.
fn instead_of_argument(name: &str, known: &[&str]) -> Option<String> {
    if let Some((_, line)) = POLICIES.iter().find(|(policy, _)| *policy == name) {
        return Some(format!("write it as a line of the block: `{{ {line} }}`"));
    }
    let hint = match name {
        "register" => "`let` names the result of a step: `let NAME = STEP`",
        "ignore_errors" => IGNORE_ERRORS,
        "force" if known.contains(&"unmanaged") => {
            "to evict pods without a controller, write `unmanaged=delete`"
        }
        _ => return None,
    };
    Some(hint.to_string())
}

const IGNORE_ERRORS: &str = "end the command line with `|| true`; or continue with the other nodes: `on failure { continue failures=2 }`";

/// Keywords that start or end a statement in other languages: the keyword, the message, the hint, and the kup
/// keyword if there is one.
const FOREIGN: [(&str, &str, &str, Option<&str>); 12] = [
    ("ignore_errors", "kup does not ignore a failed step", IGNORE_ERRORS, None),
    ("elif", "a second condition is an `else if`", "write `else if CONDITION { ... }`", Some("else if")),
    ("elsif", "a second condition is an `else if`", "write `else if CONDITION { ... }`", Some("else if")),
    ("elseif", "a second condition is an `else if`", "write `else if CONDITION { ... }`", Some("else if")),
    ("else_if", "a second condition is an `else if`", "write `else if CONDITION { ... }`", Some("else if")),
    ("else-if", "a second condition is an `else if`", "write `else if CONDITION { ... }`", Some("else if")),
    ("fi", ENDS, "remove it", None),
    ("end", ENDS, "remove it", None),
    ("done", ENDS, "remove it", None),
    ("endif", ENDS, "remove it", None),
    ("then", ENDS, "remove it", None),
    ("do", ENDS, "remove it", None),
];

const ENDS: &str = "a block starts with `{` and ends with `}`";

/// Keywords that start a loop in other languages.
const LOOPS: [&str; 5] = ["for", "foreach", "loop", "while", "with_items"];

/// Other names of verbs, and the verb that is meant.
const SYNONYMS: [(&str, &str); 5] = [
    ("command", "run command"),
    ("exec", "run command"),
    ("restart node", "reboot"),
    ("shell", "run command"),
    ("wait ready", "wait healthy"),
];

/// Returns how many words of a step to compare with a verb. If `_` or `-` joins the words of the verb, they are one word.
fn width(typed: &[&str], verb: &str) -> usize {
    if begins_with(typed[0], verb) { 1 } else { (verb.matches(' ').count() + 1).min(typed.len()) }
}

/// Returns the number of plain words at the start.
fn leading(args: &[Arg]) -> usize {
    args.iter().take_while(|a| word(a).is_some()).count()
}

/// Returns the span of an argument that is a plain word, which can belong to the verb.
pub(super) fn word(arg: &Arg) -> Option<Span> {
    match arg {
        Arg::Plain(values) => match values.as_slice() {
            [ast::Expr { kind: Written::Word | Written::Version, span }] => Some(*span),
            _ => None,
        },
        Arg::Named(..) => None,
    }
}

/// Joins source text that spans several lines, without its comments.
pub(super) fn one_line(text: &str) -> String {
    if !text.contains(['\n', '\t', '#']) && !text.contains("  ") {
        return text.to_string();
    }
    let mut out = String::with_capacity(text.len());
    for token in tokens(text, 0..text.len()).into_iter().filter(|token| token.kind != Kind::Comment) {
        if token.space && !out.is_empty() {
            out.push(' ');
        }
        out.push_str(&plain_line_ends(token.text).replace('\n', "\\n"));
    }
    out
}
