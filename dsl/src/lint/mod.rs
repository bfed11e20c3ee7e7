//! Lints: warnings about valid code that is probably a mistake. Each lint is a function with its test, in the file
//! for its subject. Its texts are in `messages/texts.rs`. A lint must not have false positives.
//!
//! To add a lint, add a K10 diagnostic with `warning` severity (see `messages.rs`), and list its function in
//! `LINTS`. Test one playbook that triggers it, and a similar one that does not.

mod conditions;
mod dead_drain;
mod dead_policy;
pub(crate) mod deletion;
mod empty;
mod handlers;
mod loops;
mod missing_result;
mod policies;
mod replaced_undo;
mod shadowed_name;
mod trailing_space;
mod unattended_approval;
mod unused;
mod visit;

pub use unattended_approval::unattended;

use std::collections::HashSet;

use crate::ast;
use crate::diagnostic::Diagnostic;
use crate::program::Program;
use crate::source::Sources;
use crate::span::{FileId, Span};

/// A function that finds one kind of mistake.
type Lint = fn(&LintSubject<'_>, &mut LintWarnings);

/// All lints, in the order of their codes. Add new lints here.
const LINTS: &[Lint] = &[
    shadowed_name::check,
    loops::batch_of_all,
    loops::control_plane_batch,
    policies::timeout_below_grace,
    empty::empty_block,
    conditions::constant_condition,
    loops::soak_without_canary,
    policies::missing_timeout,
    policies::unsafe_retry,
    policies::zero_retry,
    handlers::handler_before_stage,
    policies::dead_undo,
    empty::single_parallel,
    unused::redundant_use,
    empty::empty_message,
    unused::unused_loop_variable,
    unused::unused_task_param,
    handlers::dead_hook,
    handlers::lost_alert,
    unused::unused_result,
    conditions::when_without_result,
    dead_drain::check,
    missing_result::check,
    trailing_space::check,
    replaced_undo::check,
    dead_policy::in_block,
    dead_policy::on_step,
];

/// The playbook or module to check, as a syntax tree and as a checked program. Lints report only problems in
/// this file.
pub(crate) struct LintSubject<'a> {
    /// The source texts.
    pub(crate) sources: &'a Sources,
    /// The file.
    pub(crate) file: FileId,
    /// The syntax tree of the file.
    pub(crate) tree: &'a ast::File,
    /// The modules that are in scope without a `use`.
    pub(crate) always: &'a [&'a str],
    /// The checked program, with the tasks of all modules that were read. That of a module has nothing else.
    pub(crate) program: &'a Program,
}

/// The warnings that the lints have found so far.
type LintWarnings = Vec<Diagnostic>;

/// Runs all lints.
pub(crate) fn lint(subject: &LintSubject<'_>) -> Vec<Diagnostic> {
    let mut found = LintWarnings::new();
    for lint in LINTS {
        lint(subject, &mut found);
    }
    found.retain(|warning| warning.span.is_none_or(|span| span.file == subject.file));
    // `during` copies its steps.
    let mut seen = HashSet::new();
    found.retain(|warning| seen.insert((warning.span, warning.message.clone())));
    found
}

impl LintSubject<'_> {
    fn text(&self, span: Span) -> &str {
        self.sources.slice(span)
    }
}
