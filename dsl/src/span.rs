//! Positions in the source text. A span is small, `Copy` and has no lifetime, because plans and journals keep
//! spans after the text is gone.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// The ID of one source file within its [`Sources`](crate::source::Sources).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct FileId(pub u32);

/// A range of bytes in one file, `start..end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(from = "(u32, u32, u32)", into = "(u32, u32, u32)")]
pub struct Span {
    /// The file that the bytes are in.
    pub file: FileId,
    /// The offset of the first byte.
    pub start: u32,
    /// The offset after the last byte.
    pub end: u32,
}

impl Span {
    /// Returns the smallest span that covers both spans.
    pub fn to(self, other: Span) -> Span {
        Span { file: self.file, start: self.start.min(other.start), end: self.end.max(other.end) }
    }

    /// Returns the span of some bytes, which are counted from the start of this span.
    pub(crate) fn range(self, bytes: Range<usize>) -> Span {
        Span { start: self.start + bytes.start as u32, end: self.start + bytes.end as u32, ..self }
    }

    /// Returns the span of `part`, which is a slice of the `text` of this span.
    pub(crate) fn of_part(self, text: &str, part: &str) -> Span {
        let start = part.as_ptr() as usize - text.as_ptr() as usize;
        self.range(start..start + part.len())
    }
}

impl From<(u32, u32, u32)> for Span {
    fn from((file, start, end): (u32, u32, u32)) -> Span {
        Span { file: FileId(file), start, end }
    }
}

impl From<Span> for (u32, u32, u32) {
    fn from(span: Span) -> (u32, u32, u32) {
        (span.file.0, span.start, span.end)
    }
}
