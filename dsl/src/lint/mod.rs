//! Lints: warnings about valid code that is probably a mistake. Each lint is a function with its
//! messages and its test, in the file for its subject. A lint must not have false positives.

mod conditions;
mod dead_drain;
pub(crate) mod deletion;
mod empty;
mod handlers;
mod loops;
mod policies;
mod shadowed_name;
mod unattended_approval;
mod unused;
mod visit;

pub use unattended_approval::unattended;

use crate::ast;
use crate::diagnostic::{Diagnostic, Severity};
use crate::program::Program;
use crate::source::Sources;
use crate::span::{FileId, Span};

/// A function that finds one kind of mistake.
type Lint = fn(&Subject<'_>, &mut Found);

/// All lints with their codes. Add new lints here.
pub(crate) const LINTS: &[(&str, Lint)] = &[
    ("K1001", shadowed_name::check),
    ("K1002", loops::batch_of_all),
    ("K1003", loops::control_plane_batch),
    ("K1004", policies::timeout_below_grace),
    ("K1005", empty::empty_block),
    ("K1006", conditions::constant_condition),
    ("K1007", loops::soak_without_canary),
    ("K1008", policies::missing_timeout),
    ("K1009", policies::unsafe_retry),
    ("K1010", policies::zero_retry),
    ("K1011", handlers::handler_before_stage),
    ("K1012", policies::dead_undo),
    ("K1013", empty::single_parallel),
    ("K1014", unused::redundant_use),
    ("K1015", empty::empty_message),
    ("K1016", unused::unused_loop_variable),
    ("K1017", unused::unused_task_param),
    ("K1018", handlers::dead_hook),
    ("K1019", unused::unused_result),
    ("K1020", conditions::when_without_result),
    ("K1022", dead_drain::check),
];

/// The playbook or module to check, as a syntax tree and as a checked program. Lints report only problems in
/// this file. The modules that it uses have their own checks.
pub(crate) struct Subject<'a> {
    /// The source texts.
    pub(crate) sources: &'a Sources,
    /// The syntax tree of the file.
    pub(crate) tree: &'a ast::File,
    /// The modules that are in scope without a `use`.
    pub(crate) always: &'a [&'a str],
    /// The checked program, with the tasks of all modules that were read. That of a module has nothing else.
    pub(crate) program: &'a Program,
}

/// Collects the warnings of one lint.
pub(crate) struct Found {
    code: &'static str,
    all: Vec<Diagnostic>,
}

/// Runs all lints.
pub(crate) fn lint(subject: &Subject<'_>) -> Vec<Diagnostic> {
    let mut found = Found { code: "", all: Vec::new() };
    for (code, lint) in LINTS {
        found.code = code;
        lint(subject, &mut found);
    }
    found.all
}

impl Subject<'_> {
    /// The file that is checked.
    pub(crate) const ROOT: FileId = FileId(0);

    fn text(&self, span: Span) -> &str {
        self.sources.slice(span)
    }
}

impl Found {
    /// Adds a warning. `label` is printed next to the underlined text.
    fn add(&mut self, span: Span, message: impl Into<String>, label: &str, hint: &str) {
        self.all.push(warning(self.code, span, message.into(), label, hint));
    }

    /// Adds a warning with a fix that deletes a text if it is known.
    fn add_removable(&mut self, span: Span, message: &str, label: &str, hint: &str, deletion: Option<Span>) {
        self.all.push(warning(self.code, span, message.to_string(), label, hint).delete(deletion));
    }
}

fn warning(code: &'static str, span: Span, message: String, label: &str, hint: &str) -> Diagnostic {
    let (label, hints) = (label.to_string(), vec![hint.to_string()]);
    Diagnostic { code, severity: Severity::Warning, message, span: Some(span), label, hints, patch: None }
}
