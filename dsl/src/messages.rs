//! All problems that the language reports, and lists of names for their texts. `texts.rs` has the code and the
//! words of each problem. The engine reports the problems that need a plan.
//!
//! To add a diagnostic, write its page in `dsl/pages/`, with a `kup wrong` and a `kup right` block. Then add
//! a `PlaybookProblem` variant and its texts, report it in `check/`, and add a case to `dsl/cases/`. An error that
//! only a plan reveals has a K06 code and a page, but no `PlaybookProblem`: report it with `plan_error` in
//! `engine/src/plan/build/`.

mod texts;

use std::borrow::Borrow;

use crate::code;
use crate::diagnostic::{Diagnostic, Severity};
use crate::span::Span;
use crate::wording::and_more;

/// Describes the found token if a line ends too early.
pub(crate) const END_OF_LINE: &str = "the end of the line";

/// A problem in a playbook or a module. It borrows its texts until it becomes a diagnostic.
#[derive(Debug)]
pub(crate) enum PlaybookProblem<'t> {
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
    NotReplaced { written: &'t str, name: &'t str, is_raw: bool, is_empty: bool },
    UnfilledInFile { written: &'t str },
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
    ResultInOwnBlock(&'t str),
    ResultOutOfScope { name: &'t str, why: &'t str },
    NoResult(&'t str),
    MisplacedGives,
    NotInAnUndo(&'t str),
    ApproveNotAllowed,
    InvalidWindow { why: &'t str, hint: &'t str },
    WindowInLane,
    WindowNotAllowed,
    MisplacedHandler,
    FieldOfString { name: &'t str, field: &'t str },
    NotParsable { why: &'t str, hint: &'t str },
    NotReversible { why: &'t str, hint: &'t str },
    ChangeInReading(&'t str),
    ReadTooLate { name: &'t str, user: &'t str },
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
    UndoOfScript(&'t str),
    ReplacedUndo(&'t str),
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
    FailedHookPastNoReturn(&'t str),
    WaitingHookOfFailedRun,
    AlertNeedsNode { event: &'t str, task: &'t str },
    UnusedResult(&'t str),
    WhenWithoutResult,
    UnattendedApproval(&'t str),
    DeadDrain { name: &'t str, end: &'t str },
    MissingResult(&'t str),
    HiddenSetting { name: &'t str, file: &'t str },
    InvalidCommandLine(&'t str),
    UnknownScriptFunction(&'t str),
    SpaceAfterQuotes,
    DeadPolicy(&'t str, &'t str),
    SkippedGate(&'t str),
    InheritedRetry(&'t str),
}

/// The code of the error that a file is a module. Such a file is then checked as a module.
pub(crate) const NO_PLAYBOOK: &str = code::K0401;

impl PlaybookProblem<'_> {
    /// Reports syntax of another language, and what to write instead.
    pub(crate) fn foreign(what: &'static str, instead: impl Into<String>) -> Self {
        PlaybookProblem::ForeignSyntax { what, instead: instead.into() }
    }

    /// Reports a literal that is not valid. `why` continues a sentence that starts with its text.
    pub(crate) fn invalid(text: &str, why: impl Into<String>) -> Self {
        PlaybookProblem::InvalidQuantity { text: text.to_string(), why: why.into() }
    }

    /// Reports that something else was found than the syntax requires.
    pub(crate) fn expected(expected: impl Into<String>, found: impl Into<String>) -> Self {
        PlaybookProblem::Expected { expected: expected.into(), found: found.into() }
    }

    /// Creates a diagnostic with a position.
    pub(crate) fn at(self, span: Span) -> Diagnostic {
        Diagnostic { span: Some(span), ..self.of_file() }
    }
}

fn error(code: &'static str, message: impl Into<String>) -> Diagnostic {
    Diagnostic {
        code,
        severity: Severity::Error,
        message: message.into(),
        span: None,
        label: String::new(),
        hints: Vec::new(),
        patch: None,
    }
}

fn warning(code: &'static str, message: impl Into<String>) -> Diagnostic {
    Diagnostic { severity: Severity::Warning, ..error(code, message) }
}

/// The number of names that a list contains. The others are only counted.
const MAX_LISTED: usize = 20;

/// Formats names as a list: `a`, `b` and `c`. Of a long list only the first names are shown.
pub(crate) fn name_list<'w>(words: impl IntoIterator<Item = &'w str>) -> String {
    let mut words = words.into_iter();
    let mut first: Vec<String> = words.by_ref().take(MAX_LISTED).map(|word| format!("`{word}`")).collect();
    let total = first.len() + words.count();
    match (and_more(total, MAX_LISTED), first.pop()) {
        (_, None) => String::new(),
        (None, Some(last)) if first.is_empty() => last,
        (None, Some(last)) => format!("{} and {last}", first.join(", ")),
        (Some(more), Some(last)) => format!("{}, {last} {more}", first.join(", ")),
    }
}

/// Joins texts as alternatives: a, b or c.
pub(crate) fn alternatives<T: Borrow<str>>(texts: &[T]) -> String {
    match texts {
        [first @ .., last] if !first.is_empty() => format!("{} or {}", first.join(", "), last.borrow()),
        _ => texts.concat(),
    }
}
