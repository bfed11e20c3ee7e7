//! Recognizes syntax of other languages at the position where parsing failed, and explains how to write it in
//! kup. If there is only one way to write it, the diagnostic also contains a fix.

use std::iter;
use std::ops::Range;

use super::syntax_error::{first_word, is_line_end, is_word};
use crate::diagnostic::{Diagnostic, SourcePatch};
use crate::lexer::{TokenKind, first};
use crate::messages::PlaybookProblem;
use crate::span::Span;
use crate::synonyms;
use crate::vocabulary::{ITEMS, POLICIES};

/// Foreign syntax with its position, and a fix if it is certain.
pub(super) struct ForeignSyntax {
    problem: PlaybookProblem<'static>,
    at: Range<usize>,
    fix: Option<(Range<usize>, String)>,
}

impl ForeignSyntax {
    fn new(what: &'static str, instead: impl Into<String>, at: Range<usize>) -> ForeignSyntax {
        ForeignSyntax { problem: PlaybookProblem::foreign(what, instead), at, fix: None }
    }

    /// Adds a fix that replaces the reported text.
    fn fix(self, with: impl Into<String>) -> ForeignSyntax {
        let at = self.at.clone();
        self.fix_at(at, with)
    }

    /// Adds a fix that replaces another part of the text.
    fn fix_at(self, at: Range<usize>, with: impl Into<String>) -> ForeignSyntax {
        ForeignSyntax { fix: Some((at, with.into())), ..self }
    }

    fn fix_if(self, is_certain: bool, at: Range<usize>, with: impl Into<String>) -> ForeignSyntax {
        if is_certain { self.fix_at(at, with) } else { self }
    }

    /// Converts it to a diagnostic. `origin` is the span of the examined text.
    pub(super) fn diagnostic(self, origin: Span) -> Diagnostic {
        let patch = self.fix.map(|(at, with)| Box::new(SourcePatch { span: origin.range(at), with }));
        Diagnostic { patch, ..self.problem.at(origin.range(self.at)) }
    }
}

/// Typographic quotes, which word processors insert.
const TYPOGRAPHIC: [char; 5] = ['\u{201c}', '\u{201d}', '\u{2018}', '\u{2019}', '\u{201e}'];

pub(super) const NO_TEMPLATES: &str = "template syntax is not supported";
const USE_NAME: &str = "write the bare name, or `\"${name}\"` in a string";
const SPACES: &str = "unexpected space around `=`";
const COLON: &str = "arguments use `=`, not `:`";

/// The message for `version => v1.34.2` and `version v1.34.2`.
pub(crate) const EQUALS: &str = "missing `=` before the value";

/// The signs with which users pass a value.
const SIGNS: [&str; 6] = ["=>", "->", ":=", "==", "=", ":"];

/// Programs that users often write as a step.
const PROGRAMS: [&str; 9] =
    ["apt", "apt-get", "crictl", "ctr", "dnf", "etcdctl", "kubectl", "systemctl", "yum"];

/// Explains how to run a program, if a step starts with the name of a program.
pub(crate) fn program(step: &str) -> Option<PlaybookProblem<'static>> {
    let name = PROGRAMS.into_iter().find(|name| *name == first_word(step))?;
    let place = if name == "kubectl" { " on=local" } else { "" };
    let instead = format!("write `run command \"{name} ...\"{place}`, or `read command` if it is read-only");
    Some(PlaybookProblem::foreign("a shell command is not a step", instead))
}

/// Recognizes foreign syntax at the position `at`, where parsing failed.
pub(super) fn recognize(text: &str, at: usize) -> Option<ForeignSyntax> {
    let place = ErrorPosition::new(text, at);
    let signs = [
        ErrorPosition::comment,
        ErrorPosition::anywhere,
        ErrorPosition::quotes,
        ErrorPosition::letter,
        ErrorPosition::minus,
        ErrorPosition::sign,
    ];
    let forms = [
        ErrorPosition::equals,
        ErrorPosition::option,
        ErrorPosition::several_defaults,
        ErrorPosition::order,
        ErrorPosition::word,
    ];
    signs.iter().chain(&forms).find_map(|recognize| recognize(&place))
}

/// Recognizes foreign syntax in an expression of a string, where parsing failed at `at`.
pub(super) fn in_interpolation(text: &str, at: usize) -> Option<ForeignSyntax> {
    let place = ErrorPosition::new(text, at);
    let sign = || if text[at..].starts_with(['&', '|', '!', '$']) { place.sign() } else { None };
    place.letter().or_else(|| place.minus()).or_else(sign)
}

/// The position where parsing failed, with the text around it.
struct ErrorPosition<'t> {
    text: &'t str,
    at: usize,
    /// The text from this position on.
    rest: &'t str,
    /// The text before this position, without trailing blanks.
    before: &'t str,
    /// The last word before this position.
    last: &'t str,
}

impl<'t> ErrorPosition<'t> {
    fn new(text: &'t str, at: usize) -> ErrorPosition<'t> {
        let before = text[..at].trim_end_matches([' ', '\t']);
        let last = &before[before.trim_end_matches(is_word).len()..];
        ErrorPosition { text, at, rest: &text[at..], before, last }
    }

    /// Reports the next `width` bytes.
    fn report(&self, what: &'static str, instead: impl Into<String>, width: usize) -> ForeignSyntax {
        ForeignSyntax::new(what, instead, self.at..self.at + width)
    }

    /// Returns the end of the blanks that start at an offset.
    fn after_blanks(&self, at: usize) -> usize {
        self.text.len() - self.text[at..].trim_start_matches([' ', '\t']).len()
    }

    fn comment(&self) -> Option<ForeignSyntax> {
        let found = || self.report("invalid comment syntax", "comments start with `#`", 2);
        if self.rest.starts_with("//") {
            return Some(found().fix("#"));
        }
        self.rest.starts_with("/*").then(found)
    }

    /// Recognizes syntax that is foreign anywhere on the line.
    fn anywhere(&self) -> Option<ForeignSyntax> {
        let line = self.text.lines().next().unwrap_or_default();
        if let Some(i) = outside(line).find(|i| line[*i..].starts_with(TYPOGRAPHIC)) {
            let inner = &line[i + 3..];
            let end = inner.find(TYPOGRAPHIC);
            let text = &inner[..end.unwrap_or(0)];
            let is_certain = end.is_some() && !text.contains(['"', '\\', '$']);
            let found =
                ForeignSyntax::new("these are typographic quotes", "use straight quotes: `\"`", i..i + 3);
            return Some(found.fix_if(is_certain, i..i + text.len() + 6, format!("\"{text}\"")));
        }
        if let Some(i) = outside(line).find(|i| line[*i..].starts_with("{{")) {
            let start = if line[..i].ends_with('$') { i - 1 } else { i };
            let name = line[i + 2..].split_once("}}").map_or("", |(name, _)| name);
            let found = ForeignSyntax::new(NO_TEMPLATES, USE_NAME, i..i + 2);
            return Some(found.fix_if(is_name(name.trim()), start..i + name.len() + 4, name.trim()));
        }
        let is_yaml = self.at == 0 && (line.starts_with("- ") || line.starts_with("---"));
        let instead = "write a step as a verb with arguments: `drain node`";
        is_yaml.then(|| self.report("playbooks are not YAML", instead, line.trim_end().len()))
    }

    /// Recognizes a string that is not closed, that stands at a wrong place, or that has single quotes.
    fn quotes(&self) -> Option<ForeignSyntax> {
        let Self { rest, at, .. } = *self;
        if rest.starts_with('"') && first(rest, None).0 == TokenKind::OpenText {
            let end = rest.lines().next().map_or(1, |l| l.trim_end().len());
            return Some(ForeignSyntax {
                problem: PlaybookProblem::UnclosedString,
                at: at..at + end,
                fix: None,
            });
        }

        // A correct string can stand at a place that takes none.
        if let Some(title) = rest.strip_prefix('"') {
            return match (first_word(self.text), self.last) {
                ("stage", "stage") => {
                    let name = title.split('"').next().unwrap_or_default();
                    let instead = "remove the quotes: `stage workers { ... }`";
                    let found = self.report("a stage name cannot be quoted", instead, 1);
                    Some(found.fix_if(is_name(name), at..at + name.len() + 2, name))
                }
                (_, "undo") => {
                    Some(self.report("`undo` requires a block", "write `undo { run command \"...\" }`", 1))
                }
                _ => None,
            };
        }

        // Single quotes can be replaced if the text means the same in double quotes.
        let line = rest.strip_prefix('\'')?.lines().next().unwrap_or_default();
        let (text, is_closed) = line.split_once('\'').map_or(("", false), |(text, _)| (text, true));
        let is_certain = is_closed && !text.contains(['"', '\\', '$']);
        let found = self.report("strings need double quotes", "write `\"...\"`", 1);
        Some(found.fix_if(is_certain, at..at + text.len() + 2, format!("\"{text}\"")))
    }

    /// Recognizes a name with a letter that names cannot contain.
    fn letter(&self) -> Option<ForeignSyntax> {
        let is_part = |c: char| is_word(c) || ('\u{300}'..='\u{36f}').contains(&c);
        self.rest.chars().next().filter(|c| !c.is_ascii() && is_part(*c))?;
        let start = self.text[..self.at].trim_end_matches(is_part).len();
        let end = self.text.len() - self.text[start..].trim_start_matches(is_part).len();
        let what = "a name can contain only the letters a to z, digits, `_` and `-`";
        Some(ForeignSyntax::new(what, "choose another name, or use a quoted string", start..end))
    }

    /// Recognizes a minus without a space before the number.
    fn minus(&self) -> Option<ForeignSyntax> {
        let digits = self.rest.strip_prefix('-')?;
        let end = digits.find(|c: char| !c.is_ascii_alphanumeric()).unwrap_or(digits.len());
        let digits = &digits[..end];
        if digits.is_empty() || !digits.bytes().all(|b| b.is_ascii_digit()) {
            return None;
        }
        let is_value = self.before.is_empty()
            || self.before.ends_with(['=', '<', '>', '(', '[', ',', ':'])
            || ["and", "or", "not", "in", "where"].contains(&self.last);
        if is_value {
            let instead = format!("0 - {digits}");
            let found = self.report("numbers cannot have a sign", format!("write `{instead}`"), end + 1);
            return Some(found.fix(instead));
        }
        let is_operator =
            ["if", "when", "param", "each"].contains(&first_word(self.text)) || self.text.contains('=');
        let instead = format!("- {digits}");
        let found = self.report("`-` needs a space on both sides", format!("write `{instead}`"), end + 1);
        is_operator.then(|| found.fix(instead))
    }

    /// Recognizes signs that have a meaning in other languages.
    fn sign(&self) -> Option<ForeignSyntax> {
        let Self { rest, at, .. } = *self;
        if rest.starts_with('\u{a0}') {
            return Some(
                self.report("this is a non-breaking space", "replace it with an ASCII space", 2).fix(" "),
            );
        }

        // The operators of C.
        let operators = [("&&", "and", "`&&` is not an operator"), ("||", "or", "`||` is not an operator")];
        if let Some((_, word, what)) = operators.into_iter().find(|(sign, ..)| rest.starts_with(sign)) {
            let found = self.report(what, format!("write `{word}`"), 2);
            return Some(found.fix_at(self.before.len()..self.after_blanks(at + 2), format!(" {word} ")));
        }
        if rest.starts_with('!') && !rest.starts_with("!=") {
            let found = self.report("`!` is not an operator", "write `not`", 1);
            return Some(found.fix_at(at..self.after_blanks(at + 1), "not "));
        }

        // The signs of a shell.
        if let Some(name) = rest.strip_prefix('$') {
            let is_certain = name.starts_with(|c: char| c.is_ascii_alphabetic());
            return Some(self.report("names do not start with `$`", USE_NAME, 1).fix_if(
                is_certain,
                at..at + 1,
                "",
            ));
        }
        if let Some(after) = rest.strip_prefix(';') {
            let after = after.trim_start_matches([' ', '\t', '\r']);
            let is_certain = after.is_empty() || after.starts_with(['\n', '#']);
            let found =
                self.report("only one step is allowed per line", "move the next step to a new line", 1);
            return Some(found.fix_if(is_certain, at..at + 1, ""));
        }
        self.command_flag()
    }

    /// Recognizes a flag such as `--force`.
    fn command_flag(&self) -> Option<ForeignSyntax> {
        let rest = self.rest;
        let is_flag = rest.starts_with("--")
            || (rest.starts_with('-') && rest[1..].starts_with(|c: char| c.is_ascii_alphabetic()));
        if !is_flag {
            return None;
        }

        // If the step is the command of a program, this is the mistake to report.
        let start = match self.text.find('=') {
            Some(equals) if first_word(self.text) == "let" => self.after_blanks(equals + 1),
            Some(_) | None => 0,
        };
        let step = &self.text[start..];
        if let Some(problem) = program(step) {
            return Some(ForeignSyntax { problem, at: start..start + first_word(step).len(), fix: None });
        }

        let end = rest.find(char::is_whitespace).unwrap_or(rest.len());
        Some(self.report(
            "steps do not take flags",
            "write `name=value`; `kup doc VERB` lists the arguments",
            end,
        ))
    }

    /// Recognizes the ways in which other languages pass a value.
    fn equals(&self) -> Option<ForeignSyntax> {
        let Self { rest, before, last, at, .. } = *self;
        // The `=` of `let name = STEP` does not pass an argument.
        if first_word(self.text) == "let" && !before.contains('=') {
            return None;
        }

        let sign = SIGNS.into_iter().find(|sign| rest.starts_with(sign));
        let Some(sign) = sign else {
            return self.space_after_equals();
        };
        let value_start = self.after_blanks(at + sign.len());
        let value = value_at(&self.text[value_start..]);

        // Records, conditions and parameters have their own signs.
        if sign != ":" && in_record(before) {
            let instead = format!("write `{last}: {value}`");
            return Some(self.report("missing `:` after the field name", instead, sign.len()).fix(":"));
        }
        let is_condition =
            before.starts_with("if ") || before.starts_with("when ") || before.contains(" where ");
        if sign == "=" && is_condition {
            return Some(self.report("`=` is not a comparison", "write `==`", 1).fix("=="));
        }
        // A sign without a word before it passes no value, and `==` is correct in a condition.
        if last.is_empty() || (sign == "==" && is_condition) {
            return None;
        }
        if first_word(self.text) == "param" {
            let instead = format!("write `param {last}: TYPE = {value}`");
            if sign == ":" {
                return None;
            }
            return Some(self.report("missing parameter type", instead, sign.len()));
        }

        // What remains is an argument of a step. In `a=1, b=2`, the mistake is the comma.
        let earlier = before[..before.len() - last.len()].trim_end();
        if sign == "=" && earlier.ends_with(',') && earlier.contains('=') {
            let comma = earlier.len() - 1;
            let instead = format!("use a space: `... {last}=...`");
            let what = "arguments are not separated by commas";
            let found = ForeignSyntax::new(what, instead, comma..comma + 1);
            return Some(found.fix_at(comma..before.len() - last.len(), " "));
        }

        // If there is no text before the word, the word is the verb.
        let is_verb = before.trim_start() == last;
        if sign == ":" {
            return self.colon_before_value(is_verb, value_start);
        }
        let found = self.wrong_sign(sign);
        // The verb itself cannot have a value.
        Some(if is_verb { ForeignSyntax { fix: None, ..found } } else { found })
    }

    /// Recognizes `on= local`.
    fn space_after_equals(&self) -> Option<ForeignSyntax> {
        let Self { rest, at, .. } = *self;
        let spaced = self.text[..at].ends_with('=') && rest.starts_with([' ', '\t']);
        let value = self.after_blanks(at);
        if !spaced || is_line_end(self.text, value) {
            return None;
        }
        let written = self.text[..at - 1].rsplit(|c| !is_word(c)).next().unwrap_or_default();
        let instead = format!("write `{written}={}`", value_at(rest));
        Some(ForeignSyntax::new(SPACES, instead, at - 1..at).fix_at(at..value, ""))
    }

    /// Recognizes `name: value`. The name is a verb or an argument, and the value begins at `start`.
    fn colon_before_value(&self, is_verb: bool, start: usize) -> Option<ForeignSyntax> {
        let Self { before, last, .. } = *self;
        let value = value_at(&self.text[start..]);
        match ITEMS.contains(&first_word(self.text)) {
            true => None,
            false if !is_verb => {
                Some(self.report(COLON, format!("write `{last}={value}`, or only the value"), 1))
            }
            false => {
                let instead = format!("write `{}`", format!("{last} {value}").trim_end());
                let gap = if value.is_empty() { "" } else { " " };
                Some(self.report(COLON, instead, 1).fix_at(before.len()..start, gap))
            }
        }
    }

    /// Recognizes a wrong sign after an option of an `each`. The parser fails at the name of the option.
    fn option(&self) -> Option<ForeignSyntax> {
        let name = first_word(self.rest);
        if name.is_empty() || first_word(self.text) != "each" {
            return None;
        }
        let place = ErrorPosition::new(self.text, self.after_blanks(self.at + name.len()));
        let sign = SIGNS.into_iter().find(|sign| place.rest.starts_with(sign))?;
        Some(place.wrong_sign(sign))
    }

    /// Recognizes a default with several values: `param old: nodes = cp2, cp3`.
    fn several_defaults(&self) -> Option<ForeignSyntax> {
        let line = self.text.lines().next()?.split('#').next()?;
        let (head, values) = line.split_once('=')?;
        if first_word(head) != "param" || !self.rest.starts_with(',') {
            return None;
        }
        let names: Vec<String> =
            values.split(',').map(|name| format!("{:?}", name.trim().trim_matches('"'))).collect();
        let instead = match head.trim_end().ends_with("nodes") {
            true => format!("write `nodes({})`", names.join(", ")),
            false => format!("write `[{}]`", values.trim()),
        };
        Some(self.report("a default must be a single value", instead, 1))
    }

    /// Recognizes a task with several words in an order: `order by is leader(node) last`.
    fn order(&self) -> Option<ForeignSyntax> {
        let first = self.before.split_once(" order by ")?.1;
        let (others, _) = self.rest.split_once('(')?;
        let words: Vec<&str> = iter::once(first).chain(others.split(' ')).collect();
        let instead = format!("rename the task, for example to `{}`", words.join("_"));
        let found = self.report("a task name in `order by` must be one word", instead, others.len());
        words.into_iter().all(is_name).then_some(found)
    }

    /// Reports the sign at this position. It must be an `=` without spaces between the last word and its value.
    fn wrong_sign(&self, sign: &str) -> ForeignSyntax {
        let start = self.after_blanks(self.at + sign.len());
        let value = value_at(&self.text[start..]);
        let what = match sign {
            "=" => SPACES,
            ":" => COLON,
            _ => EQUALS,
        };
        let found = self.report(what, format!("write `{}={value}`", self.last), sign.len());
        found.fix_if(!value.is_empty(), self.before.len()..start, "=")
    }

    /// Recognizes keywords of other languages.
    fn word(&self) -> Option<ForeignSyntax> {
        let word = first_word(self.rest);
        let end = self.at + word.len();
        let remove = |found: ForeignSyntax| Some(found.fix_at(self.at..self.after_blanks(end), ""));
        let follows_number = !self.last.is_empty() && self.last.bytes().all(|b| b.is_ascii_digit());

        // The word at which parsing failed, and the first word of the line.
        match (word, first_word(self.text)) {
            ("then", "if") => {
                remove(self.report("unexpected `then` after `if`", "write `if CONDITION { ... }`", 4))
            }
            ("do", "each") => {
                remove(self.report("unexpected `do` after `each`", "write `each node in SET { ... }`", 2))
            }
            ("order_by" | "order-by", "each") => {
                Some(self.report("`order by` is two words", "write `order by FACT`", 8).fix("order by"))
            }
            (next, keyword) if is_policy(next) && is_policy(keyword) && !self.before.is_empty() => {
                let what = "write each policy on a separate line";
                let found = self.report(what, format!("write `{next}` on the next line"), next.len());
                Some(found.fix_at(self.before.len()..self.at, "\n"))
            }
            ("times", "retry") if follows_number => {
                remove(self.report("`retry` takes only a number", format!("write `retry {}`", self.last), 5))
            }
            _ if follows_number => self.unit_after_count(word),
            _ => None,
        }
    }

    /// Recognizes a unit that is separated from its number, as in `5 minutes`. `word` follows the number.
    fn unit_after_count(&self, word: &str) -> Option<ForeignSyntax> {
        let (word, width) = if self.rest.starts_with('%') { ("percent", 1) } else { (word, word.len()) };
        let whole = format!("{}{}", self.last, synonyms::UNITS.translate(word)?);
        let start = self.before.len() - self.last.len();
        let instead = format!("write `{whole}`");
        Some(ForeignSyntax::new(SEPARATE_UNIT, instead, start..self.at + width).fix(whole))
    }
}

/// The message for `10 minutes`.
pub(crate) const SEPARATE_UNIT: &str = "remove the space between the number and its unit";

/// Returns whether a line of policy begins with a word.
fn is_policy(word: &str) -> bool {
    word != "backoff" && POLICIES.doc(word).is_some()
}

/// Returns the offsets of the tokens and blanks of a line that are neither strings nor comments. It reads only as much
/// of the line as necessary.
pub(super) fn outside(line: &str) -> impl Iterator<Item = usize> {
    let mut end = 0;
    let tokens = iter::from_fn(move || {
        let start = end;
        let (kind, length) = (start < line.len()).then(|| first(&line[start..], None))?;
        end += length;
        Some((kind, start))
    });
    let is_text = |kind| matches!(kind, TokenKind::Text | TokenKind::OpenText | TokenKind::Comment);
    tokens.filter(move |(kind, _)| !is_text(*kind)).map(|(_, start)| start)
}

/// Returns whether a text has the form of a name.
pub(crate) fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-'))
}

/// Returns the value at the start of a text, as far as a hint needs it.
fn value_at(text: &str) -> &str {
    let text = text.trim_start_matches([' ', '\t']);
    let end = match text.chars().next() {
        Some('"') => text[1..].find(['"', '\n']).map_or(text.len(), |i| i + 2),
        Some('[') => text.find([']', '\n']).map_or(text.len(), |i| i + 1),
        _ => text.find(|c: char| c.is_whitespace() || "{}),;".contains(c)).unwrap_or(text.len()),
    };
    text[..end].trim_end()
}

/// Returns whether the innermost open bracket at the end of a text starts a record.
fn in_record(text: &str) -> bool {
    let mut depth = 0usize;
    for (at, c) in text.char_indices().rev() {
        match c {
            ')' | ']' | '}' => depth += 1,
            '(' | '[' | '{' if depth > 0 => depth -= 1,
            '{' => return text[..at].trim_end().ends_with(['=', ':', ',', '(', '[']),
            '(' | '[' => return false,
            _ => {}
        }
    }
    false
}
