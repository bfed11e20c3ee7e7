//! Completion: proposes verbs, arguments, values, facts and keywords for a position. The best matches come
//! first.

use super::completion_context::{BlockKind, CompletionContext, POLICY, ValuePurpose, context};
use super::{Analysis, FILE};
use crate::check::NameMeaning;
use crate::program::{BuiltInNodeSet, Effect, Func, Param, Task, TaskBody};
use crate::span::Span;
use crate::value::Type;
use crate::vocabulary::{
    CONSTANTS, FACTS, Function, KEYWORDS, LineOption, NodeFact, fact, option_doc, options_of,
};

/// A completion.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Completion {
    /// The text to show and to insert.
    pub label: String,
    /// The kind of the completion.
    pub kind: CompletionKind,
    /// A short description next to the label.
    pub detail: String,
    /// The documentation, in Markdown.
    pub doc: String,
    /// The offset at which the text to replace starts.
    pub start: usize,
}

/// The kind of a completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompletionKind {
    /// A verb.
    Verb,
    /// The name of an argument.
    Argument,
    /// A parameter of the playbook or a local variable.
    Variable,
    /// A member of an enumeration.
    Member,
    /// A fact of a node.
    Fact,
    /// A set or a constant.
    Constant,
    /// A function.
    Function,
    /// A module.
    Module,
    /// A stage.
    Stage,
    /// A type.
    Type,
    /// A keyword.
    Keyword,
    /// An example of a value of the expected type.
    Example,
}

const TEST: [&str; 11] =
    ["expect", "on", "answer", "approve", "accept", "join", "leave", "fault", "set", "values", "playbook"];
const EXPECTED: [&str; 8] = ["done", "paused", "undone", "failed", "refused", "failure", "plan", "no"];
const STEPS: [&str; 5] = ["each", "if", "when", "let", "parallel"];

impl Analysis {
    /// Returns the completions for a byte offset in the file.
    pub fn complete(&self, byte: usize) -> Vec<Completion> {
        let text = self.text();
        let (context, start) = context(text, byte);
        let mut list = CompletionList { start, all: Vec::new() };

        match context {
            CompletionContext::Nothing => {}
            CompletionContext::Keywords(words) => list.keywords(words),
            CompletionContext::Module => self.modules(&mut list),
            CompletionContext::Type => {
                for (name, ty) in Type::NAMED {
                    list.add(name, CompletionKind::Type, &ty.example(), "");
                }
            }

            CompletionContext::Stage => self.stages(&mut list),
            CompletionContext::EarlierStage => {
                self.stages(&mut list);
                list.keywords(&["start"]);
            }

            CompletionContext::Fact(of) => match of.and_then(|name| self.variable_type(name, byte)) {
                Some(Type::Record(fields)) => {
                    for (name, ty) in fields {
                        list.add(name, CompletionKind::Fact, &ty.to_string(), "");
                    }
                }
                Some(_) | None => list.facts(),
            },

            CompletionContext::Statement(block) => self.statements(&mut list, block),
            CompletionContext::Expectation => {
                list.keywords(&EXPECTED);
                self.verbs(&mut list, "", may_be_step);
            }
            CompletionContext::Point => {
                list.keywords(&["outage", "canary", "control_plane", "workers", "stage"]);
                self.verbs(&mut list, "", may_be_step);
            }

            CompletionContext::Setting => {
                for param in self.model.params.iter().filter(|param| param.definition.is_none()) {
                    let doc = self.describe(NameMeaning::Param(param.id), &param.name).unwrap_or_default();
                    let label = format!("{}=", param.name);
                    list.add(&label, CompletionKind::Argument, &param.ty.to_string(), &doc);
                }
            }
            CompletionContext::TestOption(line) => {
                for LineOption { name, ty, doc, .. } in options_of(line) {
                    list.add(&format!("{name}="), CompletionKind::Argument, &ty.to_string(), doc);
                }
            }

            CompletionContext::Step { begin, words, verb } => {
                if verb == words.len() {
                    list.start = begin;
                    self.longer_verbs(&mut list, &format!("{} ", words.join(" ")));
                    list.start = start;
                }
                if let Some((id, task, used)) = self.verb(&words[..verb]) {
                    if let Some(param) = next_positional(task, &words, used) {
                        self.values(&mut list, byte, Some(&param), false);
                    }
                    self.arguments(&mut list, id, task, &words);
                }
            }
            CompletionContext::Value { purpose, in_where } => {
                let expected = self.expected_type(purpose, byte);
                self.values(&mut list, byte, expected.as_ref(), in_where);
            }
        }

        list.all
    }

    fn statements(&self, list: &mut CompletionList, block: BlockKind) {
        if block == BlockKind::Test {
            list.keywords(&TEST);
        }
        if matches!(block, BlockKind::Scope | BlockKind::Steps | BlockKind::Test) {
            list.keywords(&STEPS);
        }
        self.verbs(list, "", |task| match block {
            BlockKind::Scope | BlockKind::Steps | BlockKind::Test => may_be_step(task),
            BlockKind::Result => task.result().is_some(),
            BlockKind::Policy => false,
            BlockKind::Hook => {
                task.header.effect == Effect::Reads && !matches!(task.body, TaskBody::Steps { .. })
            }
            BlockKind::Handler => !may_be_step(task),
        });
        if matches!(block, BlockKind::Scope | BlockKind::Policy) {
            list.keywords(&POLICY);
        }
    }

    fn stages(&self, list: &mut CompletionList) {
        for stage in &self.model.stages {
            list.add(self.model.sources.slice(*stage), CompletionKind::Stage, "stage", "");
        }
    }

    /// Finds the longest verb at the start of some words, and the number of its words.
    fn verb(&self, words: &[&str]) -> Option<(u32, &Task, usize)> {
        let scope = self.model.scopes.first()?;
        (1..=words.len()).rev().find_map(|n| {
            let id = *scope.get(&words[..n].join(" "))?.first()?;
            Some((id, self.model.tasks().get(id as usize)?, n))
        })
    }

    fn verbs(&self, list: &mut CompletionList, begin: &str, fits: impl Fn(&Task) -> bool) {
        let Some(scope) = self.model.scopes.first() else { return };
        let mut verbs: Vec<_> = scope.iter().filter(|(name, _)| name.starts_with(begin)).collect();
        verbs.sort_unstable();
        for (name, id) in verbs.into_iter().filter_map(|(name, ids)| Some((name, *ids.first()?))) {
            let Some(task) = self.model.tasks().get(id as usize).filter(|task| fits(task)) else {
                continue;
            };
            let doc = self.describe(NameMeaning::Verb(id), name).unwrap_or_default();
            list.add(name, CompletionKind::Verb, &task.module, &doc);
        }
    }

    /// Proposes the verbs that begin with some words. Those of shipped modules need no `use`.
    fn longer_verbs(&self, list: &mut CompletionList, begin: &str) {
        self.verbs(list, begin, |_| true);
        for (name, module) in self.model.shipped_verbs.iter().filter(|(name, _)| name.starts_with(begin)) {
            list.add(name, CompletionKind::Verb, module, "");
        }
    }

    fn arguments(&self, list: &mut CompletionList, id: u32, task: &Task, front: &[&str]) {
        let given = |name: &str| front.windows(2).any(|pair| pair == [name, "="]);
        for (at, param) in task.params.iter().enumerate().filter(|(_, p)| !given(&p.name)) {
            let doc = self.describe(NameMeaning::Argument(id, at as u32), &param.name).unwrap_or_default();
            let detail = param.ty.to_string();
            // Required arguments come first.
            let first = list.all.iter().position(|p| p.kind == CompletionKind::Argument);
            let required = first.filter(|_| param.default.is_none());
            let completion =
                list.completion(&format!("{}=", param.name), CompletionKind::Argument, &detail, &doc);
            list.all.insert(required.unwrap_or(list.all.len()), completion);
        }
    }

    /// Returns the expected type. `None` means that any type is accepted.
    fn expected_type(&self, purpose: ValuePurpose<'_>, byte: usize) -> Option<Type> {
        match purpose {
            ValuePurpose::Any => None,
            ValuePurpose::Type(ty) => Some(ty),
            ValuePurpose::SameAs(name) => self.variable_type(name, byte).cloned().or_else(|| fact(name)),
            ValuePurpose::Argument { words, verb, name } => {
                let (_, task, used) = self.verb(&words[..verb])?;
                match name {
                    Some(name) => task.slot_of(name).map(|slot| task.params[slot].ty.clone()),
                    None => {
                        // After a comma, the position still belongs to the previous argument.
                        let words = &words[..words.len() - 1];
                        let end = words.iter().rposition(|w| *w == ",").unwrap_or(used);
                        next_positional(task, &words[..end.max(used)], used)
                    }
                }
            }
        }
    }

    /// Proposes values of a type. The most likely ones come first.
    fn values(&self, list: &mut CompletionList, byte: usize, expected: Option<&Type>, in_where: bool) {
        let fits = |ty: &Type| expected.is_none_or(|expected| converts(ty, expected));
        let element = expected.map(Type::innermost);
        if let Some(Type::Word(members)) = element {
            for member in members {
                list.add(member, CompletionKind::Member, "", "");
            }
        }
        if in_where {
            list.facts();
        }
        for (name, ty, doc) in self.variables(byte) {
            if fits(ty) {
                list.add(name, CompletionKind::Variable, &ty.to_string(), doc);
            }
        }
        if fits(&Type::Nodes) {
            for set in BuiltInNodeSet::ALL {
                list.add(set.name(), CompletionKind::Constant, "nodes", set.doc());
            }
        }
        for &(name, doc) in CONSTANTS.0 {
            let ty = match name {
                "true" | "false" => Type::Bool,
                "none" => continue,
                _ => Type::Node,
            };
            if fits(&ty) && (expected.is_some() || ty == Type::Node) {
                list.add(name, CompletionKind::Constant, &ty.to_string(), doc);
            }
        }
        for func in Func::ALL {
            let Function { name, result, doc, .. } = func.entry();
            let is_allowed = result != Type::Secret || expected.is_some();
            if fits(&result) && is_allowed && (func != Func::Label || in_where) {
                list.add(name, CompletionKind::Function, &result.to_string(), doc);
            }
        }
        let is_named = |ty: &Type| matches!(ty, Type::Bool | Type::Word(_) | Type::Node | Type::Nodes);
        let has_example = |ty: &&Type| !is_named(ty) && !matches!(ty, Type::Secret | Type::Record(_));
        if let Some(ty) = element.filter(has_example) {
            list.add(&ty.example(), CompletionKind::Example, "", "");
        }
    }

    /// Returns the variables that are in scope at an offset. The innermost ones come first.
    fn variables(&self, byte: usize) -> Vec<(&str, &Type, &str)> {
        let known =
            |span: Span| span.file == FILE && (span.start as usize) < byte && byte <= span.end as usize;
        let locals = self.model.locals.iter().rev().filter(|l| known(l.within));
        let locals = locals.map(|l| (l.name.as_str(), &l.ty, ""));
        // The many shipped settings would hide the few names that people look for.
        let is_shipped =
            |p: &&Param| p.is_setting && self.model.sources.path(p.span.file).starts_with("std/");
        let params = self
            .model
            .params
            .iter()
            .filter(|p| !is_shipped(p))
            .map(|p| (p.name.as_str(), &p.ty, p.doc.as_str()));
        locals.chain(params).collect()
    }

    /// Returns the type of the variable that has this name at an offset.
    fn variable_type(&self, name: &str, byte: usize) -> Option<&Type> {
        self.variables(byte).into_iter().find(|(variable, ..)| *variable == name).map(|(_, ty, _)| ty)
    }

    fn modules(&self, list: &mut CompletionList) {
        let used: Vec<&str> =
            self.model.tree.uses().flatten().map(|path| self.model.sources.slice(*path)).collect();
        let shipped = self.model.shipped.iter();
        for path in shipped.filter(|path| !self.prelude.contains(path) && !used.contains(path)) {
            list.add(path, CompletionKind::Module, "", "");
        }
    }
}

/// The completions that were collected so far.
struct CompletionList {
    start: usize,
    all: Vec<Completion>,
}

impl CompletionList {
    fn completion(&self, label: &str, kind: CompletionKind, detail: &str, doc: &str) -> Completion {
        Completion {
            label: label.to_string(),
            kind,
            detail: detail.to_string(),
            doc: doc.to_string(),
            start: self.start,
        }
    }

    fn add(&mut self, label: &str, kind: CompletionKind, detail: &str, doc: &str) {
        if !self.all.iter().any(|p| p.label == label) {
            self.all.push(self.completion(label, kind, detail, doc));
        }
    }

    fn keywords(&mut self, words: &[&str]) {
        for word in words {
            let first = word.split([' ', '=']).next().unwrap_or_default();
            let doc = KEYWORDS.doc(first).or_else(|| option_doc(first));
            self.add(word, CompletionKind::Keyword, "", doc.unwrap_or_default());
        }
    }

    fn facts(&mut self) {
        for NodeFact { name, ty, .. } in FACTS.iter() {
            self.add(name, CompletionKind::Fact, &ty.to_string(), "");
        }
    }
}

fn may_be_step(task: &Task) -> bool {
    task.header.effect != Effect::Decides
}

/// Returns the type of the next positional argument.
fn next_positional(task: &Task, front: &[&str], used: usize) -> Option<Type> {
    let given = front.get(used..).unwrap_or_default();
    if given.contains(&"=") {
        return None;
    }
    // `a, b` and `a.b` are one argument.
    let joined = given.iter().filter(|w| matches!(**w, "," | ".")).count();
    let plain = given.len().saturating_sub(2 * joined);
    task.params.iter().filter(|p| p.positional).nth(plain).map(|p| p.ty.clone())
}

/// Returns whether a value of one type is accepted where another type is expected, including implicit
/// conversions.
fn converts(ty: &Type, wanted: &Type) -> bool {
    if ty == wanted {
        return true;
    }
    match (ty.innermost(), wanted) {
        (_, Type::Optional(of) | Type::List(of)) => converts(ty, of),
        (Type::Version, Type::Minor)
        | (Type::Number | Type::Share, Type::Batch)
        | (Type::Path | Type::Node | Type::Word(_), Type::Text)
        | (Type::Text, Type::Path)
        | (Type::Node, Type::Nodes) => true,
        (ty, wanted) => ty == wanted || ty.is_part_of(wanted),
    }
}
