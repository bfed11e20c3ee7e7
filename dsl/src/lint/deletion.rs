//! Finds the text to delete in order to remove something superfluous. Returns `None` if the text contains a
//! comment, because a person must decide what to do with it.

use std::collections::HashMap;

use crate::ast::{self, PolicyKind, Stmt};
use crate::source::Sources;
use crate::span::Span;

use super::LintSubject;
use super::visit::blocks;

/// Returns the span, or `None` if it contains a comment.
pub(super) fn without_comment(sources: &Sources, at: Span) -> Option<Span> {
    (!sources.slice(at).contains('#')).then_some(at)
}

/// Returns the span of `name=value`, including the blanks before it.
pub(super) fn argument(subject: &LintSubject<'_>, name: &str, value: Span) -> Option<Span> {
    let before = &subject.sources.text(value.file)[..value.start as usize];
    let before = before.strip_suffix('=')?.strip_suffix(name)?;
    let blank = before.len() - before.trim_end_matches([' ', '\t']).len();
    (blank > 0).then(|| Span { start: (before.len() - blank) as u32, ..value })
}

/// The blocks after all steps, by the position of the step. With thousands of warnings, a search for each would be
/// slow.
pub(super) struct StepBlocks<'t>(HashMap<Span, &'t ast::Block>);

impl<'t> StepBlocks<'t> {
    /// Collects the blocks.
    pub(super) fn of(subject: &LintSubject<'t>) -> StepBlocks<'t> {
        let mut all = HashMap::new();
        blocks(subject.tree, &mut |_, block| {
            for step in block.stmts.iter().filter_map(Stmt::step) {
                all.extend(step.block.as_ref().map(|block| (step.span, block)));
            }
        });
        StepBlocks(all)
    }

    /// Returns the span of the `retry` of a step: the whole block if it contains nothing else, or the line.
    pub(super) fn retry(&self, subject: &LintSubject<'_>, step: Span) -> Option<Span> {
        let block = self.0.get(&step)?;
        let mut policies = block.stmts.iter().filter_map(Stmt::policy);
        let at = policies.rfind(|policy| matches!(policy.kind, PolicyKind::Retry(..)))?.span;
        if block.stmts.len() > 1 {
            return line(subject.sources, at, subject.text(at));
        }
        let before = subject.sources.text(at.file)[..block.span.start as usize].trim_end_matches([' ', '\t']);
        without_comment(subject.sources, Span { start: before.len() as u32, ..block.span })
    }
}

/// Returns the text to delete in order to remove a module from a `use`. This is the path and its comma, or
/// the whole line.
pub(crate) fn module(sources: &Sources, tree: &ast::File, path: Span) -> Option<Span> {
    let paths = tree.uses().find(|paths| paths.contains(&path))?;
    let at = paths.iter().position(|p| *p == path)?;
    match paths.get(at + 1) {
        Some(next) => without_comment(sources, Span { end: next.start, ..path }),
        None if at > 0 => without_comment(sources, Span { start: paths[at - 1].end, ..path }),
        None => line(sources, path, &format!("use {}", sources.slice(path))),
    }
}

/// Returns the whole line with its line break, if it contains only the text `alone`.
fn line(sources: &Sources, at: Span, alone: &str) -> Option<Span> {
    let text = sources.text(at.file);
    let start = text[..at.start as usize].rfind('\n').map_or(0, |i| i + 1);
    let end = text[at.end as usize..].find('\n').map_or(text.len(), |i| at.end as usize + i + 1);
    (text[start..end].trim() == alone).then_some(Span { start: start as u32, end: end as u32, ..at })
}
