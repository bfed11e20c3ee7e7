//! The texts that an editor shows, possibly with unsaved changes. The protocol counts lines from 0 and
//! columns in UTF-16 code units. All other modules use byte offsets.

use dsl::span::Span;
use ls_types::{Location, Position, Range, TextDocumentContentChangeEvent, Uri};

/// A text with its address.
#[derive(Debug)]
pub(crate) struct Document {
    pub(crate) uri: Uri,
    /// The version number from the editor, or 0 if the text is not open.
    pub(crate) version: i32,
    text: String,
    /// The byte offsets at which the lines start.
    lines: Vec<usize>,
}

impl Document {
    /// Creates a document.
    pub(crate) fn new(uri: Uri, version: i32, text: String) -> Document {
        Document { uri, version, lines: line_starts(&text), text }
    }

    /// Returns the current text.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Converts a position to a byte offset. A position after the end of a line or of the text becomes that
    /// end.
    pub(crate) fn byte(&self, position: Position) -> usize {
        let Some(start) = self.lines.get(position.line as usize).copied() else { return self.text.len() };
        let end = self.lines.get(position.line as usize + 1).copied().unwrap_or(self.text.len());
        let line = self.text[start..end].trim_end_matches(['\r', '\n']);
        let mut units = 0;
        for (at, c) in line.char_indices() {
            // A position inside a surrogate pair means the start of the character.
            units += c.len_utf16();
            if units > position.character as usize {
                return start + at;
            }
        }
        start + line.len()
    }

    /// Converts a byte offset to a position.
    fn position(&self, byte: usize) -> Position {
        let byte = self.text.floor_char_boundary(byte);
        let line = self.lines.partition_point(|start| *start <= byte) - 1;
        let units = self.text[self.lines[line]..byte].encode_utf16().count();
        Position { line: line as u32, character: units as u32 }
    }

    /// Converts byte offsets to a range.
    pub(crate) fn range(&self, start: usize, end: usize) -> Range {
        Range { start: self.position(start), end: self.position(end.max(start)) }
    }

    /// Converts a span of this text to a range.
    pub(crate) fn range_of(&self, span: Span) -> Range {
        self.range(span.start as usize, span.end as usize)
    }

    /// Converts a span of this text to a location.
    pub(crate) fn location(&self, span: Span) -> Location {
        Location::new(self.uri.clone(), self.range_of(span))
    }

    /// Applies changes from the editor.
    pub(crate) fn change(&mut self, version: i32, changes: Vec<TextDocumentContentChangeEvent>) {
        self.version = version;
        for change in changes {
            let bytes = change.range.map(|range| (self.byte(range.start), self.byte(range.end)));
            let (start, end) = bytes.unwrap_or((0, self.text.len()));
            self.text.replace_range(start..end.max(start), &change.text);
            self.lines = line_starts(&self.text);
        }
    }
}

fn line_starts(text: &str) -> Vec<usize> {
    // According to the protocol, a single `\r` also ends a line.
    let ends = text.match_indices(['\r', '\n']).filter(|(at, _)| !text[*at..].starts_with("\r\n"));
    std::iter::once(0).chain(ends.map(|(at, _)| at + 1)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(line: u32, character: u32) -> Position {
        Position { line, character }
    }

    #[test]
    fn columns_count_in_utf_16() {
        let text = "ab\nü😀x\r\n\r\nlast";
        let document = Document::new("file:///a.kup".parse().unwrap(), 1, text.to_string());
        assert_eq!(document.byte(at(1, 1)), "ab\nü".len());
        assert_eq!(document.byte(at(1, 3)), "ab\nü😀".len());
        assert_eq!(document.byte(at(1, 2)), "ab\nü".len(), "between two surrogates");
        assert_eq!(document.byte(at(1, 99)), "ab\nü😀x".len(), "after the end of the line");
        assert_eq!(document.byte(at(9, 0)), text.len(), "after the end of the text");
        assert_eq!(document.position("ab\nü😀".len()), at(1, 3));
        assert_eq!(document.position("ab\nü😀x\r\n\r\nla".len()), at(3, 2));
        assert_eq!(document.position(999), at(3, 4));
    }

    #[test]
    fn a_position_comes_back_from_its_byte() {
        let text = "a\u{308}\r b\r\n😀\u{200d}😀\n\n";
        let document = Document::new("file:///a.kup".parse().unwrap(), 1, text.to_string());
        for (byte, _) in text.char_indices().filter(|(i, _)| !text[..*i].ends_with('\r')) {
            assert_eq!(document.byte(document.position(byte)), byte, "{byte}");
        }
    }

    #[test]
    fn changes_apply_one_after_the_other() {
        let uri: Uri = "file:///a.kup".parse().unwrap();
        let mut document = Document::new(uri, 1, "eins 😀\nzwei\n".to_string());
        let change = |start, end, text: &str| TextDocumentContentChangeEvent {
            range: Some(Range { start, end }),
            range_length: None,
            text: text.to_string(),
        };
        document.change(2, vec![change(at(0, 5), at(0, 7), "ü\nx"), change(at(1, 1), at(1, 1), "y")]);
        assert_eq!(document.text(), "eins ü\nxy\nzwei\n");
        document.change(3, vec![change(at(1, 0), at(0, 0), "!")]);
        assert_eq!(document.text(), "eins ü\n!xy\nzwei\n", "an end before its start is its start");
        let whole = TextDocumentContentChangeEvent { range: None, range_length: None, text: "neu".into() };
        document.change(4, vec![whole]);
        assert_eq!((document.text(), document.version), ("neu", 4));
    }
}
