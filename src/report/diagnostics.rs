//! Draws diagnostics in the style of rustc: the position, the source line with the underlined text, and the
//! hints.

use annotate_snippets::{AnnotationKind, Group, Level, Renderer, Snippet};
use dsl::diagnostic::{Diagnostic, Severity};
use dsl::source::Sources;
use dsl::span::Span;
use operations::escape::is_unsafe;
use operations::plan::laws;
use operations::printable;

use crate::style::{CYAN, RESET};

/// Returns the code to explain first: that of the first error, or else of the first warning.
pub(crate) fn first_code(found: &[Diagnostic]) -> Option<&'static str> {
    let error = found.iter().find(|d| d.severity == Severity::Error);
    error.or(found.first()).map(|d| d.code)
}

/// Returns the hint to run `kup explain`.
pub(crate) fn explanation(code: &str) -> String {
    format!("{CYAN}hint{RESET}: run `kup explain {code}` for details and an example")
}

/// Returns the number of errors.
pub(crate) fn errors(found: &[Diagnostic]) -> usize {
    found.iter().filter(|d| d.severity == Severity::Error).count()
}

/// Renders all diagnostics in source order.
pub(crate) fn draw(sources: &Sources, found: &[Diagnostic]) -> String {
    let mut sorted: Vec<&Diagnostic> = found.iter().collect();
    sorted.sort_by_key(|d| d.span.map(|s| (s.file, s.start)));
    let drawn: Vec<String> = sorted.into_iter().map(|d| draw_one(sources, d)).collect();
    drawn.join("\n\n")
}

fn draw_one(sources: &Sources, d: &Diagnostic) -> String {
    let level = match d.severity {
        Severity::Error => Level::ERROR,
        Severity::Warning => Level::WARNING,
    };
    let message = printable(&d.message);
    let mut group = Group::with_title(level.primary_title(message).id(d.code));

    if let Some(span) = d.span {
        let SourceWindow { text, line, start, end } = SourceWindow::around(sources, span);
        let label = if d.label.is_empty() { None } else { Some(printable(&d.label)) };
        let snippet = Snippet::source(text).line_start(line).path(printable(sources.path(span.file)));
        group = group.element(snippet.annotation(AnnotationKind::Primary.span(start..end).label(label)));
    }

    for hint in &d.hints {
        group = group.element(match laws::labelled(hint) {
            Some((name, text)) => Level::NOTE.with_name(name).message(printable(text)),
            None => Level::HELP.message(printable(hint)),
        });
    }
    Renderer::styled().render(&[group])
}

/// Returns a part of a text. Each control character becomes exactly one character, so that the underline stays at the right
/// position.
fn visible(text: &str, from: usize, to: usize) -> String {
    let mut out = String::new();
    for (offset, c) in text[from..to].char_indices() {
        if !text[from + offset..].starts_with("\r\n") {
            out.push(if is_unsafe(c) { '\u{fffd}' } else { c });
        }
    }
    out
}

/// The source lines around a span. For a large file, only these are rendered.
struct SourceWindow {
    text: String,
    line: usize,
    start: usize,
    end: usize,
}

impl SourceWindow {
    /// The maximum number of lines of a long span.
    const LINES: usize = 4;
    /// The maximum number of bytes to show before and after the span on its line.
    const REACH: usize = 400;

    fn around(sources: &Sources, span: Span) -> SourceWindow {
        let text = sources.text(span.file);
        let start = text.floor_char_boundary(span.start as usize);
        let end = text.floor_char_boundary((span.end as usize).max(start));

        // A long span is cut.
        let shown: usize =
            text[start..end].split_inclusive('\n').take(SourceWindow::LINES).map(str::len).sum();
        let end = text.floor_char_boundary(end.min(start + shown).min(start + SourceWindow::REACH));

        // So are the lines before and after it.
        let line_start = text[..start].rfind('\n').map_or(0, |i| i + 1);
        let from = line_start.max(text.floor_char_boundary(start.saturating_sub(SourceWindow::REACH)));
        let line_end = text[end..].find('\n').map_or(text.len(), |i| end + i);
        let to = line_end.min(text.floor_char_boundary(end + SourceWindow::REACH));

        SourceWindow {
            text: visible(text, from, to),
            line: sources.line_col(span.file, span.start).0,
            start: visible(text, from, start).len(),
            end: visible(text, from, end).len(),
        }
    }
}
