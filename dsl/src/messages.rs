//! All problems that the language reports. K01 is syntax, K02 names, K03 types, K04 structure, K05 tests, K07 scripts
//! and hooks, K09 settings and attachments, and K10 lints. To add a problem, add a variant here and its texts to `messages.toml`. Codes that need a
//! plan are elsewhere: K06 in the planner of the engine, and K08, the laws, in the command.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use crate::diagnostic::{Diagnostic, Severity};
use crate::span::Span;
use crate::vocabulary::{LAWS, fact, fact_names, function_names, type_names};

/// Describes the found token if a line ends too early.
pub(crate) const END_OF_LINE: &str = "the end of the line";

/// A problem in a playbook or a module. It borrows its texts until it becomes a diagnostic.
#[derive(Debug, Serialize)]
pub(crate) enum Problem<'t> {
    // A consequence of another error that is already reported. It is never shown.
    Consequence,
    // K01: syntax
    Expected { expected: String, found: String },
    MissingClose,
    StrayClose,
    UnclosedString,
    StepAtTopLevel(&'t str),
    UnknownItem(&'t str),
    UnknownClause(&'t str),
    InvalidClause { word: &'t str, doc: &'t str },
    NotAClaim(&'t str),
    InvalidQuantity { text: String, why: String },
    TooDeep,
    TooLong,
    UnknownEscape(&'t str),
    InvalidInterpolation(&'t str),
    ForeignSyntax { what: &'static str, instead: String },
    OddSpace,
    OddQuotes,
    OddDash,
    TemplateInString(&'t str),
    Binary,
    TooLarge { bytes: u64, limit: u64 },
    Empty,
    Unreadable { path: &'t str, why: &'t str },
    // K02: names.
    UnknownVerb(&'t str),
    UnknownName { name: &'t str, hint: &'t str },
    UnknownArgument { name: &'t str, of: &'t str, hint: &'t str },
    UnknownType(&'t str),
    UnknownStage { name: &'t str, known: &'t str },
    UnknownModule { path: &'t str, why: &'t str },
    UnknownNode(&'t str),
    UnknownFact(&'t str),
    UnknownFunction(&'t str),
    UnknownLaw(&'t str),
    UnknownField { name: &'t str, known: &'t str },
    UnknownEvent(&'t str),
    Duplicate { what: &'t str, name: &'t str },
    Ambiguous { first: &'t str, second: &'t str },
    KeywordAsVerb(&'t str),
    ReservedName(&'t str),
    UnusedParam(&'t str),
    UnusedTask(&'t str),
    UnusedModule(&'t str),
    HiddenByFact(&'t str),
    // K03: types
    WrongType { expected: &'t str, found: &'t str, example: &'t str },
    NotAMember { word: &'t str, members: &'t str, choices: &'t str },
    MissingArgument { name: &'t str, ty: &'t str, task: &'t str, example: &'t str },
    MissingNode { name: &'t str, task: &'t str },
    TooManyArguments { task: &'t str, takes: &'t str },
    PositionalAfterNamed,
    NamedOnly { task: &'t str, name: &'t str },
    WrongOperands { op: &'t str, left: &'t str, right: &'t str },
    NotACondition(&'t str),
    NotASet(&'t str),
    HereOutsideEach,
    OutOfRange(&'t str),
    WrongArguments { func: &'t str, takes: &'t str },
    NotIterable(&'t str),
    LabelOutsideWhere,
    SecretInString,
    NoUpgradePath(&'t str),
    MissingField { name: &'t str, ty: &'t str, example: &'t str },
    EmptyList,
    EmptySet,
    NotLiteral(&'t str),
    // K04: structure
    NoPlaybook,
    TwoPlaybooks,
    NotInAModule(&'t str),
    PolicyNotFirst,
    PolicyNotAllowed,
    StepInStepBlock,
    Recursion(&'t str),
    ModuleCycle(&'t str),
    StageCycle(&'t str),
    OnlyInHandlers(&'t str),
    HandlerNeedsDecision,
    NoEffect(&'t str),
    UnknownEffect,
    NoStages,
    EmptyUndo,
    OnlyDuringTheRun { name: &'t str, what: &'t str },
    ResultOutOfScope { name: &'t str, why: &'t str },
    NoResult(&'t str),
    MisplacedGives,
    NotInAnUndo(&'t str),
    ApproveNotAllowed,
    InvalidWindow { why: &'t str, hint: &'t str },
    WindowInLane,
    WindowNotAllowed,
    // K05: tests
    NothingToTest,
    NothingExpected,
    TwoSubjects,
    BrokenPlaybook { path: &'t str, why: &'t str },
    MissingTestParam { name: &'t str, ty: &'t str, example: &'t str },
    AbsentVerb(&'t str),
    // K07: scripts and hooks
    InvalidScript(&'t str),
    InvalidHost(&'t str),
    MisplacedHosts,
    ChangeInHook(&'t str),
    ChangeInOrder(&'t str),
    // K09: settings and attachments
    NoMatch { text: &'t str, playbook: &'t str, hint: &'t str },
    PointWithoutNode,
    NotInAnAttachment(&'t str),
    StepInAttachment,
    PolicyAtCanary(&'t str),
    UnknownSetting { name: &'t str, known: &'t str },
    UnreadSetting { of: &'t str, name: &'t str },
    TwoDeclarations { name: &'t str, file: &'t str },
    NotInABasedPlaybook(&'t str),
    UnknownPlaybook { path: &'t str, why: &'t str },
    CircularValue(&'t str),
    // K10: lints
    HiddenName { name: &'t str, what: &'t str },
    BatchOfAll(&'t str),
    BatchOfServers(&'t str),
    TimeoutBelowGrace { timeout: &'t str, grace: &'t str },
    EmptyBlock,
    BlockWithoutStep(&'t str),
    EmptyCommandLine,
    ConstantCondition,
    ImpossibleRuntime(&'t str),
    SoakWithoutCanary,
    ZeroCanary,
    MissingTimeout(&'t str),
    UnsafeRetry(&'t str),
    BackoffWithoutRetry,
    ZeroRetry,
    HandlerBeforeStage(&'t str),
    UndoAndAllow(&'t str),
    UndoOfSteps(&'t str),
    UndoWithoutChange(&'t str),
    SingleParallel,
    UseOfPrelude(&'t str),
    SecondUse(&'t str),
    EmptyTitle,
    EmptyReason(&'t str),
    EmptyQuestion,
    UnusedLoopVariable(&'t str),
    UnusedTaskParam { task: &'t str, name: &'t str },
    EmptyHook(&'t str),
    NodeHookWithoutLoop(&'t str),
    FailedHookOfPausedRun,
    UnusedResult(&'t str),
    WhenWithoutResult,
    UnattendedApproval(&'t str),
    DeadDrain { name: &'t str, end: &'t str },
    MissingResult(&'t str),
}

/// The texts of a problem, with placeholders for its fields.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Texts {
    code: String,
    message: String,
    label: String,
    hint: Option<String>,
    /// The hints that replace `hint`, by the names in [`Problem::special_case`].
    special: HashMap<String, String>,
    warning: bool,
}

static TEXTS: LazyLock<HashMap<String, Texts>> =
    LazyLock::new(|| toml::from_str(include_str!("messages.toml")).expect("the tests read this table"));

/// The code of the error that a file is a module. Such a file is then checked as a module.
pub(crate) const NO_PLAYBOOK: &str = "K0401";

impl Problem<'_> {
    /// Reports syntax of another language, and what to write instead.
    pub(crate) fn foreign(what: &'static str, instead: impl Into<String>) -> Self {
        Problem::ForeignSyntax { what, instead: instead.into() }
    }

    /// Reports a literal that is not valid. `why` continues a sentence that starts with its text.
    pub(crate) fn invalid(text: &str, why: impl Into<String>) -> Self {
        Problem::InvalidQuantity { text: text.to_string(), why: why.into() }
    }

    /// Reports that something else was found than the syntax requires.
    pub(crate) fn expected(expected: impl Into<String>, found: impl Into<String>) -> Self {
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
        let hint = self.special_case().map(|case| &texts.special[case]).or(texts.hint.as_ref());
        Diagnostic {
            code: &texts.code,
            severity: if texts.warning { Severity::Warning } else { Severity::Error },
            message: fill(&texts.message, fields),
            span: None,
            label: fill(&texts.label, fields),
            hints: hint.into_iter().map(|hint| fill(hint, fields)).collect(),
            patch: None,
        }
    }

    /// Returns the name of the special hint for this problem, if the usual one does not fit.
    fn special_case(&self) -> Option<&'static str> {
        Some(match self {
            Problem::Expected { expected, found } if expected == "`{`" && found == END_OF_LINE => "brace",
            Problem::UnknownModule { path, .. } if path.starts_with("lib/") => "package",
            Problem::UnknownModule { path, .. } if !path.starts_with('.') && !path.starts_with("std/") => {
                "file"
            }
            Problem::UnknownSetting { known: "", .. } => "none",
            Problem::PolicyAtCanary("approve") => "approve",
            Problem::NotInABasedPlaybook("on failure") => "failure",
            Problem::UnusedParam(name) if fact(name).is_some() => "fact",
            Problem::WrongType { expected: "a version", found: "a minor version", .. } => "minor",
            Problem::WrongType { expected, found, .. } if *found == format!("{expected}, or none") => "none",
            // A step that is not about a node usually runs with `on=local`.
            Problem::MissingNode { name: "on", .. } => "local",
            Problem::WrongOperands { op: "==" | "!=", left, right } if lacks_conversion(left, right) => {
                "string"
            }
            Problem::NotACondition(found) if found.starts_with("a record") => "record",
            Problem::OnlyDuringTheRun { what, .. } if what.ends_with("`if`") => "if",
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
        "all functions" => function_names().collect(),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_has_exactly_the_problems() {
        let source = include_str!("messages.rs").lines().skip_while(|line| !line.contains("enum Problem"));
        let variants = source.skip(1).take_while(|line| *line != "}").filter(|line| !line.contains("//"));
        let mut names: Vec<&str> =
            variants.filter_map(|line| line.trim().split([' ', '(', ',']).next()).collect();
        let mut keys: Vec<&str> = TEXTS.keys().map(String::as_str).collect();
        names.sort_unstable();
        keys.sort_unstable();
        assert_eq!(names, keys);
    }

    #[test]
    fn every_special_case_has_its_hint() {
        let cases = [
            Problem::expected("`{`", END_OF_LINE),
            Problem::UnknownModule { path: "lib/a", why: "" },
            Problem::UnknownModule { path: "a", why: "" },
            Problem::UnusedParam("zone"),
            Problem::WrongType { expected: "a version", found: "a minor version", example: "" },
            Problem::WrongType { expected: "a node", found: "a node, or none", example: "" },
            Problem::MissingNode { name: "on", task: "" },
            Problem::WrongOperands { op: "==", left: "a string", right: "a number" },
            Problem::NotACondition("a record"),
            Problem::OnlyDuringTheRun { name: "", what: "the condition of an `if`" },
            Problem::PolicyAtCanary("approve"),
            Problem::UnknownSetting { name: "a", known: "" },
            Problem::NotInABasedPlaybook("on failure"),
        ];
        assert_eq!(cases.len(), TEXTS.values().map(|texts| texts.special.len()).sum());
        for problem in cases {
            assert!(problem.special_case().is_some(), "{problem:?}");
            assert_eq!(problem.of_file().hints.len(), 1);
        }
    }
}
