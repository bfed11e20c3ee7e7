//! All problems that the language reports. K01 is syntax, K02 names, K03 types, K04 structure, K05 tests, and K07
//! scripts and hooks. To add a problem, add a variant here and its texts to `messages.toml`. The lints have their texts
//! in their own files. Codes that need a plan are elsewhere: K06 in the planner of the engine, and K08, the laws, in
//! the command.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::diagnostic::{Diagnostic, Severity};
use crate::span::Span;
use crate::vocabulary::{LAWS, describe, fact, fact_names, names, type_names};

/// Describes the found token if a line ends too early.
pub(crate) const END_OF_LINE: &str = "the end of the line";

/// A problem in a playbook or a module.
#[derive(Debug, Serialize)]
pub(crate) enum Problem {
    // A consequence of another error that is already reported. It is never shown.
    Consequence,
    // K01: syntax
    Expected { expected: String, found: String },
    MissingClose,
    StrayClose,
    UnclosedString,
    StepAtTopLevel(String),
    UnknownItem(String),
    UnknownClause(String),
    InvalidClause(String),
    NotAClaim(String),
    InvalidQuantity { text: String, why: String },
    TooDeep,
    TooLong,
    UnknownEscape(String),
    InvalidInterpolation(String),
    ForeignSyntax { what: &'static str, instead: String },
    Binary,
    TooLarge { bytes: u64, limit: u64 },
    Empty,
    Unreadable { path: String, why: String },
    // K02: names.
    UnknownVerb(String),
    UnknownName { name: String, hint: String },
    UnknownArgument { name: String, of: String, hint: String },
    UnknownType(String),
    UnknownStage { name: String, known: String },
    UnknownModule { path: String, why: String },
    UnknownNode(String),
    UnknownFact(String),
    UnknownFunction(String),
    UnknownLaw(String),
    UnknownField { name: String, known: String },
    UnknownEvent(String),
    Duplicate { what: &'static str, name: String },
    Ambiguous { first: String, second: String },
    KeywordAsVerb(String),
    ReservedName(String),
    UnusedParam(String),
    UnusedTask(String),
    UnusedModule(String),
    HiddenByFact(String),
    // K03: types
    WrongType { expected: String, found: String, example: String },
    NotAMember { word: String, members: String, choices: String },
    MissingArgument { name: String, ty: String, task: String, example: String },
    MissingNode { name: String, task: String },
    TooManyArguments { task: String, takes: String },
    PositionalAfterNamed,
    NamedOnly { task: String, name: String },
    WrongOperands { op: &'static str, left: String, right: String },
    NotACondition(String),
    NotASet(String),
    HereOutsideEach,
    OutOfRange(String),
    WrongArguments { func: &'static str, takes: &'static str },
    NotIterable(String),
    LabelOutsideWhere,
    SecretInString,
    NoUpgradePath(String),
    MissingField { name: String, ty: String, example: String },
    EmptyList,
    EmptySet,
    NotLiteral(&'static str),
    // K04: structure
    NoPlaybook,
    TwoPlaybooks,
    NotInAModule(&'static str),
    PolicyNotFirst,
    PolicyNotAllowed,
    StepInStepBlock,
    Recursion(String),
    ModuleCycle(String),
    StageCycle(String),
    OnlyInHandlers(String),
    HandlerNeedsDecision,
    NoEffect(String),
    UnknownEffect,
    NoStages,
    EmptyUndo,
    OnlyDuringTheRun { name: String, what: String },
    ResultOutOfScope { name: String, why: &'static str },
    NoResult(String),
    MisplacedGives,
    NotInAnUndo(&'static str),
    ApproveNotAllowed,
    InvalidWindow { why: String, hint: String },
    WindowInLane,
    WindowNotAllowed,
    // K05: tests
    NothingToTest,
    NothingExpected,
    TwoSubjects,
    BrokenPlaybook { path: String, why: String },
    MissingTestParam { name: String, ty: String, example: String },
    AbsentVerb(String),
    // K07: scripts and hooks
    InvalidScript(String),
    InvalidHost(String),
    MisplacedHosts,
    ChangeInHook(String),
    ChangeInOrder(String),
}

/// The texts of a problem, with placeholders for its fields.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Texts {
    code: String,
    message: String,
    label: String,
    hint: Option<String>,
    warning: bool,
}

static TEXTS: LazyLock<HashMap<String, Texts>> =
    LazyLock::new(|| toml::from_str(include_str!("messages.toml")).expect("the tests read this table"));

/// The code of the error that a file is a module. Such a file is then checked as a module.
pub(crate) const NO_PLAYBOOK: &str = "K0401";

impl Problem {
    /// Reports syntax of another language, and what to write instead.
    pub(crate) fn foreign(what: &'static str, instead: impl Into<String>) -> Problem {
        Problem::ForeignSyntax { what, instead: instead.into() }
    }

    /// Reports a literal that is not valid. `why` continues a sentence that starts with its text.
    pub(crate) fn invalid(text: &str, why: impl Into<String>) -> Problem {
        Problem::InvalidQuantity { text: text.to_string(), why: why.into() }
    }

    /// Reports that something else was found than the syntax requires.
    pub(crate) fn expected(expected: impl Into<String>, found: impl Into<String>) -> Problem {
        Problem::Expected { expected: expected.into(), found: found.into() }
    }

    /// Creates a diagnostic with a position.
    pub(crate) fn at(self, span: Span) -> Diagnostic {
        Diagnostic { span: Some(span), ..self.of_file() }
    }

    /// Creates a diagnostic about the whole file.
    pub(crate) fn of_file(self) -> Diagnostic {
        // serde writes a variant without fields as its name, and any other as a table with one entry.
        let problem = toml::Value::try_from(&self).expect("the fields are texts and numbers");
        let (name, fields) = match problem.as_table().and_then(|table| table.iter().next()) {
            Some((name, fields)) => (name.as_str(), fields),
            None => (problem.as_str().unwrap_or_default(), &problem),
        };
        let texts = &TEXTS[name];
        let hint = self.special_hint().or_else(|| texts.hint.as_ref().map(|hint| fill(hint, fields)));
        Diagnostic {
            code: &texts.code,
            severity: if texts.warning { Severity::Warning } else { Severity::Error },
            message: fill(&texts.message, fields),
            span: None,
            label: fill(&texts.label, fields),
            hints: hint.into_iter().collect(),
            patch: None,
        }
    }

    /// Returns the hint for a special case, which replaces the one in the table.
    fn special_hint(&self) -> Option<String> {
        Some(match self {
            Problem::Expected { expected, found } if expected == "`{`" && found == END_OF_LINE => {
                "put the `{` at the end of this line".into()
            }
            Problem::InvalidClause(word) => format!("`{word}`: {}", describe("word", word)?),
            Problem::UnknownModule { path, .. } if path.starts_with("lib/") => {
                "`kup add URL@TAG` adds a package to lib/ and kup.lock; `--path` gives the folder of a library".into()
            }
            Problem::UnknownModule { path, .. } if !path.starts_with('.') && !path.starts_with("std/") => {
                format!(
                    "write `./{path}` for a file in the same folder; `--path` gives the folder of a library"
                )
            }
            Problem::UnusedParam(name) if fact(name).is_some() => format!(
                "in a `where`, `{name}` is the fact of the node; give the parameter another name, such as `only_{name}`"
            ),
            Problem::WrongType { expected, found, .. }
                if expected == "a version" && found == "a minor version" =>
            {
                "add the patch release, for example `v1.34.2`".into()
            }
            Problem::WrongType { expected, found, .. } if *found == format!("{expected}, or none") => {
                "remove the `?` after its type, and give it a default if it is optional".into()
            }
            // A step that is not about a node usually runs with `on=local`.
            Problem::MissingNode { name, .. } if name == "on" => {
                "put the step into `each node in workers { }`, or run it here: `on=local`".into()
            }
            Problem::WrongOperands { op: "==" | "!=", left, right } if lacks_conversion(left, right) => {
                "convert the other side to a string: `\"${name}\"`".into()
            }
            Problem::NotACondition(found) if found.starts_with("a record") => {
                "use one of its fields: `result.field`".into()
            }
            Problem::OnlyDuringTheRun { what, .. } if what.ends_with("`if`") => {
                "use `when`, which is evaluated during the run".into()
            }
            _ => return None,
        })
    }
}

/// Returns whether only one of two compared types is a string. The output of a command is a string, even if it looks
/// like a number.
fn lacks_conversion(left: &str, right: &str) -> bool {
    (left == "a string") != (right == "a string") && !left.contains("secret") && !right.contains("secret")
}

/// Replaces the placeholders of a text. Other braces stay, because they are examples of the syntax.
fn fill(text: &str, fields: &toml::Value) -> String {
    let mut pieces = text.split('{');
    let mut filled = pieces.next().unwrap_or_default().to_string();
    for piece in pieces {
        match piece.split_once('}').and_then(|(name, rest)| Some(placeholder(name, fields)? + rest)) {
            Some(piece) => filled.push_str(&piece),
            None => filled.extend(["{", piece]),
        }
    }
    filled
}

fn placeholder(name: &str, fields: &toml::Value) -> Option<String> {
    let text = |value: &toml::Value| value.as_str().map_or_else(|| value.to_string(), str::to_string);
    let words: Vec<&str> = match name {
        "0" => return Some(text(fields)),
        "all types" => type_names().collect(),
        "all facts" => fact_names().collect(),
        "all functions" => names("function").collect(),
        "all laws" => LAWS.clone(),
        _ => return fields.get(name).map(text),
    };
    Some(words.join(", "))
}

/// The number of names that a list contains. The others are only counted.
const MAX_LISTED: usize = 20;

/// Formats names as a list: `a`, `b` and `c`. Of a long list only the first names are shown.
pub(crate) fn name_list<'w>(words: impl IntoIterator<Item = &'w str>) -> String {
    let mut words = words.into_iter();
    let mut first: Vec<String> = words.by_ref().take(MAX_LISTED).map(|word| format!("`{word}`")).collect();
    match (words.count(), first.pop()) {
        (_, None) => String::new(),
        (0, Some(last)) if first.is_empty() => last,
        (0, Some(last)) => format!("{} and {last}", first.join(", ")),
        (more, Some(last)) => format!("{}, {last} and {more} more", first.join(", ")),
    }
}

/// Joins texts as alternatives: a, b or c.
pub(crate) fn alternatives<T: Borrow<str>>(texts: &[T]) -> String {
    match texts {
        [first @ .., last] if !first.is_empty() => format!("{} or {}", first.join(", "), last.borrow()),
        _ => texts.concat(),
    }
}
