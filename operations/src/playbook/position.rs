//! The position of a span in a playbook, as people count it.

use dsl::source::Sources;
use dsl::span::Span;
use serde::{Deserialize, Serialize};

/// The start of a span. Lines and columns start at 1, and columns count characters.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourcePosition {
    /// The path of the file.
    pub file: String,
    /// The line.
    pub line: usize,
    /// The column.
    pub column: usize,
}

/// Returns the position where a span starts.
pub fn place(sources: &Sources, span: Span) -> SourcePosition {
    let (line, column) = sources.line_col(span.file, span.start);
    SourcePosition { file: sources.path(span.file).to_string(), line, column }
}
