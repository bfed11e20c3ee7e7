//! Finds out why a piece of text cannot be parsed. The piece is parsed again separately to get the exact
//! position of the error. At this position, [`super::foreign_syntax`] looks for syntax of other languages.

use pest::Parser;
use pest::error::{Error, ErrorVariant, InputLocation};

use super::expected::describe_rules;
use super::foreign_syntax::recognize;
use super::marks::parser_input;
use super::{Grammar, Rule};
use crate::diagnostic::Diagnostic;
use crate::messages::{END_OF_LINE, PlaybookProblem};
use crate::similar_names::nearest;
use crate::span::Span;
use crate::synonyms;
use crate::vocabulary::{CLAIMS, CLAUSES, ITEMS, OUTER_ITEMS};

/// Returns whether a line starts an item.
pub(crate) fn starts_item(line: &str) -> bool {
    let word = first_word(line);
    ITEMS.contains(&word) && !line[word.len()..].starts_with('=')
}

/// Returns whether a line that cannot be parsed was probably meant to start an item.
pub(super) fn begins_item(line: &str) -> bool {
    let word = first_word(line);
    let is_key = line[word.len()..].starts_with(':');
    ITEMS.contains(&word)
        || starts_outer_item(line)
        || (!is_key && synonyms::ITEMS.translate(word).is_some())
        || (!is_key && word.len() > 2 && nearest(word, ITEMS).is_some())
}

/// Returns whether a line starts an item that a block can contain too. `hosts:` and `set -e` belong to other languages.
pub(crate) fn starts_outer_item(line: &str) -> bool {
    let word = first_word(line);
    let rest = &line[word.len()..];
    OUTER_ITEMS.contains(&word)
        && rest.starts_with([' ', '\t', '\u{a0}'])
        && !rest.trim_start().starts_with(['-', '+', '='])
}

/// Explains text at the top level of a file that cannot be parsed.
pub(super) fn item(text: &str, span: Span) -> Diagnostic {
    if text.starts_with('}') {
        return PlaybookProblem::StrayClose.at(span.range(0..1));
    }
    let word = first_word(text);
    if ITEMS.contains(&word) || starts_outer_item(text) {
        return explain(Rule::item, text, span);
    }

    // The text does not begin with the keyword of an item.
    let line = text.lines().next().unwrap_or_default().trim_end();
    if let Some(foreign) = recognize(text, 0) {
        return foreign.diagnostic(span);
    }
    if word.is_empty() {
        return PlaybookProblem::expected("an item such as `stage`", found(text, 0))
            .at(span.range(0..token(text, 0)));
    }

    // Find the keyword that was probably meant.
    let problem = PlaybookProblem::UnknownItem(word).at(span.range(0..word.len()));
    if let Some(item) = separated(word) {
        let is_certain = item == "on failure" && line[word.len()..].trim_start().starts_with('{');
        let replacement = if is_certain { Some(item.as_str()) } else { None };
        return problem.did_you_mean(&item).replace(replacement);
    }
    // Compare the word with the keywords by its spelling, and with those of other languages by its meaning.
    match (nearest(word, ITEMS), synonyms::ITEMS.translate(word)) {
        (None, Some("use")) => problem.did_you_mean("use").replace(Some("use")),
        (None, Some(item)) => problem.did_you_mean(item),
        // A word before a colon is probably a key of YAML, and not a mistyped keyword.
        _ if line[word.len()..].starts_with(':') => problem,
        (None, None) if is_stmt(text) => PlaybookProblem::StepAtTopLevel(word).at(span.range(0..word.len())),
        (Some(_) | None, _) => problem.suggest(word, ITEMS),
    }
}

/// Returns whether a text starts with a valid statement.
fn is_stmt(text: &str) -> bool {
    Grammar::parse(Rule::stmt, &parser_input(text)).is_ok_and(|stmt| !stmt.as_str().is_empty())
}

/// Returns the first words of an item if `_` or `-` joins them: `on failure` for `on_failure`.
fn separated(word: &str) -> Option<String> {
    match word.split_once(['_', '-'])? {
        ("on", event) => Some(format!("on {}", event.replace(['_', '-'], " "))),
        (keyword @ ("stage" | "task" | "native"), name) => Some(format!("{keyword} {name}")),
        _ => None,
    }
}

/// Returns the position of the name of a broken item, which is the first word after its keyword.
pub(super) fn item_name(text: &str, span: Span) -> Option<Span> {
    let rest = match first_word(text) {
        "native" => text.split_once("task").map_or(&text["native".len()..], |(_, rest)| rest),
        word => &text[word.len()..],
    };
    name_at_start(rest).filter(|_| begins_item(text)).map(|name| span.of_part(text, name))
}

fn name_at_start(text: &str) -> Option<&str> {
    Some(first_word(text.trim_start_matches([' ', '\t']))).filter(|name| !name.is_empty())
}

/// Returns the position of the name in a broken `let`.
pub(super) fn let_name(text: &str, span: Span) -> Option<Span> {
    let rest = text.strip_prefix("let").filter(|rest| rest.starts_with([' ', '\t']))?;
    name_at_start(rest).map(|name| span.of_part(text, name))
}

/// Explains text in a block that cannot be parsed.
pub(super) fn stmt(text: &str, span: Span) -> Diagnostic {
    let word = first_word(text);
    let found = match word {
        "else" => "an `else` without an `if` or `when`".to_string(),
        "on" if text[word.len()..].trim_start().starts_with("failure") => {
            return explain(Rule::stmt, text, span);
        }
        _ if ITEMS.contains(&word) => format!("`{word}`, which is allowed only at the top level of a file"),
        _ => return explain(Rule::stmt, text, span),
    };
    PlaybookProblem::expected("a step", found).at(span.range(0..word.len()))
}

/// Explains text in a test that cannot be parsed.
pub(super) fn test(text: &str, span: Span) -> Diagnostic {
    match first_word(text) {
        "playbook" | "on" | "fault" | "answer" | "approve" | "join" | "leave" | "set" | "expect" => {
            explain(Rule::test_line, text, span)
        }
        _ => stmt(text, span),
    }
}

/// Explains a clause of a native task that cannot be parsed.
pub(super) fn clause(text: &str, span: Span) -> Diagnostic {
    let word = first_word(text);
    if CLAUSES.contains(&word) {
        return explain(Rule::clause, text, span);
    }
    let end = token(text, 0);
    PlaybookProblem::UnknownClause(&text[..end]).at(span.range(0..end)).suggest(word, CLAUSES.iter().copied())
}

/// Explains a line between the head and the block of a task that is not a claim. `at` is where the block is missing.
fn not_a_claim(text: &str, at: usize, span: Span) -> Option<Diagnostic> {
    let start = text.len() - text[at..].trim_start().len();
    let line = text[start..].lines().next().filter(|_| first_word(text) == "task")?;
    let word = first_word(line);
    if CLAIMS.contains(&word) {
        let problem = PlaybookProblem::expected("an indented line", format!("`{word}`"));
        let problem = problem.at(span.range(start..start + word.len()));
        return Some(problem.hint("write each claim on a separate line, and indent it"));
    }
    // If the line is a step, the block only lacks its `{`.
    let is_clause =
        matches!(word, "reads" | "changes" | "disrupts" | "decides" | "follows" | "prepares" | "preflight")
            || (line.contains('(') && nearest(word, CLAIMS).is_some());
    let problem = PlaybookProblem::NotAClaim(word).at(span.range(start..start + word.len()));
    is_clause.then(|| problem.suggest(word, CLAIMS))
}

/// Returns the offset at which pest reported the error.
pub(super) fn position(error: &Error<Rule>) -> usize {
    let (InputLocation::Pos(at) | InputLocation::Span((at, _))) = error.location;
    at
}

/// Parses a broken text again with the rule that it should match, and reports where and why this fails.
fn explain(rule: Rule, text: &str, span: Span) -> Diagnostic {
    let (at, expected) = match Grammar::parse(rule, &parser_input(text)) {
        Ok(pairs) => {
            // The text is valid on its own, so the error is the text that follows.
            let rest = text[pairs.as_str().len()..].trim_start();
            (text.len() - rest.len(), vec![Rule::a_line_end])
        }
        Err(error) => match &error.variant {
            ErrorVariant::ParsingError { positives, .. } => (position(&error), positives.clone()),
            ErrorVariant::CustomError { .. } => (position(&error), Vec::new()),
        },
    };
    let at = at.min(text.len());

    // A known mistake has a better message than the list of expected rules.
    if expected.contains(&Rule::a_open)
        && let Some(problem) = not_a_claim(text, at, span)
    {
        return problem;
    }
    if let Some(foreign) = recognize(text, at) {
        return foreign.diagnostic(span);
    }

    // At the end of a line, report the position after the last token.
    let is_at_line_end = is_line_end(text, at);
    let start = if is_at_line_end { text[..at].trim_end_matches([' ', '\t']).len() } else { at };
    let end = if is_at_line_end { start } else { token(text, at) };
    let problem = PlaybookProblem::expected(describe_rules(&expected), found(text, at));
    let problem = problem.at(span.range(start..end));
    if follows_inner_quote(text, at) {
        return problem.hint("inside a string, write `\\\"` for a quote");
    }
    problem
}

/// Returns whether a word is probably in a string that a quote has ended too early: `"say "word" again"`.
fn follows_inner_quote(text: &str, at: usize) -> bool {
    let before = &text[..at];
    let line = text[at..].lines().next().unwrap_or_default();
    let word = first_word(line);
    let rest = &line[word.len()..];
    // `"""` strings have no escapes, and `name=` is an argument without a space before it.
    let is_string = before.ends_with('"') && !before.ends_with("\"\"\"");
    is_string && !word.is_empty() && !rest.starts_with('=') && rest.contains('"')
}

pub(super) fn is_word(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '-')
}

pub(super) fn first_word(text: &str) -> &str {
    &text[..text.find(|c| !is_word(c)).unwrap_or(text.len())]
}

/// Returns the end of the token that starts at an offset.
fn token(text: &str, at: usize) -> usize {
    let rest = &text[at..];
    let word = first_word(rest).len();
    if word > 0 { at + word } else { at + rest.chars().next().map_or(0, char::len_utf8) }
}

/// Returns whether only a comment or nothing follows an offset on its line.
pub(super) fn is_line_end(text: &str, at: usize) -> bool {
    at == text.len() || text[at..].starts_with(['\n', '\r', '#'])
}

fn found(text: &str, at: usize) -> String {
    if is_line_end(text, at) { END_OF_LINE.to_string() } else { format!("`{}`", &text[at..token(text, at)]) }
}
