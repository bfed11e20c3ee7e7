//! Explains a step that begins with no known verb, and finds the verb that was probably meant.

use std::cmp::Reverse;

use super::expr::ExprFrame;
use super::load::shipped_verbs;
use super::step::word;
use super::{Checker, VerbsInScope};
use crate::ast::{self, Arg, ExprKind as Written};
use crate::diagnostic::Diagnostic;
use crate::former_names;
use crate::messages::{PlaybookProblem, name_list};
use crate::parse::program;
use crate::similar_names::{begins_with, certain, nearest, starts_with_words};
use crate::span::Span;
use crate::synonyms;
use crate::vocabulary::{POLICIES, TEST_LINES};

/// The hint for `ignore_errors` of Ansible.
pub(super) const IGNORE_ERRORS: &str =
    "append `|| true` to the command, or continue with the other nodes: `on failure { continue failures=2 }`";

impl<'a> Checker<'a> {
    /// Explains words that are not a verb. `leading` is the number of plain words at the start of the step.
    pub(super) fn unknown_verb(&self, frame: &ExprFrame<'a>, step: &ast::Step, leading: usize) -> Diagnostic {
        if leading == 0 {
            return self.step_without_word(frame, step);
        }
        let written = self.words(&step.args[..leading]);
        let typed: Vec<&str> = written.split(' ').collect();
        let spans: Vec<Span> = step.args[..leading].iter().filter_map(word).collect();
        if let Some((former, current)) =
            former_names::at_start(&written).filter(|(verb, _)| verb.contains(' '))
        {
            let span = spans[0].to(spans[former.matches(' ').count()]);
            return PlaybookProblem::UnknownVerb(former).at(span).suggest(former, [current]);
        }
        let foreign = foreign_statement(&typed, step.args.len() > leading, spans[0]);
        foreign.unwrap_or_else(|| self.mistyped_verb(frame, &typed, &spans))
    }

    fn step_without_word(&self, frame: &ExprFrame<'a>, step: &ast::Step) -> Diagnostic {
        // `drain(node)`
        if let Some(Arg::Plain(values)) = step.args.first()
            && let [ast::Expr { kind: Written::Call(name, args), .. }] = values.as_slice()
        {
            let verb = self.text(*name);
            let args: Vec<&str> = args.iter().map(|a| self.text(a.span)).collect();
            let whole = [&[verb], args.as_slice()].concat().join(" ");
            let instead = format!("write `{whole}`");
            let problem = PlaybookProblem::foreign("steps are called without parentheses", instead);
            // With several arguments, it is not certain which of them need a name.
            let sure = args.len() <= 1 && self.scopes[frame.module].contains_key(verb);
            return problem.at(values[0].span).replace(sure.then_some(&whole));
        }
        let span = match step.args.first() {
            Some(Arg::Plain(values)) => values[0].span,
            Some(Arg::Named(name, _)) => *name,
            // The text before the block could not be parsed.
            None => return PlaybookProblem::Consequence.at(step.span),
        };
        let found = format!("`{}`", self.text(span));
        PlaybookProblem::expected("a verb such as `drain`", found).at(span)
    }

    /// Explains the first words of a step, which name no verb, and proposes what was probably meant. `spans` has the place of
    /// each word.
    fn mistyped_verb(&self, frame: &ExprFrame<'a>, typed: &[&str], spans: &[Span]) -> Diagnostic {
        // Find the most similar verb. The search is left out if it would take too long.
        let scope = &self.scopes[frame.module];
        let is_compared = self.may_compare(scope.len());
        let verbs: Vec<&str> =
            if is_compared { scope.keys().map(String::as_str).collect() } else { Vec::new() };
        let near = nearest_verb(typed, &verbs);

        // Find the wrong word: the first one with which no verb continues.
        let good_words =
            (1..=typed.len()).take_while(|n| !continuing(&typed[..*n], &verbs).is_empty()).count();
        // The message names the words that the similar verb would replace, or else all up to the wrong one.
        let named_words = near.map_or((good_words + 1).min(typed.len()), |near| width(typed, near));
        let span = spans[good_words.min(named_words - 1)].to(spans[named_words - 1]);
        let unknown = |words: usize, at| PlaybookProblem::UnknownVerb(&typed[..words].join(" ")).at(at);

        // The line can be a command of a program, or the consequence of another error.
        if good_words == 0
            && let Some(problem) = command_of_program(scope, typed)
        {
            return problem.at(spans[0]);
        }
        if self.broken_names.contains(typed[0]) || (near.is_none() && self.lacks_module(frame)) {
            return PlaybookProblem::Consequence.at(span);
        }

        // The words can also be a synonym, or a verb of a shipped module.
        let is_meant =
            |(name, verb): &(&str, &str)| begins_with(&typed.join(" "), name) && scope.contains_key(*verb);
        let near = near.or_else(|| synonyms::VERBS.pairs().find(is_meant).map(|(_, verb)| verb));
        if let Some(verb) = self.similar_shipped_verb(frame, typed, near.is_none()) {
            let words = width(typed, verb);
            return unknown(words, spans[0].to(spans[words - 1])).did_you_mean(verb);
        }

        // The start of several verbs does not say which one is meant.
        let longer_verbs = continuing(&typed[..good_words], &verbs);
        let starts_several = good_words >= typed.len() && longer_verbs.len() >= 2;
        let near = near.filter(|near| !(starts_several && longer_verbs.contains(near)));
        if near.is_none() && !longer_verbs.is_empty() {
            let hint = format!(
                "verbs that start with `{}`: {}",
                typed[..good_words].join(" "),
                name_list(longer_verbs)
            );
            return unknown(named_words, span).only_hint(hint);
        }

        // It can also be a line of a block or of a test, such as `timeout 5m`.
        if near.is_none()
            && let Some(line) = TEST_LINES.doc(typed[0])
        {
            return unknown(1, spans[0])
                .only_hint(format!("this is only valid in a `test`, for example `{line}`"));
        }
        let lines = POLICIES.names().chain(TEST_LINES.names());
        let problem = unknown(named_words, span).or_did_you_mean(near.or_else(|| nearest(typed[0], lines)));

        // Offer an automatic fix if only one verb is possible.
        if is_compared && let Some((verb, words)) = certain_verb(scope, typed) {
            return problem.fix(spans[0].to(spans[words - 1]), verb);
        }
        problem
    }

    /// Returns whether a verb can be in a module that could not be loaded or parsed.
    fn lacks_module(&self, frame: &ExprFrame<'a>) -> bool {
        let mut uses = self.loaded.modules[frame.module].uses.iter();
        uses.any(|(_, used)| used.is_none_or(|used| !self.loaded.modules[used].ast.broken_names.is_empty()))
    }

    /// Returns the verbs of shipped modules that are not in scope, each with its module.
    fn verbs_out_of_scope(&self, module: usize) -> impl Iterator<Item = (&str, &'static str)> {
        let all = self.shipped_verbs.get_or_init(|| shipped_verbs(self.loader)).iter();
        let others = all.filter(move |(verb, _)| !self.scopes[module].contains_key(verb));
        others.map(|(verb, module)| (verb.as_str(), *module))
    }

    /// Returns whether a shipped module has a verb, even if no file uses this module.
    pub(super) fn is_shipped_verb(&self, name: &str) -> bool {
        self.shipped_verbs.get_or_init(|| shipped_verbs(self.loader)).iter().any(|(verb, _)| verb == name)
    }

    /// Records the shipped modules that have a verb with which a wrong step begins.
    pub(super) fn note_missing_modules(&mut self, frame: &ExprFrame<'a>, words: &str) {
        let verbs = self.verbs_out_of_scope(frame.module).filter(|(verb, _)| starts_with_words(words, verb));
        let modules: Vec<&str> = verbs.map(|(_, module)| module).collect();
        self.missing_modules.extend(modules);
    }

    /// Returns a verb of a shipped module that is not in scope. One with the same words is preferred. The most
    /// similar verb is returned only if `may_be_near` is true.
    fn similar_shipped_verb(&self, frame: &ExprFrame<'a>, typed: &[&str], may_be_near: bool) -> Option<&str> {
        let prefix = |verb: &str| typed[..width(typed, verb)].join(" ");
        let is_exact = |verb: &&str| begins_with(&prefix(verb), verb) && begins_with(verb, &prefix(verb));
        let verbs = || self.verbs_out_of_scope(frame.module).map(|(verb, _)| verb);
        let exact = verbs().filter(is_exact).min_by_key(|verb| Reverse(verb.len()));
        exact.or_else(|| verbs().find(|verb| may_be_near && nearest(&prefix(verb), [*verb]).is_some()))
    }
}

/// Returns the verb for an automatic fix, if only one verb is possible, and the number of words that it
/// replaces.
fn certain_verb<'s>(scope: &'s VerbsInScope, typed: &[&str]) -> Option<(&'s str, usize)> {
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

/// Compares each verb with the same number of words from the step, and returns the most similar one.
fn nearest_verb<'v>(typed: &[&str], verbs: &[&'v str]) -> Option<&'v str> {
    let ranked = verbs.iter().copied().filter_map(|verb| {
        let typed = typed[..width(typed, verb)].join(" ");
        let is_joined = begins_with(&typed, verb);
        let is_near = is_joined || nearest(&typed, [verb]).is_some();
        is_near.then(|| (!is_joined, verb.len().abs_diff(typed.len()), verb))
    });
    ranked.min().map(|(.., verb)| verb)
}

/// Returns the verbs that begin with these words and have more, in alphabetical order.
fn continuing<'v>(words: &[&str], verbs: &[&'v str]) -> Vec<&'v str> {
    let start = words.join(" ") + " ";
    let mut longer: Vec<&str> = verbs.iter().copied().filter(|verb| verb.starts_with(&start)).collect();
    longer.sort_unstable();
    longer
}

/// Recognizes a step that begins with the name of a program. There may be a verb for its command.
fn command_of_program(scope: &VerbsInScope, typed: &[&str]) -> Option<PlaybookProblem<'static>> {
    let problem = program(typed[0])?;
    let mut verbs = (1..typed.len()).rev().map(|end| typed[1..=end].join(" "));
    let with_verb =
        |verb| PlaybookProblem::foreign("kup has a verb for this command", format!("write `{verb}`"));
    Some(verbs.find(|verb| scope.contains_key(verb)).map_or(problem, with_verb))
}

/// Recognizes the keywords that start or end a statement in other languages. `first` is the first word.
fn foreign_statement(typed: &[&str], has_values: bool, first: Span) -> Option<Diagnostic> {
    let (what, instead, fix) = match typed {
        ["for" | "foreach" | "loop" | "while" | "with_items", ..] => {
            let fix = (typed.get(2) == Some(&"in")).then_some("each");
            ("loops are written with `each`", "write `each node in workers { ... }`", fix)
        }
        ["wait" | "sleep"] if has_values => {
            let what = "use `soak` to sleep, or `wait until` to poll a command";
            (what, "write `soak 10m` or `wait until \"LINE\"`", None)
        }
        ["elif" | "elsif" | "elseif" | "else_if" | "else-if", ..] => {
            ("conditions are chained with `else if`", "write `else if CONDITION { ... }`", Some("else if"))
        }
        ["fi" | "end" | "done" | "endif" | "then" | "do", ..] => {
            ("blocks are delimited by `{` and `}`", "remove it", None)
        }
        ["fail" | "throw"] | ["fail", "if" | "unless" | "when", ..] | ["assert", ..] => (
            "use `require` to fail unless a condition holds",
            "write `require (CONDITION) \"message\"`",
            None,
        ),
        ["ignore_errors", ..] => ("failed steps cannot be ignored", IGNORE_ERRORS, None),
        _ => return None,
    };
    Some(PlaybookProblem::foreign(what, instead).at(first).replace(fix))
}

/// Returns how many words of a step to compare with a verb. If `_` or `-` joins the words of the verb, they are one word.
fn width(typed: &[&str], verb: &str) -> usize {
    if begins_with(typed[0], verb) { 1 } else { (verb.matches(' ').count() + 1).min(typed.len()) }
}
