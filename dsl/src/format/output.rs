//! The output of the formatter, as a list of lines. Comments at the end of lines are added last, because they
//! are aligned with those of adjacent lines.

/// The lines that were written so far.
#[derive(Default)]
pub(super) struct FormattedOutput<'t> {
    text: String,
    lines: Vec<OutputLine<'t>>,
    column: usize,
}

/// A line: its range in the text, and the comment at its end.
struct OutputLine<'t> {
    start: usize,
    end: usize,
    comment: Option<&'t str>,
}

/// A position in the output to which the formatter can return.
#[derive(Clone, Copy)]
pub(super) struct OutputPosition {
    text: usize,
    lines: usize,
    column: usize,
}

/// The comment of a line that is wider than this is not aligned, so that it does not move the comments of
/// other lines to the right.
const ALIGNED: usize = 80;

impl<'t> FormattedOutput<'t> {
    /// Starts a line.
    pub(super) fn line(&mut self, indent: usize) {
        let start = self.text.len();
        self.text.extend(std::iter::repeat_n(' ', indent));
        self.lines.push(OutputLine { start, end: self.text.len(), comment: None });
        self.column = indent;
    }

    /// Appends text to the last line.
    pub(super) fn push(&mut self, text: &str) {
        self.text.push_str(text);
        let last = text.rfind('\n').map_or(text, |i| &text[i + 1..]);
        let width = if last.is_ascii() { last.len() } else { last.chars().count() };
        self.column = if last.len() == text.len() { self.column + width } else { width };
        if let Some(line) = self.lines.last_mut() {
            line.end = self.text.len();
        }
    }

    /// Appends text, with a space before it if necessary.
    pub(super) fn push_apart(&mut self, text: &str) {
        if self.column > 0 && !self.text.ends_with([' ', '(', '[', '\n']) {
            self.push(" ");
        }
        self.push(text);
    }

    /// Appends spaces up to a column.
    pub(super) fn pad(&mut self, column: usize) {
        while self.column < column {
            self.push(" ");
        }
    }

    /// Sets the comment at the end of the last line.
    pub(super) fn comment(&mut self, text: &'t str) {
        if let Some(line) = self.lines.last_mut() {
            line.comment = Some(text);
        }
    }

    /// Writes a comment on a separate line.
    pub(super) fn comment_line(&mut self, indent: usize, text: &str) {
        self.line(indent);
        self.push(&with_space(text));
    }

    /// Inserts an empty line before a line.
    pub(super) fn blank_before(&mut self, line: usize) {
        self.lines.insert(line, OutputLine { start: 0, end: 0, comment: None });
    }

    /// Returns the number of lines.
    pub(super) fn lines(&self) -> usize {
        self.lines.len()
    }

    /// Returns the width of the last line.
    pub(super) fn column(&self) -> usize {
        self.column
    }

    /// Returns the current position.
    pub(super) fn position(&self) -> OutputPosition {
        OutputPosition { text: self.text.len(), lines: self.lines.len(), column: self.column }
    }

    /// Removes everything that was written after a position.
    pub(super) fn back(&mut self, position: OutputPosition) {
        self.text.truncate(position.text);
        self.lines.truncate(position.lines);
        self.column = position.column;
        if let Some(line) = self.lines.last_mut() {
            line.end = position.text;
        }
    }

    /// Returns the text that was written after a position.
    pub(super) fn since(&self, position: OutputPosition) -> &str {
        &self.text[position.text..]
    }

    /// Returns the complete text with aligned comments.
    pub(super) fn finish(self) -> String {
        let mut out = String::with_capacity(self.text.len() + self.lines.len() * 2);
        for run in self.lines.chunk_by(|above, below| above.comment.is_some() && below.comment.is_some()) {
            let widths = run.iter().map(|line| self.width(line));
            let column = widths.filter(|w| *w <= ALIGNED).max().unwrap_or(0);
            for line in run {
                out.push_str(&self.text[line.start..line.end]);
                if let Some(text) = line.comment {
                    let gap = column.saturating_sub(self.width(line)) + 2;
                    out.extend(std::iter::repeat_n(' ', gap));
                    out.push_str(&with_space(text));
                }
                out.push('\n');
            }
        }
        out
    }

    fn width(&self, line: &OutputLine<'_>) -> usize {
        let text = &self.text[line.start..line.end];
        text[text.rfind('\n').map_or(0, |i| i + 1)..].chars().count()
    }
}

/// Adds a space after the `#` marks of a comment if it is missing.
fn with_space(comment: &str) -> String {
    let text = comment.trim_start_matches('#');
    match text.starts_with(char::is_alphanumeric) {
        true => format!("{} {text}", &comment[..comment.len() - text.len()]),
        false => comment.to_string(),
    }
}
